package retransmit

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Duty selects the requests that a Server answers.
type Duty uint8

// The duties.
const (
	Always       Duty = iota
	BeyondWindow      // A request within the sender's window is answered only when it is retried.
)

// Windows knows which requests the senders answer themselves.
type Windows interface {
	// Window returns how many of the newest messages the sender serves, or 0 if
	// that is unknown. It must not wait.
	Window(s moldcast.Session) uint64
}

// dutyTime is how long an ignored request is remembered.
const dutyTime = 2 * time.Second

// ignored is a hash table of the requests that were left to the sender. It
// holds only the time until which a slot is taken. A collision can therefore
// cause a needless answer, but a retry is never ignored.
type ignored [4093]moldcast.Instant

// senderAnswers reports whether r is left to the sender.
func (s *Server) senderAnswers(now moldcast.Instant, r request, v View) bool {
	if s.cfg.Duty != BeyondWindow || s.cfg.Windows == nil {
		return false
	}
	_, head := v.Bounds()
	hash := uint64(r.First)<<24 | uint64(r.from.Port())<<8 | uint64(r.from.Addr().As16()[15])
	until := &s.ignored[hash%uint64(len(s.ignored))]
	if now < *until || r.First >= head || uint64(head-r.First) > s.cfg.Windows.Window(r.Session) {
		return false
	}
	*until = now + moldcast.Instant(dutyTime)
	return true
}
