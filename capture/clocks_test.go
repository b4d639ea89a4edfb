package capture

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// A switchClock returns the time of a frame that the host receives at a time, or 0 for none.
type switchClock func(host moldcast.Stamp) moldcast.Stamp

// bubbleStart is the time at which each synctest bubble begins.
var bubbleStart = moldcast.StampOf(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))

func offBy(d time.Duration) switchClock {
	return func(host moldcast.Stamp) moldcast.Stamp { return host + moldcast.Stamp(d) }
}

func withoutTimes(moldcast.Stamp) moldcast.Stamp { return 0 }

// switchClocks are the faults of a clock. Their times begin at bubbleStart.
var switchClocks = []switchClock{
	offBy(-1234), offBy(37 * time.Second), offBy(-37 * time.Second), offBy(3 * time.Second), offBy(-4 * time.Minute), offBy(13 * time.Hour),
	withoutTimes,
	func(host moldcast.Stamp) moldcast.Stamp { return host - bubbleStart + 1 },                           // counts from 1970
	func(moldcast.Stamp) moldcast.Stamp { return bubbleStart },                                           // stands still
	func(host moldcast.Stamp) moldcast.Stamp { return host + (host-bubbleStart)/5e9%3*100e9 - 100e9 },    // steps every 5 s
	func(host moldcast.Stamp) moldcast.Stamp { return (host + 37e9) * min((host-bubbleStart)/7e6%4, 1) }, // lacks some times
}

// These are indexes of switchClocks.
const (
	firstUnsteady = 8 // the first one whose difference from the host changes
	standsStill   = 8
)

// A stampedSocket gives each datagram the time of a switch.
type stampedSocket struct {
	*mcasttest.Endpoint
	clock *switchClock
}

func (s stampedSocket) ReadBatch(ds []mcast.Datagram) (int, error) {
	n, err := s.Endpoint.ReadBatch(ds)
	for i := range ds[:n] {
		ds[i].Exact = (*s.clock)(ds[i].Stamp)
	}
	return n, err
}

// A stampedNode is a capture that can be restarted, with a switch on each line. It runs in virtual time.
type stampedNode struct {
	late
	network *mcasttest.Network
	cfg     Config
	clocks  []switchClock
}

func newStampedNode(t *testing.T, timestamps moldcast.Timestamps, clocks ...switchClock) *stampedNode {
	n := &stampedNode{network: mcasttest.NewNetwork(mcasttest.Config{}), clocks: clocks}
	n.t = t
	n.archive = newArchive(t)
	n.head = 1
	n.cfg = Config{Channel: "test", Receiver: receiver.Config{
		Timestamps: timestamps, Arbiter: arbiter.Config{Gap: gap.Config{Seed: 1}}, Log: slog.New(slog.NewTextHandler(&n.log, nil)),
	}}
	for i := range clocks {
		n.cfg.Lines = append(n.cfg.Lines, Line{Addr: group(i)})
		n.lines = append(n.lines, must(n.network.Dial(mcast.SendConfig{Addr: group(i)})))
	}
	return n
}

func (n *stampedNode) start() {
	inbox := mcast.NewInbox()
	for i, line := range n.cfg.Lines {
		inbox.Attach(stampedSocket{must(n.network.Listen(mcast.ListenConfig{Addr: line.Addr})), &n.clocks[i]}, i)
	}
	n.cfg.Receiver.Requests = must(n.network.Listen(mcast.ListenConfig{}))
	n.c = must(New(n.cfg, inbox))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	n.stop = func() { cancel(); <-done }
	n.t.Cleanup(n.stop)
	go func() {
		defer close(done)
		if err := runAlone(ctx, n.c, n.archive.Archive); err != nil {
			n.t.Error(err)
		}
	}()
}

// serve starts a request server that has all messages.
func (n *stampedNode) serve() io.Closer {
	addr := netip.MustParseAddrPort("10.9.0.1:26401")
	n.cfg.Receiver.Servers = []receiver.Server{{Addr: mcast.At(addr)}}
	e := must(n.network.Listen(mcast.ListenConfig{Addr: addr}))
	go func() {
		ds := make([]mcast.Datagram, 1)
		for _, err := e.ReadBatch(ds); err == nil; _, err = e.ReadBatch(ds) {
			r := must(moldcast.ParseRequest(ds[0].Data))
			_, _ = e.WriteBatch([]mcast.Datagram{{Data: packet(r.First, min(r.Range().Next, r.First+mostAnswer)), Dst: ds[0].Src}})
		}
	}()
	return e
}

// sendOnAll sends 10 messages a second on each line.
func (n *stampedNode) sendOnAll(d time.Duration) {
	for range d / (100 * time.Millisecond) {
		time.Sleep(100 * time.Millisecond)
		for line := range n.lines {
			n.offerOn(line, packet(n.head, n.head+1))
		}
		n.head++
	}
}

func piecesOf(v *store.View) (pieces []moldcast.Piece) {
	for c := v.Cursor(0); ; {
		p, err := c.NextHeld()
		if err != nil {
			return pieces
		}
		pieces = append(pieces, p)
	}
}

// A delivery is one message on one line.
type delivery struct {
	line int
	seq  moldcast.Seq
}

// playDay plays a random day with losses, late packets, pauses and restarts of the capture.
// It returns when each message was first delivered on each line.
func (n *stampedNode) playDay(seed uint64) map[delivery]moldcast.Stamp {
	const tick = 7 * time.Millisecond
	rng := rand.New(rand.NewPCG(seed, 0))
	if rng.IntN(2) == 0 {
		defer n.serve().Close()
	}
	delivered := map[delivery]moldcast.Stamp{}
	deliver := func(line int, q moldcast.Seq) {
		if delivered[delivery{line, q}] == 0 {
			delivered[delivery{line, q}] = moldcast.StampOf(time.Now())
		}
		n.offerOn(line, packet(q, q+1))
	}
	n.start()
	for range 120 {
		time.Sleep(5 * tick)
		switch rng.IntN(30) {
		case 0:
			n.stop()
			time.Sleep(time.Duration(rng.IntN(3)) * 90 * tick)
			n.start()
			n.head += moldcast.Seq(rng.IntN(3))
		case 1:
			n.head += moldcast.Seq(rng.IntN(8))
		case 2:
			time.Sleep(time.Duration(rng.IntN(3)) * 120 * tick)
		case 3:
			deliver(rng.IntN(len(n.lines)), max(n.head, 9)-8)
		case 4:
			n.offerOn(rng.IntN(len(n.lines)), control(n.head, 0))
		}
		for _, line := range rng.Perm(len(n.lines)) {
			if time.Sleep(tick); rng.IntN(10) > 0 {
				deliver(line, n.head)
			}
		}
		n.head++
	}
	n.offerOn(0, control(n.head, moldcast.EndCount))
	time.Sleep(3 * time.Second)
	n.stop()
	return delivered
}

// outcome describes the takes without any time.
func (n *stampedNode) outcome() string {
	var b strings.Builder
	for _, v := range n.archive.Resident().Views() {
		info := v.Info()
		fmt.Fprintln(&b, v.Ref(), info.Verdict, v.Coverage())
		for _, d := range info.Doubts {
			fmt.Fprintln(&b, d.Reason, d.Range, d.State)
		}
	}
	return b.String()
}

// withoutNeedlessDoubts removes those doubts about late packets from got that want lacks. They depend on the
// host's times of a hole, which a restart loses if the stored times have stepped. A missing doubt remains a difference.
func withoutNeedlessDoubts(got, want string) string {
	kept := regexp.MustCompile(`(?m)^late .*\n`).ReplaceAllStringFunc(got, func(doubt string) string {
		if strings.Contains(want, doubt) {
			return doubt
		}
		return ""
	})
	if kept != got && !strings.Contains(want, " unverified ") {
		kept = strings.ReplaceAll(kept, " unverified ", " complete ")
	}
	return kept
}

var hpt = moldcast.Timestamps{Source: moldcast.FromHPT}

// The oracle is a capture of the same day with the host's times.
func TestNoClockOfALineChangesATakeOrAVerdict(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	days := len(switchClocks) * 2
	if envtest.Exploring() {
		days *= 20
	}
	for day := range days {
		seed := envtest.Seed() + uint64(day)
		kinds := []int{day / 2 % len(switchClocks)}
		if day%2 == 1 {
			kinds = append(kinds, rand.New(rand.NewPCG(seed, 1)).IntN(len(switchClocks)))
		}
		var clocks []switchClock
		for _, kind := range kinds {
			clocks = append(clocks, switchClocks[kind])
		}
		var want string
		synctest.Test(t, func(t *testing.T) {
			n := newStampedNode(t, moldcast.Timestamps{}, clocks...)
			n.playDay(seed)
			want = n.outcome()
		})
		synctest.Test(t, func(t *testing.T) {
			n := newStampedNode(t, hpt, clocks...)
			delivered := n.playDay(seed)
			got := n.outcome()
			if mayStep := len(clocks) > 1 || kinds[0] >= firstUnsteady; mayStep {
				got = withoutNeedlessDoubts(got, want)
			}
			// After a restart, the stored times of such a clock make each hole look new. The missing doubt matters only
			// if the sender has also restarted unseen in those seconds. Two rare faults at once are out of scope.
			if slices.Contains(kinds, standsStill) {
				want = withoutNeedlessDoubts(want, got)
			}
			if got != want {
				t.Fatalf("day %d has the takes\n%swith the host's times:\n%s", day, got, want)
			}
			for _, p := range piecesOf(n.archive.take(1)) {
				host := delivered[delivery{int(p.Line), p.First}]
				if p.Flags&moldcast.Repaired != 0 {
					continue
				}
				arrival := clocks[p.Line](host)
				if !arrival.IsSet() {
					arrival = host
				}
				if p.Arrival != arrival || time.Duration(p.Time-host).Abs() > moldcast.MaxSkew {
					t.Fatalf("day %d: message %d has the time %d and the arrival %d; the host's is %d, the switch's %d", day, p.First, p.Time, p.Arrival, host, arrival)
				}
			}
		})
	}
}

func TestAllTimesComeFromTheClockThatIsNearestToTheHost(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name   string
		a, b   switchClock
		skew   time.Duration
		health string
	}{
		{"both are right", offBy(-900), offBy(-900), -900, "ok"},
		{"the host is wrong", offBy(4 * time.Minute), offBy(4 * time.Minute), 4 * time.Minute, "ok"},
		{"A counts TAI", offBy(37 * time.Second), offBy(-900), -900, "degraded timestampsA"},
		{"B is 2 s behind", offBy(-900), offBy(-2 * time.Second), -900, "degraded timestampsB"},
		{"the host lies between", offBy(37 * time.Second), offBy(-37 * time.Second), 37 * time.Second, "degraded timestampsB"},
		{"A has no times", withoutTimes, offBy(37 * time.Second), 37 * time.Second, "degraded timestampsA"},
		{"both are hours off", offBy(time.Hour), offBy(time.Hour), 0, "degraded timestampsA timestampsB"},
	} {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newStampedNode(t, hpt, x.a, x.b)
				n.cfg.RecordLines = true
				defer n.serve().Close()
				n.start()
				n.sendOnAll(100 * time.Millisecond) // The very first packet knows no other line.
				timeOf := func(q moldcast.Seq) moldcast.Stamp {
					return bubbleStart + moldcast.Stamp(q)*100e6 + moldcast.Stamp(x.skew)
				}
				for ; n.head < 40; n.head++ { // The lines take turns, and both lose every third message.
					if time.Sleep(100 * time.Millisecond); n.head%3 < 2 {
						n.offerOn(int(n.head%3), packet(n.head, n.head+1))
					}
				}
				n.offerOn(0, control(n.head, 0))
				n.want(x.health)
				n.stop()

				main := must(n.archive.LoadOne(store.Ref{Channel: "test", Session: sess, Take: 1}, store.FilesOnly))
				pieces := piecesOf(main)
				for _, p := range pieces[1:] {
					if p.Time != timeOf(p.First) {
						t.Errorf("message %d from line %d is off by %v", p.First, p.Line, time.Duration(p.Time-timeOf(p.First)))
					}
				}
				if m := must(main.Controls(n.head).Next()); len(pieces) != 39 || m.Stamp != timeOf(39) {
					t.Errorf("%d packets are stored, and the heartbeat is off by %v", len(pieces), time.Duration(m.Stamp-timeOf(39)))
				}
				copied := piecesOf(must(n.archive.LoadOne(must(n.archive.Refs("test.B"))[0], store.FilesOnly)))[1]
				if copied.Time != pieces[3].Time || copied.Arrival != pieces[3].Arrival {
					t.Errorf("the copy of line B has %+v, but the recording %+v", copied, pieces[3])
				}
				for _, l := range must(report.Show(n.archive.Archive, main.Ref())).LineQuality.Lines {
					if l.Total.Lag != nil && l.Total.Lag.Max != 0 {
						t.Errorf("line %s has the lag %+v", l.Line, l.Total.Lag)
					}
				}
			})
		})
	}
}

func TestMissingTimesDegradeUntilTheyAreBackAndAreStated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newStampedNode(t, hpt, offBy(37*time.Second))
		n.start()
		n.sendOnAll(2 * time.Second)
		n.want("ok")
		n.clocks[0] = withoutTimes
		n.sendOnAll(300 * time.Millisecond)
		n.clocks[0] = offBy(37 * time.Second)
		n.sendOnAll(2 * time.Second)
		if st := n.want("degraded timestampsA"); st.Lines[0].Inexact != 3 {
			t.Errorf("%d packets are counted, want 3", st.Lines[0].Inexact)
		}
		n.logged("packets on line A have no hpt timestamp", 1)
		n.sendOnAll(20 * time.Second)
		n.want("ok")
		n.logged("set timestamp_offset\" channel=test line=A ahead=37s use=-37s", 1)

		n.clocks[0] = offBy(2 * time.Hour)
		n.sendOnAll(100 * time.Millisecond)
		if text := n.want("degraded timestampsA").Reasons[0].Text; !strings.Contains(text, "differ from the host's by 2h0m0s") {
			t.Errorf("the reason is %q", text)
		}
		n.stop()

		n.clocks[0] = offBy(37 * time.Second)
		n.cfg.Receiver.Timestamps.Offset = -37 * time.Second
		n.start()
		n.sendOnAll(2 * time.Second)
		n.want("ok")
		n.stop()
		const want = "a switch (hpt), except for 4 packets; also from a switch (hpt) with the offset -37s"
		if d := must(report.Show(n.archive.Archive, n.archive.take(1).Ref())); d.Timestamps.String() != want || len(d.Doubts) > 0 {
			t.Errorf("the times are from %v, and the doubts are %v", d.Timestamps, d.Doubts)
		}
	})
}
