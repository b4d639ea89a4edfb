package capture

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
)

// withUnits has four lines, and hours that begin after one minute.
func withUnits(units hours.Units) func(*Config) {
	return func(c *Config) {
		startLive(c)
		c.Receiver.Framing = feed.Cboe{}
		c.Lines = []Line{{Addr: group(0)}, {Addr: group(1)}, {Addr: group(2)}, {Addr: group(3)}}
		c.Calendar.Units = units
		must(0, c.Calendar.Week.UnmarshalText([]byte("Mon-Sun 00:01-00:10 UTC")))
	}
}

// beatUnits sends heartbeats for 90 s. Each text has the units of one line, as digits.
func (l *late) beatUnits(lines ...string) {
	for range 90 {
		for line, units := range lines {
			for _, digit := range []byte(units) {
				must(l.lines[line].Send([][]byte{{8, 0, 0, digit - '0', 1, 0, 0, 0}}))
			}
		}
		time.Sleep(time.Second)
	}
}

func TestAUnitIsCriticalOnlyIfAllItsLinesAreSilent(t *testing.T) {
	t.Parallel()
	virtual(t, false, withUnits(nil), func(l *late) {
		l.beatUnits("13", "13", "2", "2")
		l.wantProblems("")
		l.beatUnits("13", "1", "2", "")
		l.wantProblems("line_silentB line_silentD")
		l.beatUnits("13", "13", "", "")
		l.wantProblems("no_packets")
		l.logged("no packet of the unit test.2 on any line", 1)
		l.beatUnits("13", "", "", "")
		l.want("degraded line_silentB no_packets")
		l.beatUnits("13", "13", "2", "2")
		l.wantProblems("")
	})
}

func TestAnExpectedUnitThatNeverArrivesIsCritical(t *testing.T) {
	t.Parallel()
	for unit, key := range map[string]hours.Units{"test.2": {1, 2}, "test.3": nil} {
		virtual(t, false, withUnits(key), func(l *late) {
			w := must(l.archive.RecordNew("test.3", sess))
			w.SetFeed(feed.Cboe{}.Properties().Feed(3))
			at := moldcast.StampOf(time.Now().Add(5*time.Minute)) - 3*oneDay
			must(w.Append(moldcast.Piece{First: 1, Time: at, Arrival: at, Msgs: moldcast.MessagesOf([]byte{0, 2, 2, 0x99}, 1)}))
			must(0, w.Close())
			l.beatUnits("1", "1")
			if got := l.want("degraded no_packets").Reasons[0].Text; got != "no packet of the unit "+unit+" on any line" {
				t.Error(got)
			}
			l.beatUnits("1", "1", "23", "23")
			l.wantProblems("")
		})
	}
}
