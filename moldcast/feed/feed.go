// Package feed reads and writes the datagrams of market data feeds. Each venue
// has its own framing, and the receiver sees only the resulting packets.
package feed

import "github.com/moldtape/moldtape/moldcast"

// Framing reads and writes the datagrams of one venue's feed.
type Framing interface {
	// Parse reads a whole datagram into p, or returns an error. p aliases b.
	// Parse does not allocate.
	Parse(b []byte, p *Packet) error

	// Append writes the datagram that Parse read, byte for byte.
	Append(dst []byte, p *Packet) []byte

	// Properties returns how the feed numbers and repeats its messages.
	Properties() Properties
}

// Packet is a datagram of any feed. In a heartbeat, First is always the next
// sequence: a framing converts it if the venue sends the last one.
type Packet struct {
	moldcast.Packet

	// Header holds the header bytes that cannot be derived from the other
	// fields. It is empty for MoldUDP64.
	Header []byte
}

// Properties describe how a feed numbers and repeats its messages.
type Properties struct {
	moldcast.Feed // is stored with each recording

	// Window is the number of newest messages that the venue retransmits.
	// It is 0 if the venue states no limit.
	Window uint64
}
