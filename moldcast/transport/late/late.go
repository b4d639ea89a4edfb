// Package late reports the requests that arrive after their messages have left the ring or window of a server.
//
// Such a client loses messages for good, but the protocols cannot show it the cause. Only the operator of the sender can
// help, by keeping more messages or by sending more slowly.
package late

import (
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
)

// logEvery is the least time between two warnings, so that clients cannot fill the log.
const logEvery = 10 * time.Second

// A Request is an admitted request for a session of the server, with its result.
type Request struct {
	Client   netip.Addr
	Session  moldcast.Session
	Wanted   moldcast.Range
	Answered moldcast.Range // may be empty
	Expired  moldcast.Range // the messages that the server no longer keeps; Next is the oldest one that it still has
}

// isLate is false for a request that is ahead of the sender or precedes the session, because no setting would help there.
// It examines the answer too, because the window may have moved since that was built.
func (r Request) isLate() bool {
	return !r.Wanted.Empty() && r.Expired.Contains(r.Wanted.First) && !r.Answered.Contains(r.Wanted.First)
}

// A Reporter counts the late requests of one sender, and warns of them. It is safe for concurrent use.
type Reporter struct {
	log     *slog.Logger
	help    string
	limiter *rate.Limiter
	total   atomic.Uint64
}

// NewReporter returns a Reporter. help names the settings that prevent late requests, as the user of the sender knows them.
func NewReporter(log *slog.Logger, help string) *Reporter {
	return &Reporter{log: log, help: help, limiter: rate.NewLimiter(rate.Every(logEvery), 1)}
}

// Check counts r if it is late. It may write to the log, so the caller must hold no lock that the sender needs.
// It allocates only when it logs.
func (p *Reporter) Check(r Request) {
	if !r.isLate() {
		return
	}
	total := p.total.Add(1)
	if p.limiter.Allow() {
		p.log.Warn("a request came too late, so the client loses messages", "from", r.Client, "session", r.Session.String(),
			"requested", r.Wanted.String(), "oldest_kept", uint64(r.Expired.Next), "total", total, "help", p.help)
	}
}

// Total returns the number of late requests.
func (p *Reporter) Total() uint64 { return p.total.Load() }
