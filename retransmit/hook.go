package retransmit

import (
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
)

// An Exchange is one requested range and what the server does with it.
type Exchange struct {
	Client   netip.Addr // is not set for a snapshot that is sent
	Session  moldcast.Session
	Wanted   moldcast.Range // empty if the request could not be read
	Answered moldcast.Range // from the first message of the answer to its last
	Why      Reason         // why the request is refused, or NoReason if there is an answer
	Err      error          // says more about Why; may be nil

	// IsSnapshot marks a request for a snapshot, or for NYSE's symbol mapping. Its ranges are empty.
	// Next is the first message that the snapshot lacks. It is 0 for a refusal and for a mapping.
	IsSnapshot bool
	Next       moldcast.Seq
}

// WasLookedUp reports whether the request has passed all limits, and was answered unless its messages are old or missing.
func (x Exchange) WasLookedUp() bool {
	return x.Why == NoReason || x.Why == BelowFirst || x.Why == Missing
}

// A RequestHook lets the owner of a server observe and disturb its answers. A replay uses it to learn what its clients
// request, and a conformance scenario also to lose answers on purpose.
//
// The hook sees each Exchange before the answer is sent. If it returns false, the answer is dropped as if the network had
// lost it; a snapshot is never dropped. The hook must be safe for concurrent use. The answer waits for it, and later ones
// may too.
type RequestHook func(Exchange) (send bool)

// Permits calls w. A nil RequestHook permits every answer.
func (w RequestHook) Permits(x Exchange) bool { return w == nil || w(x) }
