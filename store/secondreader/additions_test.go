package secondreader

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestSchema(t *testing.T) {
	fsys := golden(zip11, ".")
	log := parseChain[event](read(fsys, "archive/audit.log"))
	e := log[slices.IndexFunc(log, func(e event) bool { return e.Event == "schema" })]
	want := read(fsys, "orchard.xml")
	if !bytes.Equal(must(gunzip(e.Schema)), want) || e.SHA256 != hash(want) {
		t.Error("the schema differs")
	}
}

type lineTotal struct {
	packets, notFirst, lost int64
	worstMedianLag          time.Duration
}

// sumLineSeconds adds up the entries of the lines A and B. Their times must not overlap.
func sumLineSeconds(c cursor) (totals [2]lineTotal) {
	next := func() int64 { return zigzag(c.uv()) }
	for len(c) > 0 {
		next() // These two give the times.
		next()
		for range next() {
			total := &totals[next()]
			total.packets += next()
			total.notFirst += next()
			total.lost += next()
			total.worstMedianLag = max(total.worstMedianLag, time.Duration(next()))
			for range 4 { // These give the highest lag, and the latency.
				next()
			}
		}
	}
	return totals
}

func TestNotesOfCaptures(t *testing.T) {
	const lag = 2 * time.Millisecond
	all := readArchive(golden(zip11, "archive"))
	for name, want := range map[string]struct {
		lines [2]lineTotal
		facts string
	}{
		"live/OUTAGE@1": {[2]lineTotal{{packets: 100}, {98, 98, 4, lag}}, "[{192.0.2.1 171}] [{192.0.2.3 0 221}] 2s"},
		"killed.3/8@1":  {[2]lineTotal{{packets: 50}, {49, 49, 2, lag}}, "[{192.0.2.1 51}] [{192.0.2.3 0 101}] 2s"},
	} {
		if got := sumLineSeconds(all[name].lineSeconds); got != want.lines {
			t.Errorf("%s has the lines %+v, want %+v", name, got, want.lines)
		}
		f := all[name].facts
		if got := fmt.Sprint(f.OldSites, f.Denials, f.Skew.Round(10*time.Millisecond)); got != want.facts {
			t.Errorf("%s has the old sites, denials and skew %s, want %s", name, got, want.facts)
		}
	}
}
