package books_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
)

func TestOutputsAreTheSameWithAnyNumberOfCores(t *testing.T) {
	envtest.LongOnly(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	d := newDay(t, 60_000)
	d.store(1, 30_000)
	d.store(30_100, 60_001)
	d.seal()
	segments, err := filepath.Glob(filepath.Join(d.archive.Dir(), "recordings/*/*/*.sst"))
	check(t, err)
	content, err := os.ReadFile(segments[0])
	check(t, err)
	content[offsetInRecord(t, content, 40_000)] ^= 1
	check(t, os.WriteFile(segments[0], content, 0o644))

	want := d.outputs(1)
	for _, cores := range []int{2, 8} {
		if got := d.outputs(cores); got != want {
			t.Errorf("%d cores:\n%s\nwant\n%s", cores, got, want)
		}
	}
}

// offsetInRecord finds the time in the header of a record near message q. A fixed offset could lie in
// Pebble's bytes between two records, where damage costs no message. Their places differ from run to run.
func offsetInRecord(t *testing.T, segment []byte, q moldcast.Seq) int {
	for near := q; near < q+10_000; near++ {
		if at := bytes.Index(segment, binary.BigEndian.AppendUint64(nil, uint64(timeOf(near)))); at >= 0 {
			return at
		}
	}
	t.Fatalf("no record begins or ends near message %d", q)
	return 0
}

// outputs describes all tables, the books and their checkpoints.
func (d *day) outputs(cores int) (text string) {
	t := d.t
	runtime.GOMAXPROCS(cores)
	for _, file := range d.checkpointFiles() {
		check(t, os.Remove(file))
	}
	a, err := store.Open(d.archive.Dir(), store.Options{})
	check(t, err)
	defer a.Close()
	v, err := a.LoadOne(d.writer.Ref(), store.FilesOnly)
	check(t, err)
	rec := d.openView(v)
	rec.Interval = 10_000
	for _, format := range []capfile.Format{export.CSV, export.Parquet} {
		// The samples fill several row groups.
		for _, cfg := range []export.TableConfig{{What: export.Trades}, {What: export.Quotes}, {What: export.Book, Every: 30 * time.Millisecond}} {
			sum := sha256.New()
			cfg.File, cfg.Files.Stdout, cfg.Format = "-", sum, format
			cfg.Range, cfg.AllowHoles = v.Extent(), true
			part, _ := export.FromBooks(rec, cfg)
			err := export.WriteTable(t.Context(), nil, part)
			r := part.Report
			if err != nil || r.Holes != 2 || cfg.What == export.Book && r.Rows < 1<<18 {
				t.Fatalf("%+v, %v", r, err)
			}
			text += fmt.Sprintf("%x %+v\n", sum.Sum(nil), r)
		}
	}
	looks, err := rec.Overview(t.Context(), 0)
	check(t, err)
	books, err := json.Marshal(looks)
	check(t, err)
	return fmt.Sprintf("%s%x %x", text, sha256.Sum256(books), sha256.Sum256(fmt.Append(nil, d.checkpoints())))
}
