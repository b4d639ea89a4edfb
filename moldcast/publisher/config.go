package publisher

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/late"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	defaultLinger   = 5 * time.Second
	defaultLateHelp = "keep more messages with Config.Ring (beyond 128 MiB, also Config.Advanced.RingBytes), or send more slowly with Config.Rate"
)

// Config configures a Publisher. Only Group and Session are required.
type Config struct {
	Group     string // a multicast group such as "239.255.0.1:26400", or the unicast address of one receiver
	Interface string // for multicast, such as "eth1"; the default is from the routing table
	TTL       *int   // for multicast, 0 to 255; default 1, on a loopback interface 0

	// Session is the name, of 1 to 10 characters. Each Publisher counts from 1, so it needs a new one.
	Session string

	// RequestListen is the HOST:PORT on which requests are answered. Port 0 selects a free port;
	// see Publisher.RequestAddr. A client on another host gets up to 2,000 answers a second.
	RequestListen string
	Allow         []netip.Prefix // the clients that are answered; the default is only loopback
	Ring          int            // the newest messages that can be requested, in at most 128 MiB; default 65,536

	Rate           float64 // messages per second, MinRate to MaxRate; 0 is no limit
	MTU            int     // bytes of an IP packet, 64 to 65535, unless one message needs more; default 1500
	PacketMessages int     // the most messages in a packet; the default is as many as fit

	// FullPackets waits for the Input until a packet is full, which is faster. No heartbeat is
	// sent meanwhile. So set it only for an Input that never blocks, such as a file.
	FullPackets bool

	Heartbeat time.Duration // the silence after which one is sent; default 1 s

	// Linger is how long End of Session is repeated, and requests are still answered.
	// The default is 5 s. With a negative value, Run returns after the first End of Session.
	Linger time.Duration

	// AlwaysEnd sends End of Session even after a stop or an error of the Input.
	// Receivers then take the shorter session for complete.
	AlwaysEnd bool

	// Log receives warnings, such as of packets that could not be sent. If it is nil, they are dropped, except those of requests
	// that came too late or from outside Allow. These go to slog.Default, because a receiver loses messages although Run succeeds.
	Log *slog.Logger

	Advanced Advanced
}

// Advanced has the further settings of `moldtape publish`. They may change in any version.
type Advanced struct {
	RingBytes int           // the memory limit of the ring, which keeps the newest messages for requests
	LateHelp  string        // replaces the advice in the warning of late requests, for a program that has other names for Ring and Rate
	Rates     admit.Config  // limits the requests; Config.Allow replaces its networks
	Impair    impair.Config // loses or reorders data packets on purpose, to test receivers; Jitter is not supported

	// If Quorum.K is set, archives acknowledge their durable messages to the HOST:PORT AckListen.
	Quorum    quorum.Config
	AckListen string

	// With Gate, End of Session waits until K archives hold every message. If Run is stopped before that, it fails without
	// ending the session. It also does so after GateTimeout without progress, if too many archives lack messages that have left
	// the ring. A GateTimeout of 0 waits for ever.
	Gate        bool
	GateTimeout time.Duration
}

// Open checks c and opens the sockets. It sends nothing. Call Run or Close afterwards.
func Open(c Config) (*Publisher, error) {
	c.Linger = cmp.Or(c.Linger, defaultLinger)
	p, err := newPublisher(c)
	if err != nil {
		return nil, err
	}
	if err := p.openSockets(); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// newPublisher returns a Publisher without sockets.
func newPublisher(c Config) (*Publisher, error) {
	session, err := moldcast.ParseSession(c.Session)
	switch {
	case err != nil:
		return nil, err
	case !(c.Rate == 0 || c.Rate >= MinRate && c.Rate <= MaxRate): // This form also refuses NaN.
		return nil, fmt.Errorf("rate %v: want 0, or 0.001..1e9 messages per second", c.Rate)
	}
	c.Ring = cmp.Or(c.Ring, moldcast.DefaultRing)
	lossLog := c.Log
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
		lossLog = slog.Default()
	}
	reporter := late.NewReporter(lossLog, cmp.Or(c.Advanced.LateHelp, defaultLateHelp))
	p := &Publisher{
		cfg: c, session: session, clock: mcast.NewClock(), late: reporter, lossLog: lossLog,
		timer: time.NewTimer(0), dropWarning: rate.Sometimes{Interval: warnEvery},
	}
	p.closed, p.close = context.WithCancel(context.Background())
	p.sender, err = moldcast.NewSender(moldcast.SenderConfig{
		Session: session, Ring: c.Ring, RingBytes: c.Advanced.RingBytes, MTU: c.MTU, PacketMessages: c.PacketMessages, Heartbeat: c.Heartbeat,
	})
	if err != nil {
		return nil, err
	}
	p.line = impair.New(c.Advanced.Impair)
	if acks := c.Advanced.Quorum; acks.K > 0 || c.Advanced.Gate { // A Gate without K is an error of quorum.New.
		acks.Session = session
		p.quorum, err = quorum.New(acks)
	}
	return p, err
}

func (p *Publisher) openSockets() error {
	c := &p.cfg
	group, err := mcast.ParseGroup(c.Group)
	if err != nil {
		return err
	}
	p.out, err = mcast.Dial(mcast.SendConfig{Addr: group, Interface: c.Interface, TTL: c.TTL, Log: c.Log})
	if err != nil {
		return fmt.Errorf("group %v: %w", group, err)
	}
	p.sockets = append(p.sockets, p.out)
	if c.RequestListen != "" {
		p.requests, err = p.listen(c.RequestListen, moldcast.RequestSize)
		if err != nil {
			return fmt.Errorf("cannot answer requests on %s: %w", c.RequestListen, err)
		}
	}
	if p.quorum != nil {
		p.acks, err = p.listen(c.Advanced.AckListen, quorum.AckSize)
		if err != nil {
			return fmt.Errorf("cannot receive acknowledgements on %s: %w", c.Advanced.AckListen, err)
		}
	}
	return nil
}

// listen opens a socket for datagrams of size bytes. It reads one more, so that a longer one is noticed.
func (p *Publisher) listen(hostPort string, size int) (mcast.Socket, error) {
	addr, err := mcast.ResolveLocal(hostPort)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", mcast.ErrAddress, err)
	}
	if addr.Addr().IsMulticast() {
		return nil, fmt.Errorf("want a unicast %w", mcast.ErrAddress)
	}
	conn, err := mcast.Listen(mcast.ListenConfig{Addr: addr, MaxDatagram: size + 1, Log: p.cfg.Log})
	if err != nil {
		return nil, err
	}
	p.sockets = append(p.sockets, conn)
	return conn, nil
}

// RequestAddr returns the address on which requests are answered, or "".
func (p *Publisher) RequestAddr() string { return addrOf(p.requests) }

// AckAddr returns the address of Advanced.AckListen, or "".
func (p *Publisher) AckAddr() string { return addrOf(p.acks) }

func addrOf(socket mcast.Socket) string {
	if socket == nil {
		return ""
	}
	return socket.LocalAddr().String()
}
