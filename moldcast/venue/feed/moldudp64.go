package feed

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// MoldUDP64 is the framing of NASDAQ MoldUDP64 1.00. Package moldcast has its layout.
// UTP, ASX and JPX use it too.
type MoldUDP64 struct{}

// Properties implements Framing.
func (MoldUDP64) Properties() Properties {
	return Properties{
		Name: moldcast.DefaultFeed, Covers: CoversChannel, Counts: CountsMessages, Restart: RestartSession, Heartbeats: HeartbeatNext,
		Lasts:          moldcast.LastsDay,
		Retransmission: "UDP requests; the window is not stated",
		Snapshot:       "GLIMPSE over TCP; its last message has the next sequence",
		Requests:       true, Quiet: time.Second, MaxCount: moldcast.MaxCount,
	}
}

// Parse implements Framing. The errors are those of moldcast.Parse.
func (MoldUDP64) Parse(b []byte, p *Packet) error {
	p.begin(nil) // No datagram is kept, because Append can rebuild each one from the fields.
	return moldcast.ParseInto(&p.Packet, b)
}

// Append implements Framing.
func (MoldUDP64) Append(dst []byte, p *Packet) []byte {
	count := uint16(p.Msgs.Len())
	if p.Kind == moldcast.End {
		count = moldcast.EndCount
	}
	return append(moldcast.AppendHeader(dst, p.Session, p.First, count), p.Msgs.Framed()...)
}
