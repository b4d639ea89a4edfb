// Package venues requests missing messages in the venues' own protocols: Cboe's Gap Request
// Proxy, NYSE's request server, CME's TCP replay and IEX's gap fill.
//
//	source (a channel) ──► link (a login at one address) ──► gate (a login) ──► server
//	   ▲                                                                          │
//	   └───────────── groups of answers, or the request's socket ◄────────────────┘
//
// A source fetches the gaps of one channel. A link is the TCP connection, which all channels with the same login and address share.
// A gate counts the requests of a login against the venue's quota, also across restarts. The venue first sends a response,
// which accepts or refuses the request. The answer with the messages usually follows on a multicast group.
//
// Package gap decides what to request. Nothing here repeats a request. A link waits for each
// response before it sends the next request, so a wrong setting costs one refusal.
package venues

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// DefaultPercent is the part of a venue's limits that is used. A firm may use its login elsewhere, too.
const DefaultPercent = 80

// Config describes the server of one channel.
type Config struct {
	Feed      string
	Addr      mcast.Remote
	Options   recovery.Options
	Login     func() (recovery.Login, error) // is called before each login, so a password may change
	Interface string                         // on which the answers arrive; empty lets the system choose
	Window    uint64                         // how many of the newest messages the server holds; 0 selects the published number
	Percent   int                            // of the venue's limits, 1 to 100; default DefaultPercent
}

// A query is a request, or a part of one, with its sequence numbers as the venue sends them. Those of some venues roll over
// after 32 bits, and a query never crosses that point.
type query struct {
	fill.Request
	exchange *exchange // collects the answer
}

// A protocol is what differs between the venues.
type protocol struct {
	framing     feed.Framing
	outstanding int           // the most open requests for one recording
	quiet       time.Duration // An answer is over after this time without a packet.
	ownLimits   quota.Limits  // if the venue publishes none

	hasFreeLogins bool // Logins count against no quota.
	marksAnswers  bool // Only packets marked as resent are answers, since NYSE's group also sends its own reset.

	// request sends a query, and waits for its response.
	request func(context.Context, *source, *query) error

	// logIn begins a connection. It is nil for a protocol on UDP.
	logIn func(context.Context, *connection) error
}

var protocols = map[string]protocol{
	recovery.Cboe: {framing: feed.Cboe{}, outstanding: 8, quiet: time.Second, request: requestCboe, logIn: logInCboe, hasFreeLogins: true},
	recovery.NYSE: {framing: feed.NYSE{}, outstanding: 8, quiet: time.Second, request: requestNYSE, logIn: logInNYSE, marksAnswers: true},
	recovery.IEX:  {framing: feed.IEX{}, outstanding: 8, quiet: 250 * time.Millisecond, request: requestIEX},

	// CME logs each request, and calls this service a last resort.
	recovery.CME: {framing: feed.CME{}, outstanding: 1, ownLimits: quota.Limits{PerSecond: 25, PerDay: 100_000}, request: requestCME, logIn: logInCME},
}

// Pool holds what the servers of one process share. It belongs to one goroutine.
type Pool struct {
	Dir string // has a file with the counts of each login; it is created when a source runs

	// These open the sockets. The defaults are TCP and mcast.Listen.
	Dial   func(context.Context, mcast.Remote) (net.Conn, error)
	Listen func(mcast.ListenConfig) (mcast.Socket, error)

	Now func() time.Time // stamps an answer on TCP with the same clock as the live packets; the default is time.Now

	logins  map[*link]recovery.Login // the links of this pool, with the login that was read for it
	earlier []*link                  // the links of earlier configurations, which linkOf may reuse
}

// Next returns the pool of a new configuration. Its servers share the unchanged links of p that are in use,
// because a venue may allow only one connection for a login. A refused login gets a new link, and so one more try.
func (p *Pool) Next() Pool {
	next := Pool{Dir: p.Dir, Dial: p.Dial, Listen: p.Listen, Now: p.Now}
	for _, l := range append(slices.Collect(maps.Keys(p.logins)), p.earlier...) {
		isRefused, _ := l.backoff.lastError() // whether the last failure is final
		if l.sources.Load() > 0 && !isRefused && !slices.Contains(next.earlier, l) {
			next.earlier = append(next.earlier, l)
		}
	}
	return next
}

// Server is one venue's server as configured for one channel. It implements receiver.Venue, and outlives the sources that
// are opened from it.
type Server struct {
	cfg       Config
	protocol  protocol
	published recovery.Limits
	listen    func(mcast.ListenConfig) (mcast.Socket, error)
	now       func() time.Time
	link      *link // nil for a protocol on UDP

	answerWait atomic.Int64 // a time.Duration that replaces protocol.quiet if it is longer; see adaptAnswerWait

	hasAnswered atomic.Bool // It is kept here, because a repair opens one source after the other.
}

// Server returns the server of cfg, and opens nothing. The feed must be one of recovery.Published,
// and the options must have passed their Check.
func (p *Pool) Server(cfg Config) (*Server, error) {
	protocol := protocols[cfg.Feed]
	p.ensureDefaults()
	s := &Server{cfg: cfg, protocol: protocol, listen: p.Listen, now: p.Now}
	s.published, _ = recovery.Published(cfg.Feed)
	if protocol.logIn == nil {
		return s, nil
	}
	login, err := cfg.Login()
	if err != nil {
		return nil, err
	}
	s.link = p.linkOf(s, login)
	// The link may come from another channel, whose settings must then agree with these.
	if p.logins[s.link] != login || s.link.gate.current().Limits != s.limits() {
		return nil, fmt.Errorf("%v: this login is also named with another password or quota=; use the same everywhere", cfg.Addr)
	}
	return s, nil
}

// Link returns a comparable value that is equal for servers that share their connection.
func (s *Server) Link() any { return s.link }

func (p *Pool) ensureDefaults() {
	if p.logins == nil {
		p.logins = map[*link]recovery.Login{}
	}
	if p.Dial == nil {
		p.Dial = func(ctx context.Context, addr mcast.Remote) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp4", addr.String())
		}
	}
	if p.Listen == nil {
		p.Listen = func(c mcast.ListenConfig) (mcast.Socket, error) { return mcast.Listen(c) }
	}
	if p.Now == nil {
		p.Now = time.Now
	}
}

// linkOf finds or adds the link of a server. The links of one login share its gate.
func (p *Pool) linkOf(s *Server, login recovery.Login) *link {
	// NYSE's source ID works like a password, so the name of the file does not show it.
	sum := sha256.Sum256([]byte(login.SubID + ":" + login.User))
	g := &gate{path: filepath.Join(p.Dir, fmt.Sprintf("%s-%x", s.cfg.Feed, sum[:8])), account: quota.Account{Limits: s.limits()}}
	for l := range p.logins {
		if l.gate.path != g.path { // another login
			continue
		}
		if l.addr.String() == s.cfg.Addr.String() {
			return l
		}
		g = l.gate // The same login at another address needs its own link, but has the same quota.
	}
	l := &link{addr: s.cfg.Addr, login: login, readLogin: s.cfg.Login, gate: g, dial: p.Dial, logIn: s.protocol.logIn, turn: make(chan struct{}, 1)}
	// A link of an earlier configuration with the same settings is reused, so that its connection survives a reload.
	l.settings = fmt.Sprintln(g.path, s.cfg.Addr, s.cfg.Options.LoginFile, g.current().Limits)
	if i := slices.IndexFunc(p.earlier, func(old *link) bool { return old.settings == l.settings }); i >= 0 {
		l = p.earlier[i]
	}
	p.logins[l] = login
	return l
}

// limits returns the configured share of the venue's limits.
func (s *Server) limits() quota.Limits {
	published := quota.Limits{
		PerSecond: s.published.PerSecond, PerMinute: s.published.PerMinute, PerDay: s.published.PerDay,
		Logins: s.published.LoginsPerDay, Rejects: s.published.RejectsPerDay,
	}
	return cmp.Or(published, s.protocol.ownLimits).Share(cmp.Or(s.cfg.Percent, DefaultPercent))
}
