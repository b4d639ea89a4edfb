package dissect

import "github.com/moldtape/moldtape/moldcast"

// DecodeEthernet is the entry for frames that come from a live interface instead of a file, as in the passive capture
// of package mcast. It sets p to the UDP datagram in a frame that was received at the given time. It returns false for another
// protocol, and for a fragment that completes nothing. p.Payload is valid until the next call. If verified is set, the
// checksum of a UDP header that is not in a tunnel is taken as right.
//
// A datagram whose fragments never arrive is not reported. Memory is allocated only until the buffers for fragments have
// grown, and they are bounded.
func (d *Decoder) DecodeEthernet(data []byte, at moldcast.Stamp, verified bool, p *Packet) bool {
	// Nobody calls NextIncomplete for a live interface.
	d.frag.incomplete = d.frag.incomplete[:0]
	d.verified = verified
	return d.Decode(&Frame{Data: data, Stamp: at, Link: LinkEthernet}, p)
}
