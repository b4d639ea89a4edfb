package replay

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// controlList is a controlCursor.
type controlList []moldcast.ControlPacket

func (l *controlList) Next() (moldcast.ControlPacket, error) {
	if len(*l) == 0 {
		return moldcast.ControlPacket{}, io.EOF
	}
	k := (*l)[0]
	*l = (*l)[1:]
	return k, nil
}

// withControls adds recorded heartbeats to s. Each is {ns after day0, line, next}.
func withControls(s Stream, controls ...[3]int64) Stream {
	s.controls = func(moldcast.Seq) controlCursor {
		var l controlList
		for _, m := range controls {
			l = append(l, moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: moldcast.Seq(m[2]), Stamp: moldcast.Stamp(day0 + m[0]), Line: uint8(m[1])})
		}
		return &l
	}
	return s
}

// onWire lists the sent packets with their times in ms.
func onWire(w *wire) (out []string) {
	for _, s := range w.out {
		out = append(out, fmt.Sprintf("%d %v %d", s.at.Milliseconds(), s.pkt.Kind, s.pkt.First))
	}
	return out
}

// A recorded heartbeat is sent at its time, once for all lines, with the next
// sequence. Heartbeats before the first packet and after the last are skipped.
func TestRecordedHeartbeatsAreSentOnceAtTheirTime(t *testing.T) {
	controls := [][3]int64{
		{-500 * ms, 0, 1},                  // before the first
		{900 * ms, 0, 2}, {901 * ms, 1, 2}, // both lines
		{1700 * ms, 1, 2},                    // lost on line A
		{3300 * ms, 0, 2}, {3302 * ms, 1, 2}, // a generated heartbeat precedes these
		{3350 * ms, 1, 1},                                       // a line that lags
		{3700 * ms, 0, 3}, {3900 * ms, 0, 9}, {9000 * ms, 0, 4}, // a number that lies ahead; after the last packet
	}
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		s := withControls(train(0, 3500*ms, 4000*ms).stream(w), controls...)
		rep := play(t, Config{Streams: []Stream{s}})
		equal(t, "on the wire", onWire(w), []string{
			"0 heartbeat 1", "0 data 1", "900 heartbeat 2", "1700 heartbeat 2", "2700 heartbeat 2", "3302 heartbeat 2",
			"3500 data 2", "3700 heartbeat 3", "3900 heartbeat 3", "4000 data 3", "4000 end 4",
		})
		if rep.Heartbeats != 7 || rep.Packets != 3 {
			t.Errorf("report %+v", rep)
		}
	})
	// Without recorded timing, only silence causes heartbeats.
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		c := Config{Streams: []Stream{withControls(train(0, 3500*ms).stream(w), controls...)}}
		c.Pace.MaxIdle = 1500 * time.Millisecond
		play(t, c)
		equal(t, "on the wire", onWire(w), []string{"0 heartbeat 1", "0 data 1", "1000 heartbeat 2", "1500 data 2", "1500 end 3"})
	})
}

// failingControls has an error after its control packets, as if a later segment could not be reached.
type failingControls struct{ controlCursor }

func (f failingControls) Next() (moldcast.ControlPacket, error) {
	k, err := f.controlCursor.Next()
	if err != nil {
		return k, errors.New("the bucket is unreachable")
	}
	return k, nil
}

func TestAReplayReadsOnlyOneHeartbeatBeyondItsEnd(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		s := withControls(train(0, 1000*ms).stream(w), [3]int64{800 * ms, 0, 2}, [3]int64{1800 * ms, 0, 3})
		open := s.controls
		s.controls = func(from moldcast.Seq) controlCursor { return failingControls{open(from)} }
		play(t, Config{Streams: []Stream{s}})
		equal(t, "on the wire", onWire(w), []string{"0 heartbeat 1", "0 data 1", "800 heartbeat 2", "1000 data 2", "1000 end 3"})
	})
}

// During a pause, generated heartbeats continue and recorded ones are postponed.
func TestPausePostponesRecordedHeartbeats(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		p, result, _ := start(t, Config{Streams: []Stream{withControls(train(0, 1000*ms).stream(w), [3]int64{800 * ms, 0, 2})}})
		after(500 * time.Millisecond)
		p.Pause()
		after(1200 * time.Millisecond)
		p.Resume()
		if _, err := result(); err != nil {
			t.Fatal(err)
		}
		equal(t, "on the wire", onWire(w), []string{"0 heartbeat 1", "0 data 1", "1000 heartbeat 2", "2000 heartbeat 2", "2200 data 2", "2200 end 3"})
	})
}

// slowSender is a clock that lets all other goroutines run before the sender.
type slowSender struct{ virtual }

func (s slowSender) Now() moldcast.Instant {
	synctest.Wait()
	return s.virtual.Now()
}

// A session opens with a heartbeat even if its first packet is ready at once.
func TestSessionOpensWithAHeartbeat(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		p, err := New(Config{Streams: []Stream{train(0).stream(w)}, Waiter: slowSender{virtual{time.Now()}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		equal(t, "on the wire", onWire(w), []string{"0 heartbeat 1", "0 data 1", "0 end 2"})
	})
}
