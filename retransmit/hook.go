package retransmit

import "github.com/moldtape/moldtape/moldcast"

// An Exchange is one requested range and what the server does with it.
type Exchange struct {
	Session  moldcast.Session
	Wanted   moldcast.Range // empty if the request could not be read
	Answered moldcast.Range // from the first message of the answer to its last
	Why      Reason         // NoReason if there is an answer
	Err      error          // says more about Why; may be nil

	// IsSnapshot marks a request for a snapshot, or for NYSE's symbol mapping. Its ranges are empty.
	// Next is the first message that the snapshot lacks. It is 0 for a refusal and for a mapping.
	IsSnapshot bool
	Next       moldcast.Seq
}

// A RequestHook sees each Exchange before the answer is sent. If it returns false, the answer
// is lost as if on the network; a snapshot is never lost. It must be safe for concurrent use.
// The answer waits for it, and so may later ones.
type RequestHook func(Exchange) (send bool)

// Permits calls w. A nil RequestHook permits every answer.
func (w RequestHook) Permits(x Exchange) bool { return w == nil || w(x) }
