package e2e

import (
	"encoding/json"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
)

// Without these limits, publish would be a traffic amplifier.
func TestPublishAnswersOnlyAllowedClientsAtALimitedRate(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := Start(t, t.TempDir(), "publish", "--json", "--interface", "lo", "--group", "239.255.78.2:"+envtest.ReservePort(t),
		"--session", "E2E", "--generate", "1000", "--ring", "500", "--linger", "1h", "--retransmit-listen", "127.0.0.1:0", "--allow", "127.0.0.1/32")
	addr := p.Event("ready")["retransmit"].(string)
	allowed, notAllowed, tooOld := Dial(t, addr), DialFrom(t, 9, addr), Dial(t, addr)
	answered := func(c *net.UDPConn, first moldcast.Seq) bool {
		_, _ = c.Write(Request(first, 1))
		_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		buf := make([]byte, 2048)
		n, _ := c.Read(buf)
		answer, err := moldcast.Parse(buf[:n])
		return err == nil && answer.First == first
	}
	envtest.Eventually(t, "the last message is answered", func() bool { return answered(allowed, 1000) })
	// The second round would read a late answer to the first.
	for _, q := range []moldcast.Seq{501, 502} {
		if answered(notAllowed, 600) || answered(tooOld, 500) {
			t.Error("a request from outside --allow or --ring was answered")
		}
		envtest.Eventually(t, "the ring is answered", func() bool { return answered(allowed, q) })
	}

	began := time.Now()
	for i := range 50_000 {
		_, _ = tooOld.Write(Request(moldcast.Seq(501+i%400), uint16(1+i/400)))
	}
	envtest.Eventually(t, "the flood is over", func() bool { return answered(allowed, 999) })
	most := admit.DefaultLoopback * (0.3 + time.Since(began).Seconds()) // with its burst
	p.Signal(syscall.SIGTERM)
	var summary struct{ Requests, Answered float64 }
	if err := json.Unmarshal([]byte(<-p.Lines), &summary); err != nil || summary.Answered == 0 || summary.Answered > most {
		t.Errorf("%+v, want at most %.0f answers: %v", summary, most, err)
	}
	p.Exit(0)
}
