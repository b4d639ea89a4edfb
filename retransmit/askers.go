package retransmit

import (
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
)

// maxAskers bounds the table. A client that is forgotten asks again after its next repair.
const maxAskers = 4096

// askers are the sockets that have requested the unchecked joins; see moldcast.AskCount. A recording
// may get a join at any time, and such a client must learn of it together with its messages.
// The table serves the clients behind a proxy, which replaces moldcast.AskTTL.
type askers map[netip.AddrPort]bool

// note reports whether the sender of an admitted request has asked, now or before.
func (a askers) note(r request) bool {
	if r.Count == moldcast.AskCount && !a[r.from] {
		if len(a) == maxAskers {
			clear(a)
		}
		a[r.from] = true
	}
	return a[r.from]
}
