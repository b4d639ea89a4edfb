package verify_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// The venue sends message q at q o'clock. A capture has received some, and has fetched others with estimated times.
func TestOnlyMeasuredTimesBridgeAnOutage(t *testing.T) {
	at := func(hour int) moldcast.Stamp {
		return moldcast.StampOf(time.Date(2026, 1, 28, hour, 0, 0, 0, fields.NewYork()))
	}
	for name, c := range map[string]struct {
		received, stored [2]int
		clockIsOff       int // hours
		want             store.Verdict
	}{
		"a late start":                  {[2]int{12, 20}, [2]int{12, 20}, 0, store.Unverified},
		"it is filled":                  {[2]int{12, 20}, [2]int{1, 20}, 0, store.Complete},
		"it is filled before the open":  {[2]int{12, 20}, [2]int{7, 20}, 0, store.Complete},
		"it is filled from a replay":    {[2]int{12, 20}, [2]int{1, 20}, 1, store.Intact},
		"an early stop":                 {[2]int{1, 12}, [2]int{1, 12}, 0, store.Unverified},
		"a part of the rest is fetched": {[2]int{1, 12}, [2]int{1, 15}, 0, store.Unverified},
		"all of it is fetched":          {[2]int{1, 12}, [2]int{1, 20}, 0, store.Complete},
		"it is fetched from the replay": {[2]int{1, 12}, [2]int{1, 20}, 1, store.Unverified},
	} {
		var o store.Options
		Check(o.Hours.Default.Week.UnmarshalText([]byte("Mon-Fri 09:30-16:30 America/New_York")))
		a := Must(store.OpenWriter(t.TempDir(), o))
		w := Must(a.Record(Day1))
		w.AddCaptureStats(at(c.received[0]), at(c.received[0]), at(c.received[1]), []byte("{}"))
		for q := c.stored[0]; q <= c.stored[1]; q++ {
			event := append(binary.BigEndian.AppendUint64([]byte("S\x00\x00"), uint64(q+c.clockIsOff)*uint64(time.Hour)), 'Q')
			p := moldcast.Piece{First: moldcast.Seq(q), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, event), 1), Arrival: at(q)}
			p.Time = at(min(max(q, c.received[0]), c.received[1]))
			if p.Time != p.Arrival {
				p.Flags, p.Arrival = moldcast.Repaired, at(23)
			}
			Must(w.Append(p))
		}
		Check(w.Close())
		r := Must(verify.Judge(t.Context(), a, verify.Request{Names: []string{"2026-01-28"}, Now: at(48).Time()}))
		Equal(t, name, r.Verdict, c.want)
		Equal(t, name+" names an outage", len(r.Days[0].Outages), 1)
		Equal(t, name+" may have ended unseen", r.Days[0].Outages[0].IsOpen, c.received[1] < 20)
		Check(a.Close())
	}
}
