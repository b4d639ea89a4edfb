package replay

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/pace"
)

// The tests in this file rule out faults that other replay tools have had.

// A recorded pause of 3 s delays all later packets by exactly 3 s.
func TestRecordedPauseDelaysAllLaterPackets(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tp := new(tape)
		at, seq := int64(0), moldcast.Seq(1)
		for i := range 2000 {
			tp.add(seq, 1+i%3, at, 5+i%200)
			seq += moldcast.Seq(1 + i%3)
			at += []int64{0, 100 * us, 4 * ms, 13 * ms}[i%4]
		}
		w := newWire(t)
		p, result, _ := start(t, Config{Streams: []Stream{tp.stream(w)}})
		const pause = 3 * s1
		after(4*time.Second + 333*time.Microsecond)
		began := time.Since(w.since) - w.data()[0].at
		p.Pause()
		after(time.Duration(pause))
		p.Resume()
		rep, err := result()
		if err != nil {
			t.Fatal(err)
		}
		data := w.data()
		if len(data) != len(tp.pieces) {
			t.Fatalf("%d of %d packets", len(data), len(tp.pieces))
		}
		shifted := 0
		for i, s := range data {
			piece := &tp.pieces[i]
			due := int64(piece.Time) - day0
			if time.Duration(due) > began {
				due += pause
				shifted++
			}
			if got := int64(s.at - data[0].at); got != due {
				t.Fatalf("packet %d was sent at %v, want %v", i, time.Duration(got), time.Duration(due))
			}
			want := moldcast.AppendHeader(nil, sessionA, piece.First, uint16(piece.Msgs.Len()))
			if !bytes.Equal(s.raw, append(want, piece.Msgs.Framed()...)) {
				t.Fatalf("packet %d is not the recorded one", i)
			}
		}
		if shifted < 500 || shifted > 1500 || rep.PacingError.Max != 0 || rep.Drift != 0 {
			t.Errorf("%d packets after the pause, report %+v", shifted, rep)
		}
	})
}

// After two hours, packets are still 100 µs apart, as they were recorded.
func TestSpacingIsKeptAfterHours(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var at []int64
		for i := range int64(721) {
			at = append(at, i*10*s1)
		}
		for i := range int64(200) {
			at = append(at, 7200*s1+(i+1)*100*us)
		}
		w := newWire(t)
		w.takes = 20 * time.Microsecond
		rep := play(t, Config{Streams: []Stream{train(at...).stream(w)}, Heartbeat: time.Hour})
		times := w.times()
		for i := 722; i < len(times); i++ {
			if d := times[i] - times[i-1]; d != 100*us {
				t.Fatalf("packets %d and %d are %v apart", i-1, i, time.Duration(d))
			}
		}
		if b := rep.Busiest[0]; b.Scheduled != b.Sent || b.Sent > 11 {
			t.Errorf("busiest ms %+v", b)
		}
	})
}

// After a stall of 20 ms, the replay catches up at twice the recorded pace.
// Without a limit, it sends all late packets at once.
func TestCatchingUpIsRateLimited(t *testing.T) {
	for _, by := range []float64{2, pace.MaxCatchUp} {
		bubble(t, func(t *testing.T) {
			var at []int64
			for i := range int64(1000) {
				at = append(at, i*100*us)
			}
			w := newWire(t)
			w.fails = func(n int) (int, error) {
				if n == 300 {
					<-time.After(20 * time.Millisecond)
				}
				return 0, nil
			}
			rep := play(t, Config{Streams: []Stream{train(at...).stream(w)}, CatchUp: by})
			b, last := rep.Busiest[0], w.times()[999]
			if by == 2 && b.Sent > 24 || by > 2 && b.Sent < 150 || b.Scheduled != 10 {
				t.Errorf("catching up %v times as fast: busiest ms %+v", by, b)
			}
			if last != at[999] || rep.PacingError.Max < 0.0199 {
				t.Errorf("catching up %v times as fast: the last at %v, report %+v", by, time.Duration(last), rep)
			}
		})
	}
}

// A slow cursor makes packets late and is counted. It does not stop the clock.
func TestSlowCursorDoesNotShiftTheSchedule(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var at []int64
		for i := range int64(40) {
			at = append(at, i*ms)
		}
		tp := train(at...)
		for i := range tp.pieces { // 16 chunks are full before the end
			tp.add(tp.head, 1, 40*ms+int64(i)*ms, 60_000)
		}
		tp.add(tp.head, 1, 10*s1, 5)
		tp.slow = 20 * time.Millisecond
		w := newWire(t)
		rep := play(t, Config{Streams: []Stream{tp.stream(w)}, ReadAhead: 256 << 10})
		if got := w.times(); got[len(got)-1] != 10*s1 {
			t.Errorf("the last was sent at %v, want 10 s", time.Duration(got[len(got)-1]))
		}
		if rep.Starved == 0 || rep.PacingError.Max == 0 {
			t.Errorf("the report does not show the slow cursor: %+v", rep)
		}
	})
}

// One of 64 channels is busy. Each packet is sent at its time, in order of time.
func TestSparseChannelsAndABusyOneStayOnTime(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		const channels, day = 64, 86_400 * s1
		order := newWire(t) // receives the packets of all channels
		var c Config
		want := map[string]int64{} // when each packet is due
		for ch := range int64(channels) {
			tp := new(tape)
			step := 600*s1 + ch*7*ms
			if ch == 0 {
				step = 20 * s1
			}
			body := moldcast.AppendMessage(nil, []byte("x"))
			seq := moldcast.Seq(1)
			for at := ch % 3 * 5 * s1; at < day; at += step {
				tp.pieces = append(tp.pieces, moldcast.Piece{First: seq, Msgs: moldcast.MessagesOf(body, 1), Time: moldcast.Stamp(day0 + at)})
				want[fmt.Sprint(ch, seq)] = at
				seq++
			}
			tp.first, tp.head = 1, seq
			s := tp.stream(order)
			s.Session = name(fmt.Sprintf("CH%02d", ch))
			c.Streams = append(c.Streams, s)
		}
		c.Heartbeat = 100 * time.Hour
		rep := play(t, c)
		data := order.data()
		if len(data) != len(want) || rep.Packets != uint64(len(want)) {
			t.Fatalf("%d of %d packets", len(data), len(want))
		}
		for i, s := range data {
			var ch int64
			fmt.Sscanf(s.pkt.Session.String(), "CH%d", &ch)
			if at := want[fmt.Sprint(ch, s.pkt.First)]; int64(s.at-data[0].at) != at {
				t.Fatalf("packet %d: %s %d was sent at %v, want %v", i, s.pkt.Session, s.pkt.First, s.at-data[0].at, time.Duration(at))
			}
		}
		if rep.Starved != 0 || rep.Drift != 0 {
			t.Errorf("starved %d, drift %v", rep.Starved, rep.Drift)
		}
	})
}
