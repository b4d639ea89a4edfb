package feed

import (
	"errors"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// Raw is the framing of any other feed. Each datagram is one message. Parse leaves
// First at 0, and the receiver numbers the datagrams as they arrive, separately for
// each line (copy of the feed). So the loss of a datagram in the network goes unnoticed.
type Raw struct{}

var errTooLong = errors.New("longer than 65,535 bytes")

// Properties implements Framing.
func (Raw) Properties() Properties {
	return Properties{
		Name: "raw", Covers: CoversLine, Counts: CountsArrivals, Restart: RestartSequence, Heartbeats: HeartbeatNone,
		Lasts:          moldcast.LastsDay,
		Retransmission: "unknown", Snapshot: "unknown", Endless: true, MaxCount: 1, MayBeSBE: true, AcceptsAny: true,
	}
}

// Parse implements Framing.
func (Raw) Parse(b []byte, p *Packet) error {
	if len(b) > math.MaxUint16 {
		return errTooLong
	}
	p.begin(b)
	p.add(b)
	return nil
}

// Append implements Framing.
func (Raw) Append(dst []byte, p *Packet) []byte { return appendBare(dst, p.Msgs) }
