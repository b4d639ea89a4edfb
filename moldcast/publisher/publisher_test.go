package publisher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var testSession = must(moldcast.ParseSession("NET"))

// numbers is an input of n messages that hold their own sequence.
type numbers struct {
	n, at int
	buf   []byte
}

func (s *numbers) Next() ([]byte, error) {
	if s.at++; s.at > s.n {
		return nil, io.EOF
	}
	s.buf = strconv.AppendInt(s.buf[:0], int64(s.at), 10)
	return s.buf, nil
}

// recorder is a Socket that keeps what is sent.
type recorder struct {
	mcast.Socket
	packets []string
	at      []time.Duration
	began   time.Time
}

func newRecorder() *recorder { return &recorder{began: time.Now()} }

func (r *recorder) Send(batch [][]byte) (int, error) {
	for _, b := range batch {
		p, err := moldcast.Parse(b)
		if err != nil {
			return 0, err
		}
		r.packets = append(r.packets, fmt.Sprintf("%v %d+%d", p.Kind, p.First, p.Msgs.Len()))
		r.at = append(r.at, time.Since(r.began))
	}
	return len(batch), nil
}
func (r *recorder) Close() error { return nil }

func publish(t testing.TB, ctx context.Context, c Config, in Input) (*recorder, Summary, error) {
	t.Helper()
	out := newRecorder()
	c.Session = "NET"
	p := must(newPublisher(c))
	p.out = out
	err := p.Run(ctx, in)
	return out, p.Summary(), err
}

func TestPacketsAreFilledAndTheEndIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, st, err := publish(t, t.Context(), Config{
			FullPackets: true, PacketMessages: 4, Linger: 2500 * time.Millisecond,
		}, &numbers{n: 10})
		want := []string{"heartbeat 1+0", "data 1+4", "data 5+4", "data 9+2", "end 11+0", "end 11+0", "end 11+0"}
		if err != nil || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
		if st.Messages != 10 || st.Packets != 3 || !st.Ended || st.Elapsed >= 2.5 {
			t.Errorf("%+v", st)
		}
	})
}

func TestDropEverySkipsOnlyDataPackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, st, err := publish(t, t.Context(), Config{
			FullPackets: true, PacketMessages: 1,
			Advanced: Advanced{Impair: impair.Config{DropEvery: 3}},
		}, &numbers{n: 7})
		want := []string{"heartbeat 1+0", "data 1+1", "data 2+1", "data 4+1", "data 5+1", "data 7+1", "end 8+0"}
		if err != nil || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
		if st.NotSent != 2 || st.Packets != 7 {
			t.Errorf("%+v", st)
		}
	})
}

func TestDropLosesExactlyItsMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drop := impair.Fault{Action: impair.Drop, Messages: moldcast.Range{First: 3, Next: 6}}
		out, _, err := publish(t, t.Context(), Config{FullPackets: true, Advanced: Advanced{Impair: impair.Config{Script: impair.Script{drop}}}}, &numbers{n: 7})
		want := []string{"heartbeat 1+0", "data 1+2", "data 6+2", "end 8+0"}
		if err != nil || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
	})
}

func TestReorderedPacketsPrecedeTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, _, err := publish(t, t.Context(), Config{
			FullPackets: true, PacketMessages: 1,
			Advanced: Advanced{Impair: impair.Config{Reorder: 1, Depth: 1}},
		}, &numbers{n: 2})
		want := []string{"heartbeat 1+0", "data 1+1", "data 2+1", "end 3+0"}
		if err != nil || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
	})
}

func TestRateSpacesMessagesAndHeartbeatsFillPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, _, err := publish(t, t.Context(), Config{FullPackets: true, Rate: 0.5, Heartbeat: 1500 * time.Millisecond}, &numbers{n: 3})
		want := []string{"heartbeat 1+0", "data 1+1", "heartbeat 2+0", "data 2+1", "heartbeat 3+0", "data 3+1", "end 4+0"}
		if err != nil || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
		for i, at := range []time.Duration{0, 0, 1500, 2000, 3500, 4000, 4000} {
			if got := out.at[i].Round(time.Millisecond); got != at*time.Millisecond {
				t.Errorf("packet %d at %v, want %v ms", i, got, int(at))
			}
		}
	})
}

func TestLiveMessagesDoNotWaitForAFullPacket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := make(chan []byte)
		go func() {
			for i := range 3 {
				time.Sleep(400 * time.Millisecond) // virtual
				in <- []byte("a")
				if i == 1 {
					in <- []byte("b")
				}
			}
			close(in)
		}()
		out, _, err := publish(t, t.Context(), Config{Heartbeat: 300 * time.Millisecond}, FromChannel(in))
		var got []string
		for i, p := range out.packets {
			got = append(got, fmt.Sprint(out.at[i].Round(time.Millisecond), " ", p))
		}
		// The scheduler decides whether a and b share a packet.
		text := strings.ReplaceAll(strings.Join(got, ", "), "800ms data 2+1, 800ms data 3+1", "800ms data 2+2")
		want := "0s heartbeat 1+0, 300ms heartbeat 1+0, 400ms data 1+1, 700ms heartbeat 2+0, 800ms data 2+2, " +
			"1.1s heartbeat 4+0, 1.2s data 4+1, 1.2s end 5+0"
		if err != nil || text != want {
			t.Errorf("%s: %v", text, err)
		}
	})
}

func TestCancellingEndsTheSessionWithoutLingering(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2250*time.Millisecond)
		defer cancel()
		out, _, err := publish(t, ctx, Config{FullPackets: true, Rate: 1, AlwaysEnd: true, Linger: time.Hour, Heartbeat: time.Minute}, &numbers{n: 1000})
		want := []string{"heartbeat 1+0", "data 1+1", "data 2+1", "data 3+1", "end 4+0", "end 4+0", "end 4+0"}
		if err != ctx.Err() || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
		if took := out.at[6].Round(time.Millisecond); took != 2350*time.Millisecond {
			t.Errorf("stopped at %v", took)
		}
	})
}

type broken struct{ n int }

var errBroken = errors.New("broken")

func (b *broken) Next() ([]byte, error) {
	if b.n--; b.n < 0 {
		return nil, errBroken
	}
	return []byte("x"), nil
}

func TestInputThatFailsAtOnceDoesNotLinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, _, err := publish(t, t.Context(), Config{FullPackets: true, AlwaysEnd: true, Linger: time.Hour}, &broken{})
		if want := []string{"heartbeat 1+0", "end 1+0"}; !errors.Is(err, errBroken) || !reflect.DeepEqual(out.packets, want) {
			t.Errorf("%v, %v", out.packets, err)
		}
	})
}

func TestFailingInputEndsTheSession(t *testing.T) {
	for _, live := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			out, _, err := publish(t, t.Context(), Config{FullPackets: !live, AlwaysEnd: true}, &broken{n: 3})
			if !errors.Is(err, errBroken) || out.packets[len(out.packets)-1] != "end 4+0" {
				t.Errorf("%v, %v", out.packets, err)
			}
		})
	}
}

func TestByDefaultOnlyTheEndOfTheInputEndsTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, s, err := publish(t, ctx, Config{}, &broken{n: 3}); err != errBroken || s.Ended || s.NextSeq != 4 {
			t.Errorf("after a failure: %v, %+v", err, s)
		}
		if _, s, err := publish(t, ctx, Config{Rate: 1}, &numbers{n: 100}); err != context.DeadlineExceeded || s.Ended {
			t.Errorf("after a stop: %v, %+v", err, s)
		}
	})
}

func TestRingHoldsExactlyTheNewestMessages(t *testing.T) {
	const total = 20_000
	for _, ring := range []int{1, 7, 500, total} {
		for _, live := range []bool{false, true} {
			p := must(newPublisher(Config{Session: "NET", FullPackets: !live, Ring: ring}))
			p.out = newRecorder()
			must(0, p.Run(t.Context(), &numbers{n: total}))
			for q := 1; q <= total+1; q++ {
				b, n := p.sender.Append(nil, moldcast.Seq(q), 1, 100)
				if kept := q > total-ring && q <= total; kept != (n == 1) || kept && string(b[2:]) != strconv.Itoa(q) {
					t.Fatalf("ring %d, live %v: message %d is %q", ring, live, q, b)
				}
			}
		}
	}
}

// The ring holds 61 to 100. Two archives are needed, and one is complete.
func TestGateWaitsWhileTheQuorumCanComplete(t *testing.T) {
	for name, c := range map[string]struct {
		first   moldcast.Seq
		next    []moldcast.Seq // of the second archive, every 8 s from 1 s on
		check   uint64
		want    error
		seconds float64
	}{
		"complete":        {1, []moldcast.Seq{70, 101}, 0, nil, 9},
		"absent":          {1, nil, 0, errGate, 60},
		"within the ring": {1, []moldcast.Seq{61}, 0, errGate, 60},
		"unproven":        {1, []moldcast.Seq{500}, 0, errGate, 60},
		"below the ring":  {1, []moldcast.Seq{60}, 0, errGateLost, 11},
		"slow repair":     {1, []moldcast.Seq{10, 20, 30}, 0, errGateLost, 27},
		"late":            {50, []moldcast.Seq{101}, 0, errGateLost, 11},
		"another stream":  {1, []moldcast.Seq{101}, 100, errGateLost, 11},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := mcasttest.NewNetwork(mcasttest.Config{})
			acks := must(network.Listen(mcast.ListenConfig{}))
			archives := must(network.Dial(mcast.SendConfig{Addr: acks.LocalAddr()}))
			sendAt := func(seconds int, a quorum.Ack) {
				a.Session, a.Epoch, a.Counter, a.Checked = testSession, 1, uint64(seconds), moldcast.Seq(a.Check)
				time.AfterFunc(time.Duration(seconds)*time.Second, func() {
					must(archives.Send([][]byte{quorum.NewAckCodec(nil).Append(nil, a)}))
				})
			}
			sendAt(1, quorum.Ack{Node: quorum.NodeID{1}, Held: moldcast.Range{First: 1, Next: 101}})
			for i, next := range c.next {
				sendAt(1+8*i, quorum.Ack{Node: quorum.NodeID{2}, Held: moldcast.Range{First: c.first, Next: next}, Check: c.check})
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			p := must(newPublisher(Config{Session: "NET", Ring: 40, Advanced: Advanced{Quorum: quorum.Config{K: 2, Allow: testNetwork}, Gate: true, GateTimeout: 10 * time.Second}}))
			p.out = newRecorder()
			p.acks = acks
			p.sockets = []mcast.Socket{acks}
			err := p.Run(ctx, &numbers{n: 100})
			st := p.Summary()
			if !errors.Is(err, c.want) || st.Ended != (err == nil) || st.Heartbeats < 8 || math.Round(st.Elapsed) != c.seconds {
				t.Errorf("%s: %v, %+v", name, err, st)
			}
		})
	}
}

type deadLink struct{ mcast.Socket }

func (deadLink) Send([][]byte) (int, error) { return 0, errBroken }

func TestASessionWhoseEndCannotBeSentFails(t *testing.T) {
	p := must(newPublisher(Config{Session: "NET"}))
	p.out = deadLink{}
	if err := p.Run(t.Context(), &numbers{n: 3}); !errors.Is(err, errBroken) {
		t.Errorf("got %v", err)
	}
}
