package venue

import (
	"errors"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/retransmit"
)

// A refusal is the error of a request or a connection that is not served. The code that all venues share returns these
// errors. Each protocol turns them into its own status for the client, and count turns them into a counter and a warning
// for the operator.
type refusal struct {
	why  retransmit.Reason
	text string
}

func (r *refusal) Error() string { return r.text }

func refuse(why retransmit.Reason, text string) error { return &refusal{why, text} }

// Each protocol translates these into its own status.
var (
	errNotAllowed = refuse(retransmit.NotAllowed, "the client is outside the allowed networks; add its network to the key allow")
	errFull       = refuse(retransmit.Full, "there are too many connections")
	errSilent     = refuse(retransmit.Silent, "the client sent no complete message in time; it may expect another service on this port")
	errStalled    = refuse(retransmit.SendFailed, "the client does not read")
	errStopped    = refuse(retransmit.Stopped, "the server is stopping")
	errUnexpected = refuse(retransmit.Malformed, "the message is not expected here")
	errNoLogin    = refuse(retransmit.Malformed, "the first message is no login")

	errInUse = refuse(retransmit.Unauthorised, "another connection uses the login")

	errChannel = refuse(retransmit.UnknownSession, "no recording has the requested channel, unit or session")
	errProduct = refuse(retransmit.UnknownSession, "no recording has the requested product")

	errCountZero     = refuse(retransmit.CountZero, "the range is empty")
	errSeqZero       = refuse(retransmit.SeqZero, "the range includes the number 0")
	errBelow         = refuse(retransmit.BelowFirst, "the range precedes the recording")
	errBeyond        = refuse(retransmit.BeyondHead, "the range follows the newest message")
	errMissing       = refuse(retransmit.Missing, "the recording lacks the range")
	errDiscontinuity = refuse(retransmit.Missing, "the range crosses a possible restart of the sender; rule that out with `moldtape repair`")

	errTooMany   = refuse(retransmit.VenueLimit, "the range is longer than the venue permits")
	errTooOld    = refuse(retransmit.VenueLimit, "the range is older than the venue permits; the key venue_limits: false lifts that limit")
	errSecond    = refuse(retransmit.VenueLimit, "the venue's quota of this second is spent")
	errMinute    = refuse(retransmit.VenueLimit, "the venue's quota of this minute is spent")
	errDay       = refuse(retransmit.VenueLimit, "the venue's quota of this day is spent")
	errRefreshes = refuse(retransmit.VenueLimit, "the venue's quota of refreshes is spent for this day")
)

// reasonOf returns the counter for an error. An error that is not known here comes from the archive.
func reasonOf(err error) retransmit.Reason {
	switch r, refused := errors.AsType[*refusal](err); {
	case err == nil:
		return retransmit.NoReason
	case refused:
		return r.why
	case err == retransmit.ErrLogin, err == retransmit.ErrSubID:
		return retransmit.Unauthorised
	case errors.Is(err, recovery.ErrMalformed), errors.Is(err, soup.ErrProtocol):
		return retransmit.Malformed
	}
	return retransmit.ReadFailed
}

// isAbsent reports whether a request was valid, but none of its messages is available.
func isAbsent(err error) bool { return err == errBelow || err == errBeyond || err == errMissing }

// count records the outcome of a request. A refused connection counts as a request, too.
func (s *Server) count(client netip.Addr, r moldcast.Request, err error) {
	why := reasonOf(err)
	s.record(client, r, retransmit.Exchange{Why: why, Err: err})
	s.warn(client, why, err)
}

// warn logs a refusal. MayLog limits how often each reason is logged.
func (s *Server) warn(client netip.Addr, why retransmit.Reason, err error) {
	deservesWarning := err != nil && why != retransmit.Stopped && !isAbsent(err)
	if deservesWarning && s.MayLog(why) {
		s.cfg.Log.Warn("a client was not served", "from", client, "reason", why.String(), "error", err)
	}
}

// record is count without a warning. It also shows a refusal to Config.RequestHook, which observes each request. An answered
// request has reached that hook already, through callHook.
func (s *Server) record(client netip.Addr, r moldcast.Request, x retransmit.Exchange) {
	if x.Why != retransmit.NoReason {
		x.Client = client
		x.Session = r.Session
		x.Wanted = r.Range()
		s.cfg.RequestHook.Permits(x) // There is no answer to withhold, so the result does not matter.
	}
	s.Count(client, r, x.Why)
}

// unknownRequest is the error of a message that a protocol does not have.
func unknownRequest(kind string) error {
	return refuse(retransmit.Malformed, "the server does not know the request of "+kind+"; check the client's protocol and port")
}
