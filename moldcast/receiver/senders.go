package receiver

import (
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// maxLineSenders bounds the list of a line, because anybody can send to a group.
const maxLineSenders = 16

// Senders lists the source addresses that one line (a multicast group of the feed) has carried, and the latest change from one
// to another. It is only for the operator's status and advice, and does not affect what is stored. Sessions that are not wanted
// are ignored.
type Senders struct {
	Addrs []netip.Addr     // the first 16 addresses, in the order of their appearance
	Since moldcast.Instant // when the first message arrived, or 0

	// ChangedAt is when messages of a unit last came from another address than before, or 0. A unit is one of the sequences
	// that share the line, and each may have its own sender.
	ChangedAt moldcast.Instant
	From, To  netip.Addr // of that change

	Resends bool // The line has carried a packet that is marked as resent. The other fields ignore such packets.

	ofUnit [256]netip.Addr // the sender of each unit's newest messages; units above 255 share the entries
}

// Senders returns the senders of a line. The caller must not change them.
func (r *Receiver) Senders(line int) *Senders { return &r.senders[line] }

// note updates s for a packet that has arrived on its line.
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
	if p.Kind != moldcast.Data { // The address of a heartbeat is listed, but only messages count as a change.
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
