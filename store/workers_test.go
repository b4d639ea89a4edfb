package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// patchwork has two damaged segments and a journal, whose ranges alternate with holes.
func patchwork(random *rand.Rand) *Disk {
	var parts [4][]moldcast.Range // The last ones are the holes.
	for q := Seq(1); q < 12_000; {
		r := Between(q, q+1+Seq(random.IntN(1<<random.IntN(12))))
		file := random.IntN(len(parts))
		parts[file] = append(parts[file], r)
		q = r.Next
	}
	d := NewDisk()
	d.Options.BlockSize = 1 << 10
	a := d.Writer()
	r := Must(a.Record(Day1))
	for _, ranges := range parts[:3] {
		Check(a.Seal(Ctx, nil))
		for _, part := range ranges {
			Fill(r, part.First, part.Next)
		}
	}
	segments := r.View().Segments()
	Check(a.Close())
	for _, f := range segments {
		for range 3 {
			d.Flip(f.Name, random.IntN(8*int(f.Size)))
		}
	}
	return d
}

// transcript lists the packets and holes up to a sequence, and checks each message.
func transcript(t *testing.T, until Seq, next func() ([]moldcast.Piece, error)) (lines []string) {
	for {
		block, err := next()
		if missing, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
			lines = append(lines, fmt.Sprint(missing.Hole.Range, missing.Hole.Reason))
			continue
		}
		if err == io.EOF {
			return lines
		}
		Check(err)
		for i, p := range moldcast.Below(block, until) {
			followsGap := i > 0 && p.First != block[i-1].Range().Next
			isRight := bytes.Equal(p.Msgs.Framed(), Packet(Day1, p.First, p.Range().Next).Msgs.Framed())
			if followsGap || !isRight || p.Range().Next > until {
				t.Fatalf("messages %v are wrong", p.Range())
			}
			lines = append(lines, fmt.Sprint(p.Range(), p.Time))
		}
		if block[len(block)-1].Range().Next >= until {
			return lines
		}
	}
}

// The holes at the end also show that damage is not noted for blocks that were only read ahead.
func TestReadsDoNotDependOnTheWorkers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for seed := range uint64(5) {
		random := envtest.Rand(35, seed)
		d := patchwork(random)
		from := Seq(1 + random.IntN(2000))
		until := Seq(8000 + random.IntN(8000))
		read := func(workers int, open func(*store.View) func() ([]moldcast.Piece, error)) []string {
			runtime.GOMAXPROCS(workers)
			a := d.Crash(100).Reader()
			defer a.Close()
			v := Must(a.LoadOne(Day1, store.FilesOnly))
			lines := transcript(t, until, open(v))
			return append(lines, HolesOf(v)...)
		}
		packets := func(v *store.View) func() ([]moldcast.Piece, error) {
			c := v.Cursor(from)
			return func() ([]moldcast.Piece, error) {
				p, err := c.Next()
				return []moldcast.Piece{p}, err
			}
		}
		blocks := func(v *store.View) func() ([]moldcast.Piece, error) { return v.Scan(from).NextBlock }
		want := read(1, packets)
		for _, workers := range []int{1, 2, 8} {
			Equal(t, fmt.Sprint("packets with ", workers), read(workers, packets), want)
			Equal(t, fmt.Sprint("blocks with ", workers), read(workers, blocks), want)
		}
	}
}

func TestOnlyACaptureKeepsItsJobsOnOneCore(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	workersOf := func(a *store.Archive) int {
		defer a.Close()
		return a.Workers()
	}
	d := NewDisk()
	Equal(t, "capture", workersOf(d.Writer()), 1)
	Equal(t, "reader", workersOf(d.Reader()), 8)
	d.Options.Batch = true
	Equal(t, "import", workersOf(d.Writer()), 8)
}
