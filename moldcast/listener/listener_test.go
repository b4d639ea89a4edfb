package listener

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

var (
	day, _  = moldcast.ParseSession("DAY")
	group   = netip.MustParseAddrPort("239.255.0.1:26400")
	groupB  = netip.MustParseAddrPort("239.255.0.2:26400")
	venue   = netip.MustParseAddrPort("10.1.0.1:26401")
	forger  = netip.MustParseAddrPort("10.6.6.6:26401")
	fromOne = arbiter.Config{From: 1}
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func packet(letter byte, first, next moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, day, first, uint16(next-first))
	for q := first; q < next; q++ {
		b = moldcast.AppendMessage(b, binary.BigEndian.AppendUint64([]byte{letter}, uint64(q)))
	}
	return b
}

// A rig is a Listener and a venue on a network in virtual time.
type rig struct {
	*Listener
	network   *mcasttest.Network
	line      mcast.Socket
	low, head atomic.Uint64 // of what the venue answers
	cost      atomic.Int64  // the nanoseconds that the application needs for a message
	delivered moldcast.Set
	lost      moldcast.Set
	result    chan error
}

// listen runs play beside a Listener, which must deliver only the letter a.
// It must pass each number once, as a message or in a loss, and skip none.
func listen(t *testing.T, network mcasttest.Config, cfg receiver.Config, d Config, play func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		network.Latency = 100 * time.Microsecond
		r := &rig{network: mcasttest.NewNetwork(network), result: make(chan error, 1)}
		r.line = r.dial(venue)
		r.head.Store(1)
		server, inbox := must(r.network.Listen(mcast.ListenConfig{Addr: venue})), mcast.NewInbox()
		defer server.Close()
		go r.answer(server)
		inbox.Attach(must(r.network.Listen(mcast.ListenConfig{Addr: group})), 0)
		cfg.Requests = must(r.network.Listen(mcast.ListenConfig{}))
		inbox.Attach(must(r.network.Listen(mcast.ListenConfig{Addr: groupB})), 1)
		d.Advanced.Receiver = cfg
		d.From = uint64(cfg.Arbiter.From)
		var passed moldcast.Set
		pass := func(set *moldcast.Set, first, last uint64) {
			next := moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(last + 1)}
			if passed.Overlaps(next) || !d.Unordered && passed.Len() > 0 && next.First != passed.Bounds().Next {
				t.Errorf("%v follows %v", next, passed.Ranges())
			}
			passed.Add(next)
			set.Add(next)
		}
		d.OnMessage = func(m Message) error {
			if m.Data[0] != 'a' || binary.BigEndian.Uint64(m.Data[1:]) != m.Seq {
				t.Errorf("message %d is %x", m.Seq, m.Data)
			}
			pass(&r.delivered, m.Seq, m.Seq)
			time.Sleep(time.Duration(r.cost.Load()))
			return nil
		}
		if onLoss := d.OnLoss; onLoss != nil {
			d.OnLoss = func(l Loss) error {
				pass(&r.lost, l.First, l.Last)
				return onLoss(l)
			}
		}
		r.Listener = must(newListener(d, inbox))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		go func() {
			r.result <- r.Run(ctx)
		}()
		play(t, r)
	})
}

func (r *rig) dial(host netip.AddrPort) mcast.Socket {
	return must(r.network.Dial(mcast.SendConfig{Addr: group, Bind: netip.AddrPortFrom(host.Addr(), 5000)}))
}

func (r *rig) answer(server mcast.Socket) {
	for d := make([]mcast.Datagram, 1); ; {
		if _, err := server.ReadBatch(d); err != nil {
			return
		}
		q := must(moldcast.ParseRequest(d[0].Data))
		if next := min(q.Range().Next, q.First+40, moldcast.Seq(r.head.Load())); next > q.First && uint64(q.First) >= r.low.Load() {
			_, _ = server.WriteBatch([]mcast.Datagram{{Data: packet('a', q.First, next), Dst: d[0].Src}})
		}
	}
}

func (r *rig) publish(letter byte, first, last moldcast.Seq) {
	for q := first; q <= last; q += 10 {
		r.head.Store(uint64(q + 10))
		must(r.line.Send([][]byte{packet(letter, q, q+10)}))
		time.Sleep(time.Millisecond)
	}
}

// end ends the session, and checks the result of Run and the delivered ranges.
func (r *rig) end(t *testing.T, wantErr, want string) {
	t.Helper()
	for range 5 {
		must(r.line.Send([][]byte{moldcast.AppendHeader(nil, day, moldcast.Seq(r.head.Load()), moldcast.EndCount)}))
	}
	r.wait(t, wantErr, want)
}

func (r *rig) wait(t *testing.T, wantErr, want string) {
	t.Helper()
	if err := <-r.result; !strings.Contains(fmt.Sprint(err), wantErr) || fmt.Sprint(r.delivered.Ranges()) != want {
		t.Errorf("delivered %v with the error %v, want %s and %s", r.delivered.Ranges(), err, want, wantErr)
	}
}

// limitBuffer replaces the size of the buffer and its reserve. Call it before the first packet.
func (r *rig) limitBuffer(t *testing.T, bytes int) {
	r.receiver.Do(t.Context(), func() { r.bufferLimit = bytes })
}

func TestLossyLineIsDeliveredCompletely(t *testing.T) {
	network := mcasttest.Config{Multi: impair.Config{Loss: 0.03, Duplicate: 0.02, Reorder: 0.02}, Uni: impair.Config{Loss: 0.2}}
	for name, d := range map[string]Config{"in order": {}, "on arrival": {Unordered: true}, "small buffer": {BufferBytes: 4 << 10}} {
		t.Run(name, func(t *testing.T) {
			listen(t, network, receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}, d, func(t *testing.T, r *rig) {
				if d.BufferBytes > 0 {
					r.limitBuffer(t, d.BufferBytes)
				}
				r.publish('a', 10_001, 25_000)
				r.end(t, "<nil>", "[1..25000]")
			})
		})
	}
}

func carryOn(Loss) error { return nil }

// An errorList panics if it is compared with another one.
type errorList []string

func (e errorList) Error() string { return strings.Join(e, "; ") }

func TestALossEndsRunUnlessOnLossAcceptsIt(t *testing.T) {
	for _, c := range []struct {
		onLoss         func(Loss) error
		err, delivered string
	}{
		{nil, "the messages 201..300 are lost", "[101..200]"},
		{func(Loss) error { return io.ErrClosedPipe }, "closed pipe", "[101..200]"},
		{func(Loss) error { return errorList{"unacceptable"} }, "unacceptable", "[101..200]"},
		{carryOn, "<nil>", "[101..200 301..400]"},
	} {
		listen(t, mcasttest.Config{}, receiver.Config{}, Config{OnLoss: c.onLoss}, func(t *testing.T, r *rig) {
			r.publish('a', 101, 200)
			r.publish('a', 301, 400)
			r.end(t, c.err, c.delivered)
		})
	}
}

func TestWithoutASourceALossWaitsOnlyForDisorder(t *testing.T) {
	var reported time.Time
	onLoss := func(l Loss) error {
		reported = time.Now()
		return l
	}
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{OnLoss: onLoss}, func(t *testing.T, r *rig) {
		r.publish('a', 1, 100)
		r.publish('a', 111, 1000)
		r.publish('a', 101, 110) // It is 89 ms late.
		skipped := time.Now()
		r.publish('a', 1011, 1100)
		r.wait(t, "1001..1010 are lost", "[1..1000]")
		if waited := reported.Sub(skipped); waited > 300*time.Millisecond {
			t.Errorf("the loss is reported after %v of virtual time", waited)
		}
	})
}

// mayBeTwoTakes reports whether the slow line delivers a packet that the fast one lacks, and dies or is cut before
// their first common one. A restart of the sender during that cut would give the same packets.
func mayBeTwoTakes(fast, slow []bool) bool {
	last := slices.Index(slow, true)
	for n := last; n >= 0 && n < len(slow) && n-last <= continuity.NearPackets+1; n++ {
		if slow[n] && fast[n] {
			return false
		}
		if slow[n] {
			last = n
		}
	}
	return last >= 0 && !fast[0]
}

// Both lines lose packets, also the first and the last. Line B lags, and may die. The
// server, if any, lacks the beginning. Only what nobody could supply may be lost.
func TestEachMessageIsDeliveredOrReportedAsLost(t *testing.T) {
	const packets = 300
	for seed := range uint64(envtest.Size(1000, 20)) {
		random := envtest.Rand(seed, 0)
		sources := receiver.Config{Arbiter: fromOne}
		var available moldcast.Set
		if random.IntN(3) == 0 {
			sources.Servers = []receiver.Server{{Addr: mcast.At(venue)}}
			available.Add(moldcast.Range{First: 501, Next: 10*packets + 1})
		}
		cfg := Config{GroupB: groupB.String(), OnLoss: carryOn, Unordered: random.IntN(3) == 0}
		listen(t, mcasttest.Config{}, sources, cfg, func(t *testing.T, r *rig) {
			r.low.Store(501)
			r.head.Store(10*packets + 1)
			lineB := must(r.network.Dial(mcast.SendConfig{Addr: groupB, Bind: netip.AddrPortFrom(venue.Addr(), 5001)}))
			lag := []time.Duration{0, 3 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second}[random.IntN(4)]
			heartbeats := random.IntN(5)
			var delivers [2][packets]bool
			lastOfB := random.IntN(2 * packets)
			for i, line := range []mcast.Socket{r.line, lineB} {
				at := time.Duration(i) * lag
				send := func(b []byte, pause time.Duration) {
					time.AfterFunc(at, func() { must(line.Send([][]byte{b})) })
					at += pause
				}
				for range heartbeats {
					send(moldcast.AppendHeader(nil, day, 1, 0), time.Second)
				}
				for n := 0; n < packets && (i == 0 || n < lastOfB); n++ {
					at += 10 * time.Millisecond
					if q := moldcast.Seq(1 + 10*n); random.IntN(5) > 0 {
						send(packet('a', q, q+10), 0)
						delivers[i][n] = true
						available.Add(moldcast.Range{First: q, Next: q + 10})
					}
				}
				if i == 0 || lastOfB >= packets {
					at += time.Millisecond
					send(moldcast.AppendHeader(nil, day, 10*packets+1, moldcast.EndCount), 0)
				}
			}
			err := <-r.result
			lacksProof := err == ErrUnverified && lag > continuity.ReorderWindow && mayBeTwoTakes(delivers[0][:], delivers[1][:])
			if err != nil && !lacksProof || !slices.Equal(r.delivered.Ranges(), available.Ranges()) {
				t.Errorf("delivered %v with the error %v, want %v", r.delivered.Ranges(), err, available.Ranges())
			}
			if s := r.Summary(); s.Lost != r.lost.Count() || s.Lost+s.Delivered != 10*packets || t.Failed() {
				t.Fatalf("seed %d, lag %v: lost %v; %+v", seed, lag, r.lost.Ranges(), s)
			}
		})
	}
}

func TestTheHeartbeatsOfAStaleSenderCostNoMessage(t *testing.T) {
	for _, sources := range []receiver.Config{{}, {Arbiter: fromOne}, {Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}} {
		listen(t, mcasttest.Config{}, sources, Config{}, func(t *testing.T, r *rig) {
			stale := r.dial(forger)
			for range 60 {
				must(stale.Send([][]byte{moldcast.AppendHeader(nil, day, 501, 0)}))
				time.Sleep(time.Second)
			}
			r.publish('a', 1, 1000)
			r.end(t, "<nil>", "[1..1000]")
		})
	}
}

func TestASlowLineMayLoseTheFirstPacketOfTheOther(t *testing.T) {
	listen(t, mcasttest.Config{}, receiver.Config{Arbiter: fromOne}, Config{GroupB: groupB.String()}, func(t *testing.T, r *rig) {
		r.publish('a', 11, 1000)
		time.Sleep(time.Second)
		r.line = must(r.network.Dial(mcast.SendConfig{Addr: groupB, Bind: netip.AddrPortFrom(venue.Addr(), 5001)}))
		r.publish('a', 1, 10)
		r.publish('a', 21, 1000)
		r.end(t, "<nil>", "[1..1000]")
	})
}

func TestTheFirstMessageSelectsTheSession(t *testing.T) {
	for _, sources := range []receiver.Config{{}, {Arbiter: fromOne}} {
		for _, early := range []int{0, 5} { // heartbeats of today
			listen(t, mcasttest.Config{}, sources, Config{}, func(t *testing.T, r *rig) {
				for left := 20; left > 0; left-- {
					must(r.line.Send([][]byte{moldcast.AppendHeader(nil, yesterday, 501, 0)}))
					if left <= early {
						must(r.line.Send([][]byte{moldcast.AppendHeader(nil, day, 1, 0)}))
					}
					time.Sleep(time.Second)
				}
				r.publish('a', 1, 500)
				must(r.line.Send([][]byte{moldcast.AppendMessage(moldcast.AppendHeader(nil, yesterday, 501, 1), []byte("x"))}))
				r.publish('a', 501, 1000)
				r.end(t, "<nil>", "[1..1000]")
				if s := r.Summary(); s.WrongSession != 1 {
					t.Errorf("want one packet of a wrong session: %+v", s)
				}
			})
		}
	}
}

// The buffer holds a quarter of a second of the feed.
func TestADeadSourceCostsOnlyTheGaps(t *testing.T) {
	for _, sources := range []receiver.Config{
		{Servers: []receiver.Server{{Addr: mcast.At(venue)}}},
		{Peers: receivertest.Peers(&receivertest.Peer{Down: true})},
	} {
		listen(t, mcasttest.Config{}, sources, Config{OnLoss: carryOn}, func(t *testing.T, r *rig) {
			r.limitBuffer(t, 50_000)
			r.low.Store(1 << 40)
			r.publish('a', 1, 100)
			r.publish('a', 111, 20_000)
			r.publish('a', 20_011, 40_000)
			r.Close()
			r.wait(t, net.ErrClosed.Error(), "[1..100 111..20000 20011..40000]")
		})
	}
}

// The application needs over 2 s for the messages that have waited behind the gap. The server forgets a second gap sooner.
func TestGapsAreRepairedWhileTheApplicationCatchesUp(t *testing.T) {
	sources := receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	listen(t, mcasttest.Config{}, sources, Config{}, func(t *testing.T, r *rig) {
		r.low.Store(1 << 40)
		r.publish('a', 1, 100)
		r.publish('a', 111, 30_000)
		r.cost.Store(int64(80 * time.Microsecond))
		r.low.Store(1)
		r.publish('a', 30_001, 40_000) // The next retry closes the first gap.
		r.publish('a', 40_011, 45_000)
		r.low.Store(45_000) // The server's ring has moved on.
		r.end(t, "<nil>", "[1..45000]")
	})
}

func TestAPauseDoesNotLoseWhatHasArrivedMeanwhile(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 4 * time.Second} {
		listen(t, mcasttest.Config{}, receiver.Config{}, Config{}, func(t *testing.T, r *rig) {
			r.publish('a', 1, 100)
			r.publish('a', 111, 200)
			r.receiver.Post(func() { time.Sleep(pause) })
			synctest.Wait()
			r.publish('a', 101, 110)
			r.publish('a', 201, 1000)
			r.end(t, "<nil>", "[1..1000]")
		})
	}
}

func TestWithoutASourceAFullBufferLosesOnlyTheGap(t *testing.T) {
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{OnLoss: carryOn}, func(t *testing.T, r *rig) {
		r.limitBuffer(t, 2000)
		r.publish('a', 1, 100)
		r.publish('a', 111, 9000)
		r.end(t, "<nil>", "[1..100 111..9000]")
	})
}

func TestAStopBeforeTheEndIsAnError(t *testing.T) {
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{}, func(t *testing.T, r *rig) {
		r.publish('a', 1, 100)
		r.wait(t, context.DeadlineExceeded.Error(), "[1..100]")
	})
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{}, func(t *testing.T, r *rig) {
		r.publish('a', 1, 100)
		r.Close()
		r.wait(t, net.ErrClosed.Error(), "[1..100]")
	})
}

func (r *rig) wantDoubts(t *testing.T, want bool) {
	t.Helper()
	if n := r.Summary().Doubts; n < 0 || (n > 0) != want {
		t.Errorf("%d doubts are open", n)
	}
}

// The line is cut for so long that the sender may have restarted.
func TestADoubtStaysUnlessTheServerHasBothSides(t *testing.T) {
	cfg := receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	for _, low := range []uint64{1, 201} {
		for _, cut := range []time.Duration{300 * time.Millisecond, time.Minute} {
			listen(t, mcasttest.Config{}, cfg, Config{}, func(t *testing.T, r *rig) {
				r.publish('a', 1, 200)
				time.Sleep(cut)
				r.low.Store(low)
				r.publish('a', 501, 900)
				r.end(t, map[uint64]string{1: "<nil>", 201: ErrUnverified.Error()}[low], "[1..900]")
				r.wantDoubts(t, low > 1)
			})
		}
	}
}

func TestCountWaitsForAProof(t *testing.T) {
	cfg := receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	listen(t, mcasttest.Config{}, cfg, Config{Count: 600}, func(t *testing.T, r *rig) {
		r.publish('a', 1, 200)
		time.Sleep(300 * time.Millisecond)
		r.low.Store(201)
		r.publish('a', 501, 900)
		time.Sleep(4 * time.Second)
		r.low.Store(1)
		r.wait(t, "<nil>", "[1..600]")
		r.wantDoubts(t, false)
	})
}

func TestRestartOfTheSenderEndsTheDelivery(t *testing.T) {
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{}, func(t *testing.T, r *rig) {
		r.publish('a', 1, 1000)
		r.publish('b', 1, 3000)
		r.end(t, "restarted session DAY", "[1..1000]")
	})
}

func TestARestartDoesNotDiscardTheMessagesBehindAGap(t *testing.T) {
	sources := receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	for _, c := range []struct {
		onLoss         func(Loss) error
		err, delivered string
	}{
		{carryOn, "restarted session DAY; the delivery has ended before message 2001", "[1..1000 1011..2000]"},
		{nil, "restarted session DAY; the messages 1001..1010 are lost", "[1..1000]"},
	} {
		listen(t, mcasttest.Config{}, sources, Config{OnLoss: c.onLoss}, func(t *testing.T, r *rig) {
			r.low.Store(1 << 40)
			r.publish('a', 1, 1000)
			r.publish('a', 1011, 2000)
			r.publish('b', 1, 3000)
			r.end(t, c.err, c.delivered)
		})
	}
}

// Line B begins 5 s late, with messages that the listener no longer remembers in full. Line A then dies.
func TestALineThatLagsFarIsNoRestart(t *testing.T) {
	plan := feedPlan{
		packets: 8000, perPacket: 30, size: 12, every: time.Millisecond, lagOfB: 5 * time.Second, lifeOfA: 7000,
		server: healthyServer, latency: time.Millisecond, recent: 1 << 12,
	}
	playPlan(t, plan, envtest.Rand(0, 1))
}

func TestForeignPacketsDoNotRedirectRequests(t *testing.T) {
	cfg := receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(netip.AddrPortFrom(netip.Addr{}, venue.Port()))}}}
	listen(t, mcasttest.Config{Multi: impair.Config{Loss: 0.03}}, cfg, Config{}, func(t *testing.T, r *rig) {
		foreign := r.dial(forger)
		for q := moldcast.Seq(1); q < 50_000; q += 5000 {
			must(foreign.Send([][]byte{{0}}))
			r.publish('a', q, q+4999)
			must(foreign.Send([][]byte{packet('x', 1, 5), packet('x', 5, 9), packet('x', q+5000, q+5010)}))
		}
		r.end(t, ErrUnverified.Error(), "[1..50000]") // The foreign messages are strays, which a listener cannot keep.
	})
}

// endedPeer serves a session with the messages 1..last.
func endedPeer(last moldcast.Seq) receiver.Peers {
	serve := func(conn net.Conn) {
		login, _, err := soup.ReadFrame(conn, false)
		if err != nil {
			return
		}
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		q := min(login.Seq, last+1)
		_, err = conn.Write(soup.AppendAccepted(nil, day, q))
		for ; q <= last && err == nil; q += 1000 {
			data, _ := soup.AppendData(nil, must(moldcast.Parse(packet('a', q, min(q+1000, last+1)))).Msgs)
			_, err = conn.Write(data)
		}
		_, _ = conn.Write(soup.AppendEnd(nil))
	}
	return receiver.Peers{Addrs: []string{"peer"}, Dial: func(context.Context, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serve(server)
		return client, nil
	}}
}

func TestSessionIsFetchedFromAPeerWhileTheLineIsSilent(t *testing.T) {
	cfg := receiver.Config{Arbiter: arbiter.Config{From: 1, Sessions: []moldcast.Session{day}}, Peers: endedPeer(200_000)}
	for _, live := range []moldcast.Seq{0, 100} {
		listen(t, mcasttest.Config{}, cfg, Config{}, func(t *testing.T, r *rig) {
			r.publish('a', 1, live)
			r.wait(t, "<nil>", "[1..200000]")
			r.wantDoubts(t, false)
		})
	}
}

func TestStartBeyondTheEndNamesTheEnd(t *testing.T) {
	cfg := receiver.Config{Arbiter: arbiter.Config{From: 900, Sessions: []moldcast.Session{day}}, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	for _, first := range []moldcast.Seq{1, 601} {
		listen(t, mcasttest.Config{}, cfg, Config{}, func(t *testing.T, r *rig) {
			r.head.Store(601)
			r.publish('a', first, 600)
			r.end(t, "ended with message 600", "[]")
		})
	}
	cfg.Peers = endedPeer(600)
	listen(t, mcasttest.Config{}, cfg, Config{}, func(t *testing.T, r *rig) { r.wait(t, "ended with message 600", "[]") })
}

func TestDeliveryDoesNotAllocate(t *testing.T) {
	inbox := mcast.NewInbox()
	defer inbox.Close()
	l := must(newListener(Config{OnMessage: func(Message) error { return nil }, Advanced: Advanced{Receiver: receiver.Config{Arbiter: arbiter.Config{Heartbeat: time.Hour}}}}, inbox))
	data, p, q := packet('a', 1, 41), merge.Packet{Sender: venue}, uint64(1)
	twoLines := func() {
		binary.BigEndian.PutUint64(data[moldcast.SessionSize:], q)
		now := l.clock.Now()
		l.receiver.Arbiter.Poll(now)
		for p.Line = range 2 {
			_ = l.sources.Framing.Parse(data, &p.Packet)
			l.receiver.Arbiter.Offer(now, &p)
		}
		_ = l.step(now)
		q += 40
	}
	if n := testing.AllocsPerRun(50_000, twoLines); n > 0 || l.Summary().Delivered != q-1 || l.Summary().Duplicates != q-1 {
		t.Errorf("%v allocations a packet; %+v", n, l.Summary())
	}
}

// The server is checked again while the line is silent. That must not disturb a
// long repair, and must still be possible after more than the listener remembers.
func TestLongRepairContinuesAfterTheSenderHasStopped(t *testing.T) {
	envtest.NotWithRace(t)
	cfg := receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	cfg.Arbiter.Gap.Pace = gap.NewPace(1000, nil)
	listen(t, mcasttest.Config{}, cfg, Config{Unordered: true, GapTimeout: time.Minute, OnLoss: carryOn}, func(t *testing.T, r *rig) {
		r.low.Store(101)
		r.publish('a', 600_001, 600_100)
		time.Sleep(13 * time.Second)
		r.low.Store(1 << 40) // The server is down for a while.
		time.Sleep(2 * time.Second)
		r.low.Store(101)
		time.Sleep(5 * time.Second)
		r.receiver.Do(t.Context(), func() {
			if n := r.delivered.Count(); n != 600_000 {
				t.Errorf("%d messages are delivered while the line is silent", n)
			}
		})
		r.end(t, "<nil>", "[101..600100]")
	})
}

func TestFlushFollowsTheLastMessageAndMayFail(t *testing.T) {
	var playing atomic.Pointer[rig]
	flush := func() error {
		if r := playing.Load(); r != nil && r.delivered.Count() == 15 {
			return io.ErrShortWrite
		}
		return nil
	}
	listen(t, mcasttest.Config{}, receiver.Config{}, Config{Count: 15, Flush: flush}, func(t *testing.T, r *rig) {
		playing.Store(r)
		r.publish('a', 1, 100)
		r.wait(t, "short write", "[1..15]")
	})
}
