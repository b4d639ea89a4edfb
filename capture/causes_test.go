package capture

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

func problemsOf(st Status) []health.Group {
	return health.Judge(health.Node{Now: time.Now(), Channels: []health.Channel{st.Facts()}}).Problems
}

func TestSilentLinesAreOneProblemThatNamesTheirInterface(t *testing.T) {
	virtual(t, false, func(c *Config) {
		startLive(c)
		c.Interface = "eth1"
		for i := range 8 {
			c.Lines = append(c.Lines, Line{Addr: group(1 + i), Interface: "eth2"})
		}
	}, func(l *late) {
		l.sendFor(10 * time.Second)
		l.wantProblems("line_silentB")
		l.logged("degraded", 1)
		l.logged("lines of interface eth2 are silent on channel test", 1)
		time.Sleep(10 * time.Second)
		l.wantProblems("no_packets")
		l.logged("no packet on any line of interfaces eth1 and eth2", 1)
	})
}

func TestEachFaultOfAPeerIsOneProblemWhileItLasts(t *testing.T) {
	for advice, protect := range map[string]func(*retransmit.StreamConfig){
		"password": func(c *retransmit.StreamConfig) {
			c.Users = retransmit.NewUsers(recovery.Login{User: "u", Password: "p"})
		},
		"allow":              func(c *retransmit.StreamConfig) { c.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} },
		"TLS":                func(c *retransmit.StreamConfig) { c.TLS = new(tls.Config) },
		"connection refused": func(c *retransmit.StreamConfig) { c.Listener.Close() },
	} {
		runPlant(t, 0, func(p *plant) {
			ours, peer := p.sites[0], p.sites[1]
			ours.kills, peer.kills = false, false
			peer.protect = protect
			peer.start()
			ours.start()
			defer ours.end()
			defer peer.end()
			c := ours.channel.Load()
			l := &late{t: p.t, c: c}
			c.receiver.Do(p.t.Context(), func() { c.health.log.To = slog.New(slog.NewTextHandler(&l.log, nil)) })
			for _, second := range []int{30, 1000} {
				p.until(second)
				l.wantProblems("peer")
			}
			if text := problemsOf(l.status())[0].Cases[0].Text; !strings.Contains(text, advice) {
				p.t.Errorf("%q lacks %q", text, advice)
			}
			peer.end()
			peer.protect = nil
			peer.start()
			time.Sleep(15 * time.Second)
			l.wantProblems("")
			l.logged("degraded: peer", 1)
			l.logged("resolved: peer", 1)
		})
	}
}

// The peer accepts one connection in each look, so it lists its recordings but sends no message.
func TestAFetchThatKeepsFailingIsAProblemAndIsRepeatedInTime(t *testing.T) {
	runPlant(t, 0, func(p *plant) {
		const limitEnds = 3000
		ours, peer := p.sites[0], p.sites[1]
		ours.kills, peer.kills = false, false
		limit := rate.NewLimiter(rate.Every(firstRoundPause/2), 1)
		ours.change = func(c *Config) {
			c.Receiver.Peers.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if time.Since(p.began) < limitEnds*time.Second && !limit.Allow() {
					return nil, syscall.ECONNREFUSED
				}
				return peer.dial(ctx, addr)
			}
		}
		peer.isAlone = true
		peer.start()
		defer peer.end()
		p.send(allRun)
		ours.start()
		defer ours.end()
		l := &late{t: p.t, c: ours.channel.Load()}
		p.until(allRun + 10)
		l.wantProblems("")
		p.until(limitEnds)
		l.wantProblems("not_fetched")
		time.Sleep(longestSkip*longestRoundPause + 10*time.Second)
		l.wantProblems("")
		o := ours.outcome()
		o.want(len(o.messages) == len(p.sent))
	})
}
