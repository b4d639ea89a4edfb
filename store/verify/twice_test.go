package verify_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// The first take has message q at q o'clock. A second one has the same bytes for the messages 1 to 3.
func TestADateWithAMessageInTwoRecordingsIsNotComplete(t *testing.T) {
	midnight := time.Date(2026, 1, 28, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		later time.Duration       // the times of the second take
		flags moldcast.PieceFlags // of its messages
		want  bool
	}{
		"a copy":                      {0, 0, true},
		"a take that begins alike":    {20 * time.Hour, 0, false},
		"a copy with estimated times": {20 * time.Hour, moldcast.Repaired, true},
	} {
		var o store.Options
		Check(o.Hours.Default.Week.UnmarshalText([]byte("Mon-Fri 09:30-16:30 UTC")))
		a := Must(store.OpenWriter(t.TempDir(), o))
		record := func(next moldcast.Seq, later time.Duration, flags moldcast.PieceFlags) {
			w := Must(a.RecordNew(Day1.Channel, Day1.Session))
			for q := moldcast.Seq(1); q < next; q++ {
				p := Packet(Day1, q, q+1)
				p.Time = moldcast.StampOf(midnight.Add(time.Duration(q)*time.Hour + later))
				p.Arrival = p.Time
				p.Flags = flags
				Must(w.Append(p))
			}
			Check(w.Close())
		}
		record(19, 0, 0)
		record(4, c.later, c.flags)
		r := Must(verify.Judge(t.Context(), a, verify.Request{Names: []string{"2026-01-28"}, Now: midnight.AddDate(0, 0, 2)}))
		Equal(t, name+" is stored twice", r.Days[0].IsStoredTwice, c.want)
		Equal(t, name+" is complete", r.Days[0].Verdict == store.Complete, !c.want)
		Check(a.Close())
	}
}
