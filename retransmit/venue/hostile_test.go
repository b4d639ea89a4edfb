package venue_test

import (
	"bytes"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// pipes is a listener for tests in virtual time.
type pipes struct {
	t     *testing.T
	conns chan net.Conn
	once  *sync.Once
}

func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p pipes) Close() error {
	p.once.Do(func() { close(p.conns) })
	return nil
}

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

type pipe struct {
	net.Conn
	host byte
}

func (p pipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IP{10, 0, 0, p.host}, Port: 1} }

func (p pipes) dial(host byte) client {
	near, far := net.Pipe()
	p.conns <- pipe{far, host}
	return client{near, p.t}
}

// virtual runs a server without recordings. Its time begins at midnight.
func virtual(t *testing.T, cfg venue.Config, test func(world, pipes)) {
	synctest.Test(t, func(t *testing.T) {
		p := pipes{t, make(chan net.Conn), new(sync.Once)}
		cfg.Sockets.TCP = p
		cfg.Recordings = func() []venue.Recording { return nil }
		test(run(t, cfg), p)
	})
}

func (w world) wantRefused(why retransmit.Reason, n uint64) {
	w.t.Helper()
	synctest.Wait()
	if got := w.Stats().Unanswered[why]; got != n {
		w.t.Errorf("%v: %d, want %d", why, got, n)
	}
}

func TestHostileClientsAreClosed(t *testing.T) {
	valid := map[string][]byte{cboe: cboeBlock(1, []byte(cboeLogin)), nyse: nysePacket(11, 1, 10, nyseRange(1, 2)), cme: fix(1, "35=A|"), iex: {1, 1}}
	onlyOne := admit.Config{Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/32")}}
	for name, message := range valid {
		virtual(t, venue.Config{Feed: name, Admit: onlyOne}, func(w world, p pipes) {
			notAllowed := p.dial(2)
			notAllowed.want(notAllowed.rest(), nil)
			w.wantRefused(retransmit.NotAllowed, 1)
			for _, sent := range [][]byte{nil, message[:len(message)-1], make([]byte, 99), bytes.Repeat([]byte("1 GET /"), 20000)} {
				c := p.dial(1)
				must(w.t, c.SetDeadline(time.Now().Add(70*time.Second)))
				go c.Write(sent) // A pipe has no buffer, and the server may respond early.
				c.rest()
			}
			w.wantRefused(retransmit.Silent, 2)
			w.wantRefused(retransmit.Malformed, 2)
			cut := p.dial(1)
			cut.send(message[:len(message)-1])
			cut.Close()
			w.wantRefused(retransmit.Malformed, 3)
			if name != iex {
				deaf := p.dial(1)
				deaf.send(message)
				time.Sleep(16 * time.Second)
				deaf.want(deaf.rest(), nil)
				w.wantRefused(retransmit.SendFailed, 1)
			}
		})
	}
}

func TestIEXSendsNothingOutsideTheAllowedNetworks(t *testing.T) {
	k := madeTake(t, iex, 1, 1, 1)
	w := serve(t, venue.Config{Admit: admit.Config{Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}}, k)
	w.dial("udp").send(k.iexRequest(1, 2))
	w.awaitRefused(retransmit.NotAllowed, 1)
	if s := w.Stats(); s.Bytes != 0 {
		t.Errorf("%+v", s)
	}
}

// NYSE has no login, so it waits longest for a dead peer.
func TestDeadPeersFreeTheirPlaces(t *testing.T) {
	virtual(t, venue.Config{Feed: nyse}, func(w world, p pipes) {
		for range 1024 + 1 {
			p.dial(1)
		}
		w.wantRefused(retransmit.Full, 1)
		time.Sleep(90 * time.Second)
		p.dial(1).nyseRequest(nyseRange(1, 2), '7')
	})
}

func TestCboeLogins(t *testing.T) {
	virtual(t, venue.Config{Feed: cboe, Users: retransmit.NewUsers(recovery.Login{SubID: "0001", User: "FIRM", Password: "secret"})}, func(w world, p pipes) {
		early := p.dial(1)
		early.send(cboeBlock(3, make([]byte, 7)))
		early.want(early.rest(), nil)
		p.dial(1).cboeLogIn("0002FIRM  secret    ", 'S').rest()
		c := p.dial(1).cboeLogIn("0001FIRM\x00\x00secret\x00\x00\x00\x00", 'A')
		p.dial(1).cboeLogIn(cboeLogin, 'B').rest()
		c.Close()
		for range 10 {
			p.dial(2).cboeLogIn("0001FIRM  guess     ", 'N')
		}
		p.dial(2).cboeLogIn(cboeLogin, 'N')
		p.dial(1).cboeLogIn(cboeLogin, 'A').Close()
		time.Sleep(2 * time.Second)
		p.dial(2).cboeLogIn(cboeLogin, 'A')
		w.wantRefused(retransmit.Unauthorised, 13)
	})
}

func TestNYSEClosesTheOlderConnectionEvenIfItAsksLast(t *testing.T) {
	virtual(t, venue.Config{Feed: nyse}, func(w world, p pipes) {
		older, newer := p.dial(1), p.dial(1)
		newer.nyseRequest(nyseRange(1, 2), '7')
		older.send(nysePacket(11, 1, 10, nyseRange(1, 2)))
		older.want(older.rest(), nil)
		newer.nyseRequest(nyseRange(1, 2), '7')
	})
}

func TestHeartbeatsKeepAConnection(t *testing.T) {
	virtual(t, venue.Config{Feed: cboe}, func(w world, p pipes) {
		beat := []byte{8, 0, 0, 0, 0, 0, 0, 0}
		c := p.dial(1).cboeLogIn(cboeLogin, 'A')
		for range 5 {
			c.want(c.read(5*8), bytes.Repeat(beat, 5))
			c.send(beat)
		}
		c.want(c.rest(), bytes.Repeat(beat, 9))
	})
	virtual(t, venue.Config{Feed: nyse}, func(w world, p pipes) {
		c := p.dial(1)
		for range 5 {
			c.want(c.frame()[:4], []byte{16, 0, 1, 0})
			time.Sleep(4 * time.Second)
			c.send(nysePacket(1, 0, 12, sourceID("FIRM"))) // One client uses the flag and count of a heartbeat.
		}
		c.frame()
		c.want(c.rest(), nil)
	})
}

// One client gives up if a heartbeat precedes the response.
func TestRatesDelayACboeResponseWithoutAHeartbeat(t *testing.T) {
	virtual(t, venue.Config{Feed: cboe, Admit: admit.Config{Client: 0.25}}, func(w world, p pipes) {
		c := p.dial(1).cboeLogIn(cboeLogin, 'A')
		began := time.Now()
		for range 4 {
			c.send(cboeBlock(3, make([]byte, 7)))
			c.want(c.frame()[:3], []byte{18, 0, 1})
		}
		if took := time.Since(began).Round(time.Second); took != 12*time.Second {
			w.t.Errorf("the requests took %v", took)
		}
	})
}

func TestQuotasBelongToALoginAndRenew(t *testing.T) {
	envtest.LongOnly(t)
	now := new(clock)
	unlimited := admit.Config{Client: admit.Unlimited, Total: admit.Unlimited}
	virtual(t, venue.Config{Feed: cboe, Clock: now, Admit: unlimited}, func(w world, p pipes) {
		spend := func(requests int, status byte, pause time.Duration) {
			c := p.dial(1).cboeLogIn(cboeLogin, 'A')
			defer c.Close()
			for range requests {
				c.cboeRequest(1, 1, 1, 'I')
			}
			c.cboeRequest(1, 1, 1, status)
			now.Add(int64(pause))
		}
		for range 66 {
			for range 4 {
				spend(320, 'S', time.Second)
			}
			spend(220, 'M', 56*time.Second)
		}
		for range 3 {
			spend(320, 'S', time.Second)
		}
		spend(40, 'D', time.Hour)
		p.dial(1).cboeLogIn("0002FIRM  secret    ", 'A').cboeRequest(1, 1, 1, 'I')
		spend(0, 'D', 22*time.Hour)
		spend(320, 'S', 0)
	})
	virtual(t, venue.Config{Feed: nyse}, func(w world, p pipes) {
		c := p.dial(1)
		for range 10_000 {
			c.nyseRequest(nyseRange(1, 2), '7')
		}
		p.dial(2).nyseRequest(nyseRange(1, 2), '4')
	})
}

func TestAFullServerMakesRoomForAnotherHost(t *testing.T) {
	virtual(t, venue.Config{Feed: nyse}, func(w world, p pipes) {
		for range 1024 {
			p.dial(1)
		}
		p.dial(2).nyseRequest(nyseRange(1, 2), '7')
		w.wantRefused(retransmit.Full, 1)
	})
}
