package bucket

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// A shift is one run of a capture, in seconds after 10:00 UTC. The venue sends message q in second q.
type shift struct{ from, to, clockAhead Seq }

// dayOfNodes judges the hours 10:01-10:04 in a bucket to which each node has uploaded its shifts.
func dayOfNodes(t *testing.T, url string, nodes ...[]shift) *verify.Day {
	ten := time.Date(2026, 1, 28, 10, 0, 0, 0, time.UTC)
	for _, shifts := range nodes {
		a := uploadingNode(t, url)
		for _, s := range shifts {
			at := func(q Seq) moldcast.Stamp {
				return moldcast.StampOf(ten.Add(time.Duration(q+s.clockAhead) * time.Second))
			}
			r := Must(a.Record(Day1))
			for q := s.from; q <= s.to; q++ {
				p := Packet(Day1, q, q+1)
				p.Time, p.Arrival = at(q), at(q)
				Must(r.Append(p))
			}
			r.AddCaptureStats(at(s.from), at(s.from), at(s.to), []byte("{}"))
			Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
		}
	}
	var o Options
	Check(o.Hours.Default.Week.UnmarshalText([]byte("Mon-Fri 10:01-10:04 UTC")))
	return Must(verify.Judge(Ctx, openURL(t, url, o), verify.Request{Names: []string{"2026-01-28"}, Now: ten.Add(time.Hour)})).Days[0]
}

func TestAFastClockOfOneNodeDoesNotProveTheClose(t *testing.T) {
	startBucket(t)
	for last, want := range map[Seq]store.Verdict{230: store.Unverified, 250: store.Complete} {
		right, fast := []shift{{1, 200, 0}}, []shift{{1, last, 37}}
		Equal(t, "the fast node uploads last", dayOfNodes(t, fmt.Sprint(plainURL, "/a", last), right, fast).Verdict, want)
		Equal(t, "the fast node uploads first", dayOfNodes(t, fmt.Sprint(plainURL, "/b", last), fast, right).Verdict, want)
	}
}

func TestABucketHasNoOutageWhileAnyNodeRuns(t *testing.T) {
	startBucket(t)
	day := dayOfNodes(t, plainURL, []shift{{1, 130, 0}, {150, 300, 0}}, []shift{{1, 180, 0}, {200, 300, 0}})
	Equal(t, "verdict", day.Verdict, store.Complete)
	Equal(t, "outages", len(day.Outages), 0)
}
