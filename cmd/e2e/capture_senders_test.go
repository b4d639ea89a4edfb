package e2e

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func renamed(packet []byte, session string) []byte {
	copy(packet, fmt.Sprintf("%-10s", session))
	return packet
}

func TestVenueMovesToAnotherAddress(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir, "--set", "heartbeat_interval=100ms")
	SendAll(c.line, func(first, next moldcast.Seq) []byte { return renamed(OtherPacket(first, next), "OLD") }, 1, 100)
	c.waitFor(100)
	c.stop()

	c = startServingCapture(t, dir, "--set", "heartbeat_interval=100ms", "--until-end")
	overnight := DialFrom(t, 2, c.line.RemoteAddr().String())
	SendAll(overnight, Packet, 1, 1000)
	c.waitFor(1000)
	atNoon := DialFrom(t, 3, c.line.RemoteAddr().String())
	SendAll(atNoon, Packet, 1001, 2000)
	c.waitFor(2000)
	CheckAnswers(t, c.server, 50, 2001)
	c.Ended(2001, atNoon)

	Run(t, dir, 0, "verify", "latest", "--strict")
	if shown := Run(t, dir, 0, "show", "latest"); !strings.Contains(shown, "127.0.0.2 127.0.0.3") {
		t.Errorf("show does not list both senders:\n%s", shown)
	}
	if !bytes.Equal(Exported(t, dir, "latest"), BinaryFile(1, 2001)) {
		t.Error("the latest recording is not the venue's")
	}
	if log := c.Stderr.String(); strings.Count(log, "source=127.0.0.2") != 1 {
		t.Errorf("the log lacks the one line to paste:\n%s", log)
	}
}

// An attack repeats its steps until the test ends them.
type attack struct {
	servingCapture
	ctx     context.Context
	running sync.WaitGroup
}

func (a *attack) repeat(every time.Duration, step func(i int)) {
	a.running.Go(func() {
		tick := time.Tick(every)
		for i := 0; a.ctx.Err() == nil; i++ {
			step(i)
			<-tick
		}
	})
}

// forge sends packets from another address.
func (a *attack) forge(host byte, every time.Duration, packet func(i int) []byte) {
	c := DialFrom(a.T, host, a.line.RemoteAddr().String())
	a.repeat(every, func(i int) { _, _ = c.Write(packet(i)) })
}

func (a *attack) withPackets() {
	nth := func(n int) []byte { return OtherPacket(moldcast.Seq(n+1), moldcast.Seq(n+2)) }
	a.forge(9, 8*time.Millisecond, func(i int) []byte { return renamed(nth(i/256), fmt.Sprint("ALIVE", i%256)) })
	a.forge(10, time.Millisecond, func(i int) []byte { return renamed(nth(i%17), fmt.Sprint("MANY", i/17)) })
	a.forge(11, time.Second, func(int) []byte { return renamed(Control(1, 0), "TEST") })
	a.forge(12, time.Second, func(i int) []byte { return renamed(nth(i), time.Now().Format(time.DateOnly)) })
	a.forge(13, time.Millisecond, nth)
	a.forge(14, time.Millisecond, func(i int) []byte { return nth(150 * i) })
	a.forge(15, 10*time.Millisecond, func(i int) []byte { return Control(moldcast.Seq(1500*i+1), moldcast.EndCount) })
}

// withHTTP adds clients that never read, and some that never finish their request.
func (a *attack) withHTTP() {
	requests := []string{
		strings.Repeat("GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", 500),
		strings.Repeat("GET /status HTTP/1.1\r\nHost: localhost\r\n\r\n", 500),
		"GET /status HTTP/1.1\r\nHost: rebound.example\r\n\r\n",
		"GET /sta",
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	a.repeat(25*time.Millisecond, func(i int) {
		if i >= 320 {
			return
		}
		if c, err := dialer.DialContext(a.ctx, "tcp", a.http); err == nil {
			context.AfterFunc(a.ctx, func() { c.Close() })
			_, _ = c.Write([]byte(requests[i%len(requests)]))
		}
	})
}

// The line has source=.
func TestCaptureIsCompleteUnderAllAttacksAtOnce(t *testing.T) {
	envtest.LongOnly(t)
	const messages, rate = 1_000_000, 100_000
	dir := t.TempDir()
	p := Start(t, dir, "capture", "--line", "127.0.0.1:0,source=127.0.0.1", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0",
		"--gap-timeout", "1h", "--until-end", "--segment-size", "16MiB", "--set", "heartbeat_interval=3s")
	c := servingCaptureOf(p)
	SendAll(c.line, Packet, 1, 1000)
	c.waitFor(1000)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a := &attack{servingCapture: c, ctx: ctx}
	a.withPackets()
	a.withHTTP()
	pacer, memory := Pacer{Rate: rate}, 0.0
	for q := moldcast.Seq(1001); q <= messages; q += 1000 {
		pacer.Wait(q)
		SendAll(c.line, Packet, q, q+999)
		memory = max(memory, ResidentMemory(t, c.Process))
	}
	c.waitFor(messages)
	c.answersWith(Packet)
	if code, health := MustGet(t, c.http, "/healthz"); code != http.StatusOK {
		t.Errorf("/healthz asks for a restart: %v", health)
	}
	cancel()
	a.running.Wait()
	c.Ended(messages+1, c.line)

	Run(t, dir, 0, "verify", "--strict")
	if !bytes.Equal(Exported(t, dir, "latest"), BinaryFile(1, messages+1)) {
		t.Error("the latest recording is not the venue's")
	}
	lines := strings.Count(c.Stderr.String(), "\n")
	recordings := len(Glob(t, dir, "archive/recordings/default/*@*"))
	t.Logf("%.0f MB, %d lines in the log, %d recordings", memory, lines, recordings)
	if memory > 400 || lines >= 50 || recordings != 1 {
		t.Errorf("the attacks cost too much; the log is:\n%s", &c.Stderr)
	}
}
