package compare_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // It fixes the seed.
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func diffOf(here, there *store.View) compare.Result {
	return Must(compare.Diff(Ctx, []compare.Pair{{Here: here, There: there}}, nil)).Recordings[0]
}

// A modelMessage has the time 0 unless its site has measured it.
type modelMessage struct {
	data string
	time moldcast.Stamp
}

const modelEnd = 60

// drawSite records random packets, and returns what it has recorded.
func drawSite(t *rapid.T, a *store.Archive, hasFaults bool) (*store.View, map[Seq]modelMessage) {
	rarely := func(label string) bool { return rapid.IntRange(0, 7).Draw(t, label) == 7 }
	offset := rapid.SampledFrom([]moldcast.Stamp{0, 3000, 600e9, 7200e9}).Draw(t, "clock")
	r := Must(a.Record(Day1))
	model := map[Seq]modelMessage{}
	for q := Seq(1); q < modelEnd; {
		next := min(q+Seq(rapid.IntRange(1, 9).Draw(t, "size")), modelEnd)
		p := moldcast.Piece{First: q, Time: Stamp(q) + offset + moldcast.Stamp(rapid.IntRange(0, 999).Draw(t, "delay"))}
		q = next
		if hasFaults && rarely("lost") {
			continue
		}
		measured := p.Time
		if rarely("answer") {
			p.Flags = moldcast.Repaired
			p.Header = moldcast.Header{Sent: p.Time + 1e9, Flags: 13} // as NYSE resends it
			measured = 0
		} else if rarely("fill") {
			r.AddFill(store.Fill{FirstSeq: p.First, LastSeq: next - 1})
			measured = 0
		}
		var framed []byte
		for seq := p.First; seq < next; seq++ {
			data := Message(Day1, seq)
			if hasFaults && rarely("changed") {
				data = append(data, 'x')
			}
			model[seq] = modelMessage{string(data), measured}
			framed = moldcast.AppendMessage(framed, data)
		}
		p.Msgs = moldcast.MessagesOf(framed, int(next-p.First))
		Must(r.Append(p))
	}
	Check(r.Close())
	return r.View(), model
}

func seqsOf(spans compare.Spans) (seqs []Seq) {
	for _, s := range spans.List {
		for q := s.FirstSeq; q <= s.LastSeq; q++ {
			seqs = append(seqs, q)
		}
	}
	return seqs
}

// leadOf is the model of a Lead.
func leadOf(leads []time.Duration) *compare.Lead {
	if len(leads) == 0 {
		return nil
	}
	slices.Sort(leads)
	at := func(percent int) float64 { return leads[(len(leads)*percent+99)/100-1].Seconds() }
	negative, _ := slices.BinarySearch(leads, 0)
	notPositive, _ := slices.BinarySearch(leads, 1)
	return &compare.Lead{
		Messages: uint64(len(leads)), EarlierHere: uint64(len(leads) - notPositive), EarlierThere: uint64(negative),
		P1: at(1), Median: at(50), P99: at(99),
	}
}

func TestDiffFollowsTheModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := NewDisk().Writer(), NewDisk().Writer()
		defer a.Close()
		defer b.Close()
		here, x := drawSite(t, a, rapid.Bool().Draw(t, "faults here"))
		there, y := drawSite(t, b, rapid.Bool().Draw(t, "faults there"))
		var onlyHere, onlyThere, neither, different, lacking []Seq
		var leads []time.Duration
		for q := Seq(1); q < modelEnd; q++ {
			m, isHere := x[q]
			n, isThere := y[q]
			if !isHere && !isThere {
				lacking = append(lacking, q)
				continue
			}
			neither = lacking // Nobody knows of the messages after the last one.
			switch {
			case !isThere:
				onlyHere = append(onlyHere, q)
			case !isHere:
				onlyThere = append(onlyThere, q)
			case m.data != n.data:
				different = append(different, q)
			case m.time != 0 && n.time != 0:
				leads = append(leads, time.Duration(n.time-m.time))
			}
		}
		r := diffOf(here, there)
		Equal(t, "only here", seqsOf(r.OnlyHere), onlyHere)
		Equal(t, "only there", seqsOf(r.OnlyThere), onlyThere)
		Equal(t, "neither", seqsOf(r.Neither), neither)
		Equal(t, "different", seqsOf(r.Different), different)
		Equal(t, "equal", int(r.Equal), len(x)-len(onlyHere)-len(different))
		Equal(t, "lead", r.Lead, leadOf(leads))
		Equal(t, "same", r.Outcome == compare.Same, len(x) > 0 && len(onlyHere)+len(onlyThere)+len(different) == 0)
		if len(different) > 0 {
			Equal(t, "first", r.First.Seq, different[0])
		}
	})
}

func TestLeadStaysPreciseWithManyValues(t *testing.T) {
	const n = 40_000
	var here, there []moldcast.Piece
	var leads []time.Duration
	for q := Seq(1); q <= n; q++ {
		lead := -10*time.Minute - time.Duration(q)*7
		p := Packet(Day1, q, q+1)
		here = append(here, p)
		p.Time += moldcast.Stamp(lead)
		there = append(there, p)
		leads = append(leads, lead)
	}
	got, want := diffOf(viewOf(t, here...), viewOf(t, there...)).Lead, leadOf(leads)
	if got.EarlierThere != n || math.Abs(got.Median-want.Median) > 1e-7 || math.Abs(got.P99-want.P99) > 1e-7 {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDiffCountsTheRangesThatItDoesNotList(t *testing.T) {
	var odd []moldcast.Piece
	for q := Seq(1); q < 300; q += 2 {
		odd = append(odd, Packet(Day1, q, q+1))
	}
	spans := diffOf(viewOf(t, Packet(Day1, 1, 300)), viewOf(t, odd...)).OnlyHere
	Equal(t, "listed", len(spans.List), 100)
	Equal(t, "ranges", spans.Ranges, 149)
	Equal(t, "messages", spans.Messages, 149)
}

// sealed returns a disk with one segment for each pair of first and next.
func sealed(bounds ...Seq) *Disk {
	d := NewDisk()
	a := d.Writer()
	for pair := range slices.Chunk(bounds, 2) {
		AddSegment(a, Day1, pair[0], pair[1])
	}
	Check(a.Close())
	return d
}

func open(t *testing.T, d *Disk) *store.View {
	a := d.Reader()
	t.Cleanup(func() { a.Close() })
	return Must(a.LoadOne(Day1, store.FilesOnly))
}

func TestDiffExplainsWhatASideLacks(t *testing.T) {
	there := open(t, sealed(11, 21, 21, 31, 41, 51))
	PruneOldest(there.Archive())
	Check(there.Refresh())
	r := diffOf(open(t, sealed(1, 61)), there)
	Equal(t, "only here", r.OnlyHere.List, []compare.Span{
		{FirstSeq: 1, LastSeq: 10, There: compare.BeforeJoin},
		{FirstSeq: 11, LastSeq: 20, There: moldcast.Pruned},
		{FirstSeq: 31, LastSeq: 40, There: moldcast.NotCaptured},
		{FirstSeq: 51, LastSeq: 60, There: compare.AfterEnd},
	})
	r = diffOf(viewOf(t, Packet(Day1, 1, 5)), viewOf(t, Packet(Day1, 1, 9)))
	Equal(t, "only there", r.OnlyThere.List, []compare.Span{{FirstSeq: 5, LastSeq: 8, Here: compare.StillLive}})
}

func TestOnlyTheNewestMessagesOfALiveSideAreNoDifference(t *testing.T) {
	ahead := viewOf(t, Packet(Day1, 1, 9))
	behind := viewOf(t, Packet(Day1, 1, 5))
	wantUnknown(t, diffOf(ahead, behind), "still live")
	wantUnknown(t, diffOf(behind, ahead), "still live")
	Equal(t, "a stopped side", diffOf(ahead, open(t, sealed(1, 5))).Outcome, compare.Differs)
	Equal(t, "a late join", diffOf(ahead, viewOf(t, Packet(Day1, 2, 5))).Outcome, compare.Differs)
}

func wantUnknown(t *testing.T, r compare.Result, doubt string) {
	t.Helper()
	if r.Outcome != compare.Unknown || !strings.Contains(fmt.Sprint(r.Doubts), doubt) {
		t.Errorf("got %s with the doubts %q, want unknown with %q", r.Outcome, r.Doubts, doubt)
	}
}

func TestDiffNeverCallsSameWhatItCannotCompare(t *testing.T) {
	wantUnknown(t, diffOf(viewOf(t), viewOf(t)), "neither side holds")
	pruned := func() *store.View {
		v := open(t, sealed(1, 11))
		PruneOldest(v.Archive())
		Check(v.Refresh())
		return v
	}
	wantUnknown(t, diffOf(pruned(), pruned()), "neither side holds")

	damaged := sealed(1, 2001)
	damaged.Flip(open(t, damaged).Segments()[0].Name, 8*100)
	wantUnknown(t, diffOf(open(t, damaged), open(t, damaged.Crash(100))), "damage")

	failing := sealed(1, 11)
	there := open(t, failing)
	failing.Fail(fs.ErrPermission, ".sst", errorfs.OpOpen, errorfs.OpFileReadAt)
	wantUnknown(t, diffOf(open(t, sealed(1, 11)), there), "there cannot be read")
	Equal(t, "no pair", Must(compare.Diff(Ctx, nil, nil)).Outcome, compare.Unknown)
}

func recordingOf(t *testing.T, feed string, first, next Seq) *store.Recording {
	a := NewDisk().Writer()
	t.Cleanup(func() { a.Close() })
	r := Must(a.Record(Day1))
	r.SetFeed(moldcast.Feed{Name: feed})
	Fill(r, first, next)
	return r
}

func TestDiffComparesByNumberOnlyWithinOneNumberedFeed(t *testing.T) {
	of := func(feed string, next Seq) *store.View { return recordingOf(t, feed, 1, next).View() }
	Equal(t, "equal raw feeds", diffOf(of("raw", 9), of("raw", 9)).Outcome, compare.Same)
	wantUnknown(t, diffOf(of("raw", 9), of("raw", 8)), "raw feed")
	wantUnknown(t, diffOf(of("memx", 9), of("iex-tp", 8)), "their feeds")
}

func TestDiffNoticesGrowthAndCancellation(t *testing.T) {
	growing := recordingOf(t, "", 1, 11)
	pairs := []compare.Pair{{Here: growing.View(), There: recordingOf(t, "", 1, 11).View()}}
	report := Must(compare.Diff(Ctx, pairs, func(store.Progress) { Fill(growing, 11, 21) }))
	wantUnknown(t, report.Recordings[0], "here has changed")

	ctx, cancel := context.WithCancel(Ctx)
	_, err := compare.Diff(ctx, pairs, func(store.Progress) { cancel() })
	WantError(t, err, context.Canceled)
}

// siteOf records NAME=CONTENT for each word, and selects all. Equal contents give equal messages.
func siteOf(t *testing.T, words string) compare.Site {
	site := compare.Site{Archive: Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))}
	t.Cleanup(func() { site.Archive.Close() })
	for word := range strings.FieldsSeq(words) {
		name, content, _ := strings.Cut(word, "=")
		ref, _ := store.ParseRef(name)
		r := Must(site.Archive.Record(ref))
		Must(r.Append(Packet(Named("c", content), 1, 10)))
		site.Selected = append(site.Selected, r.View())
		site.All = site.Archive.Resident().Views()
	}
	return site
}

func TestPairs(t *testing.T) {
	nameOf := func(v *store.View) string {
		if v == nil {
			return ""
		}
		return v.Ref().String()
	}
	type pair struct{ here, there string }
	for _, c := range []struct {
		here, there string
		want        []pair
	}{
		{"a/S=1 a/T=2", "a/S=3 a/U=2", []pair{{here: "a/S", there: "a/S"}, {here: "a/T"}, {there: "a/U"}}},
		{"a/S=1 a/S@2=2", "a/S=2", []pair{{here: "a/S@2", there: "a/S"}, {here: "a/S"}}},
		{"a/S=1 b/S=2", "c/S=2 d/S=1", []pair{{here: "a/S", there: "d/S"}, {here: "b/S", there: "c/S"}}},
		{"a/S=1", "b/S@2=2", []pair{{here: "a/S", there: "b/S@2"}}},
		{"a/S=1", "b/S=2 c/S=3", []pair{{here: "a/S"}, {there: "b/S"}, {there: "c/S"}}},
	} {
		var got []pair
		for _, p := range Must(compare.Pairs(Ctx, siteOf(t, c.here), siteOf(t, c.there))) {
			got = append(got, pair{here: nameOf(p.Here), there: nameOf(p.There)})
		}
		Equal(t, c.here+" with "+c.there, got, c.want)
	}
	site := siteOf(t, "a/S=1")
	if _, err := compare.Pairs(Ctx, site, site); !errors.Is(err, compare.ErrItself) {
		t.Errorf("one archive: got %v", err)
	}
}
