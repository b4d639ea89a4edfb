package receiver

import (
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

const maxLineSenders = 16

// Senders describes who has sent on a line. It ignores the sessions that are not wanted.
type Senders struct {
	Addrs []netip.Addr     // the first 16, in the order of their appearance
	Since moldcast.Instant // of the first message, or 0

	// ChangedAt is when messages of a unit last came from another address than before, or 0.
	ChangedAt moldcast.Instant
	From, To  netip.Addr // of that change

	Resends bool // the line has carried a marked retransmission, which counts for nothing above

	ofUnit [256]netip.Addr // has sent the newest messages; higher units share the places
}

// Senders returns the senders of a line. The caller must not change them.
func (r *Receiver) Senders(line int) *Senders { return &r.senders[line] }

func (s *Senders) note(now moldcast.Instant, p *merge.Packet) {
	addr, last := p.Sender.Addr(), &s.ofUnit[uint8(p.Unit)]
	if p.Resent {
		s.Resends = true
		return
	}
	if addr == *last {
		return
	}
	if len(s.Addrs) < maxLineSenders && !slices.Contains(s.Addrs, addr) {
		s.Addrs = append(s.Addrs, addr)
	}
	if p.Kind != moldcast.Data {
		return
	}
	if s.Since == 0 {
		s.Since = now
	}
	if last.IsValid() {
		s.ChangedAt = now
		s.From = *last
		s.To = addr
	}
	*last = addr
}
