package traffic_test

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

func repaired(first, next moldcast.Seq) moldcast.Piece {
	p := Packet(first, next)
	p.Line = moldcast.AnswerLine
	p.Flags = moldcast.Repaired
	p.Arrival += 1e9
	return p
}

func text(v any) string { return string(Must(json.Marshal(v))) }

func recordOf(pieces ...moldcast.Piece) record.Record {
	r := record.Record{Kind: record.KindPackets}
	for _, p := range pieces {
		r.Include(ledger.TimedRangeOf(&p))
		r.Body = moldcast.AppendPiece(r.Body, &p)
	}
	return r
}

// This JSON lies in the seals of segments. It must never change.
func TestCountsFormat(t *testing.T) {
	c := traffic.NewCounts()
	c.Add([]moldcast.Piece{Packet(997, 999), repaired(999, 1000), repaired(1000, 1003)})
	c.AddControls([]moldcast.ControlPacket{{Kind: moldcast.Unsequenced}, {Kind: moldcast.Heartbeat}})
	Equal(t, "counts", text(c), `{"seconds":{"0":[3,30],"1":[3,30]},"repaired":{"0":1,"1":3},"lines":{`+
		`"0":{"line":"A","pieces":1,"messages":2,"bytes":20,"unsequenced":1},`+
		`"255":{"line":"answer","pieces":2,"messages":4,"bytes":40}},"gaps":[{"first_seq":999,"last_seq":1002,`+
		`"opened":"1970-01-01T00:00:00.999Z","closed":"1970-01-01T00:00:02Z","filled_by":"answer"}]}`)
	Equal(t, "minutes", text(c.Rates(time.Minute)), `[{"time":"1970-01-01T00:00:00Z","messages":6,"bytes":60}]`)
}

// A journal and its segment divide the same packets differently.
func TestCountsDoNotDependOnHowPacketsAreDivided(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var pieces []moldcast.Piece
		for i, line := range rapid.SliceOfN(rapid.Uint8Range(0, 2), 30, 70).Draw(t, "lines") {
			q := moldcast.Seq(950 + 2*i)
			p := Packet(q, q+2)
			p.Line = line
			if line == 2 {
				p = repaired(q, q+2)
			}
			pieces = append(pieces, p)
		}
		whole, merged, growing := traffic.NewCounts(), traffic.NewCounts(), traffic.NewGrowing()
		whole.Add(pieces)
		growing.AddRecord(recordOf(pieces...))
		Check(growing.Read(func(c *traffic.Counts) { Equal(t, "counts of a record", text(c), text(whole)) }))
		for _, p := range rapid.Permutation(pieces).Draw(t, "order") {
			one := traffic.NewCounts()
			one.Add([]moldcast.Piece{p})
			merged.Merge(&one)
		}
		Equal(t, "seconds", merged.Rates(time.Second), whole.Rates(time.Second))
		Equal(t, "lines", text(merged.Lines), text(whole.Lines))
		Equal(t, "gaps", traffic.JoinGaps(merged.Gaps), whole.Gaps)
	})
}

func TestListOfGapsIsBounded(t *testing.T) {
	c := traffic.NewCounts()
	for q := moldcast.Seq(1); q <= 1003; q++ {
		c.Add([]moldcast.Piece{repaired(3*q, 3*q+1), repaired(3*q+1, 3*q+2)})
	}
	compact := c.Compact()
	Equal(t, "gaps", len(compact.Gaps), 1000)
	Equal(t, "omitted", compact.GapsOmitted, 3)
	Equal(t, "last", compact.Gaps[999].LastSeq, 3001)
}

func TestGrowingSaysWhatItHasNotCounted(t *testing.T) {
	g := traffic.NewGrowing()
	Check(g.Read(func(c *traffic.Counts) {
		for second := range int64(traffic.MaxSeconds) {
			c.Seconds[second] = nil
		}
	}))
	g.AddRecord(recordOf(Packet(1, 8)))
	if err := g.Read(func(*traffic.Counts) {}); err == nil || !strings.HasPrefix(err.Error(), "7 messages") {
		t.Errorf("got error %v", err)
	}
}

func TestCacheKeepsNoErrorAndDropsTheOldest(t *testing.T) {
	c := traffic.NewCache[int]()
	_, err := c.Get(0, func() (traffic.Counts, error) { return traffic.Counts{}, io.ErrUnexpectedEOF })
	WantError(t, err, io.ErrUnexpectedEOF)
	large := traffic.Counts{Gaps: make([]traffic.Gap, 150_000)} // 12 MB, so two of them fit
	var loaded []int
	for _, file := range []int{0, 1, 0, 2, 0, 1} {
		Must(c.Get(file, func() (traffic.Counts, error) {
			loaded = append(loaded, file)
			return large, nil
		}))
	}
	Equal(t, "loaded", loaded, []int{0, 1, 2, 1})
}
