package segment_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/store/internal/block"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// writeChangingFeed stores a feed for which columns are better at some times, and rows at others.
func writeChangingFeed(workers int) disk.Dir {
	const count = 30_000
	generator := itchgen.NewGenerator(count, 1)
	var pieces []moldcast.Piece
	for i := range count {
		message, _ := generator.Next()
		msgs := moldcast.MessagesOf(moldcast.AppendMessage(nil, message), 1)
		if i/3000%3 == 2 {
			msgs = pieces[i%17].Msgs
		}
		pieces = append(pieces, moldcast.Piece{First: moldcast.Seq(1 + i), Msgs: msgs})
	}
	plan := Must(block.NewSample([][]moldcast.Piece{pieces[:3000]}).Learn(func() error { return nil }))
	d := NewDir()
	w := segment.NewWriter(Must(d.Create(name)), segment.Summary{Magic: magic}, segment.Encoding{Plan: plan, BlockSize: 16 << 10, Workers: workers})
	Check(w.AddPieces(pieces))
	Check(w.AddSeal(ledger.Notes{}))
	Check(w.Close())
	return d
}

func TestWorkersDoNotChangeTheFile(t *testing.T) {
	want := ReadFile(writeChangingFeed(1), name)
	for _, workers := range []int{2, 8} {
		Equal(t, fmt.Sprint("same with ", workers), bytes.Equal(ReadFile(writeChangingFeed(workers), name), want), true)
	}
}

func TestReaderIsAheadOnlyAsFarAsItHelps(t *testing.T) {
	d := writeChangingFeed(1)
	for _, test := range []struct {
		workers int
		caller  time.Duration // its time for a block; a read takes a second
		want    int           // the most blocks ahead
	}{{1, 0, 0}, {2, 0, 7}, {8, time.Minute, 1}} {
		synctest.Test(t, func(t *testing.T) {
			var ahead atomic.Int64
			slow := BeforeEachOperation(d, func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileReadAt {
					time.Sleep(time.Second + time.Duration(ahead.Add(1)))
				}
				return nil
			})
			table := Must(segment.Open(slow.Opener(name), magic))
			defer table.Close()
			ahead.Store(0)
			var most int64
			r := segment.Reader{Workers: test.workers, Reuse: true}
			for e := table.Seek(0); e != nil; e = table.Seek(e.Next) {
				Must(r.Pieces(table, e))
				synctest.Sleep(test.caller)
				most = max(most, ahead.Add(-1))
			}
			Equal(t, fmt.Sprint(test), most, int64(test.want))
		})
	}
}
