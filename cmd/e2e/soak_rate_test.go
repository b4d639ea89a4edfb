//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// rateRig publishes at chosen rates to a node with one line.
type rateRig struct {
	t    *testing.T
	node *Process
	http string
	src  *Source
	line *mcast.Conn
	port int // the UDP port of the line
	next moldcast.Seq

	hold bool // If set, the node is suspended until the kernel drops datagrams.
}

// rateStep is the result of publishing at one rate.
type rateStep struct {
	rate    float64 // messages per second, as sent
	dropped int     // datagrams that the kernel dropped, plus messages that the node dropped
	opened  int     // gaps that opened
	cpu     float64 // the node's CPU time, in ns per message
}

// lossWanted is roughly how many messages a suspended node loses.
const lossWanted = 200_000

// publish sends rate messages per second, and waits until all are recorded.
func (r *rateRig) publish(rate float64, d time.Duration) (s rateStep) {
	r.t.Helper()
	before, cpu, first := r.channel(), r.node.CPU(), r.next
	began := time.Now()
	drops := r.kernelDrops()
	if r.hold {
		r.node.Signal(syscall.SIGSTOP)
	}
	p := Pacer{Rate: rate}
	var full moldcast.Seq // the sequence at which the kernel began to drop
	for held := r.hold; held || time.Since(began) < d; {
		var batch [][]byte
		for range 8 {
			batch = append(batch, soakPacket(r.next, r.next+20))
			r.next += 20
		}
		r.src.Published(r.next)
		_, _ = r.line.Send(batch)
		if !held {
			p.Wait(r.next - first)
		} else if full == 0 && r.kernelDrops() != drops {
			full = r.next
		} else if held = full == 0 || r.next-full < lossWanted; !held {
			r.node.Signal(syscall.SIGCONT)
		} else if r.next-first > 50_000_000 {
			r.t.Fatal("the kernel drops nothing although the node is suspended")
		}
	}
	s.rate = float64(r.next-first) / time.Since(began).Seconds()
	for end := time.Now().Add(2 * Hang); ; <-time.After(20 * time.Millisecond) {
		_, _ = r.line.Send([][]byte{moldcast.AppendHeader(nil, Session, r.next, 0)}) // The kernel reports drops with the next datagram.
		if x := r.session(); Number(r.t, x, "next_seq") == int(r.next) && Number(r.t, x, "durable_seq") == int(r.next) {
			break
		} else if time.Now().After(end) {
			r.t.Fatalf("%d messages were published, but some were not repaired: %v, %v", r.next-1, x, r.channel()["open"])
		}
	}
	after := r.channel()
	grown := func(k string) int { return Number(r.t, after, k) - Number(r.t, before, k) }
	s.dropped, s.opened = grown("kernel_dropped")+grown("queue_dropped"), grown("gaps_opened")
	s.cpu = (r.node.CPU() - cpu) * 1e9 / float64(r.next-first)
	r.t.Logf("%7.0f messages a second wanted, %7.0f sent: %d dropped, %d gaps, %d recovered, %d requests, %.0f ns of the node's CPU a message",
		rate, s.rate, s.dropped, s.opened, grown("messages_recovered"), grown("naks_sent"), s.cpu)
	return s
}

func (r *rateRig) channel() map[string]any {
	r.t.Helper()
	return Status(r.t, r.http)["channels"].([]any)[0].(map[string]any)
}

func (r *rateRig) session() map[string]any {
	r.t.Helper()
	if s := r.channel()["sessions"].([]any); len(s) == 1 {
		return s[0].(map[string]any)
	}
	return map[string]any{"next_seq": 0.0, "durable_seq": 0.0}
}

// kernelDrops returns the drop counter of the line's socket. It also works while the node
// is suspended.
func (r *rateRig) kernelDrops() string {
	r.t.Helper()
	b, err := os.ReadFile("/proc/net/udp")
	if err != nil {
		r.t.Fatal(err)
	}
	for l := range strings.SplitSeq(string(b), "\n") {
		if f := strings.Fields(l); len(f) > 2 && strings.HasSuffix(f[1], fmt.Sprintf(":%04X", r.port)) {
			return f[len(f)-1]
		}
	}
	r.t.Fatalf("the kernel lists no socket of port %d", r.port)
	return ""
}

// The test raises the rate on one line in steps, to find the highest rate without drops or
// gaps. Then it sends at twice that rate, or as fast as it can. The node requests the
// dropped messages, and the recording is complete. If the sender cannot overload the node,
// the test suspends the node briefly.
func TestSoakRecoversDropsAboveTheHighestRate(t *testing.T) {
	soakOnly(t)
	dir := t.TempDir()
	r := &rateRig{t: t, next: 1, src: NewSourceOf(t, 1<<40, 0, 30, soakPacket)}
	r.node = Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", r.src.Addr(), "--until-end", "--strict", "--gap-timeout", "1h",
		"--http", "127.0.0.1:0", "--log-level", "warn")
	ready := r.node.Event("ready")
	r.http = ready["http"].(string)
	line := DialLines(t, ready)[0].RemoteAddr().(*net.UDPAddr).AddrPort()
	r.port = int(line.Port())
	var err error
	if r.line, err = mcast.Dial(mcast.SendConfig{Addr: line}); err != nil {
		t.Fatal(err)
	}
	defer r.line.Close()

	const least, growth = 10_000, 1.5
	step := min(max(*soakFor/15, 100*time.Millisecond), 2*time.Second)
	r.publish(least, step) // This warm-up creates the session and touches the rings.
	var none float64       // the highest rate without a drop
	for rate, slower := 4.0*least, 0; slower < 2; rate *= growth {
		s := r.publish(rate, step)
		if s.dropped > 0 {
			break
		}
		if none = max(none, s.rate); s.rate > 0.9*rate {
			slower = 0
		} else if slower++; slower == 2 {
			t.Logf("the sender is no faster than %.0f", none)
		}
	}
	// A short step may have passed by chance.
	for ; none >= least; none /= growth {
		if s := r.publish(none, 2*step); s.dropped == 0 {
			if s.opened > 0 {
				t.Errorf("nothing was dropped, and %d gaps opened", s.opened)
			}
			break
		}
	}
	twice := r.publish(2*max(none, least), 2*step)
	stopped := ""
	if twice.dropped == 0 {
		// The sender cannot overload the node, so the node is suspended.
		r.hold = true
		twice = r.publish(2*max(none, least), step)
		stopped = ", the node stopped until the kernel dropped,"
		if twice.dropped == 0 {
			t.Error("the node does not report the kernel's drops")
		}
	}

	end := moldcast.AppendHeader(nil, Session, r.next, moldcast.EndCount)
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			_, _ = r.line.Send([][]byte{end})
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	sum := r.node.Event("stopped")
	r.node.Exit(0)
	if Number(t, sum, "messages") != int(r.next-1) || Number(t, sum, "messages_lost") != 0 || Number(t, sum, "holes") != 0 || Number(t, sum, "gaps_opened") != Number(t, sum, "gaps_recovered") {
		t.Errorf("stopped %v; %d were published", sum, r.next-1)
	}
	exportIs(t, dir, 1, r.next)
	Run(t, dir, 0, "verify")
	t.Logf("nothing dropped up to %.0f messages a second; at %.0f%s %d dropped, and all repaired", none, twice.rate, stopped, twice.dropped)
}
