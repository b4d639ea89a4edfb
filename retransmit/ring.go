package retransmit

import "github.com/moldtape/moldtape/moldcast"

// A Ring holds the newest messages of a sender, as publisher.Publisher does. It
// must be safe for concurrent use.
type Ring interface {
	// Bounds returns the oldest message, and one past the newest.
	Bounds() (first, head moldcast.Seq)

	// Append has the contract of moldcast.Sender.Append.
	Append(dst []byte, first moldcast.Seq, count, size int) (out []byte, n int)
}

// RingSession returns Sessions that answer the requests of one session from a ring.
func RingSession(session moldcast.Session, ring Ring) Sessions { return &ringView{ring, session} }

type ringView struct {
	Ring
	session moldcast.Session
}

// errLeftRing means that the ring moved on between Bounds and Append.
var errLeftRing = &moldcast.HoleError{Hole: moldcast.Hole{Reason: moldcast.Pruned}}

func (r *ringView) Lookup(s moldcast.Session) (View, bool) { return r, s == r.session }

func (r *ringView) Append(dst []byte, first moldcast.Seq, count, size int, _ bool) (out []byte, n int, err error) {
	out, n = r.Ring.Append(dst, first, count, size)
	if n == 0 {
		err = errLeftRing
	}
	return out, n, err
}

// Block is never called, because nothing is on disk.
func (r *ringView) Block(moldcast.Seq) any { return nil }

// UpToDiscontinuity returns r, because a ring holds what its sender has sent.
func (*ringView) UpToDiscontinuity(r moldcast.Range) moldcast.Range { return r }
