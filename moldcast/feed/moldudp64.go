package feed

import (
	"bytes"

	"github.com/moldtape/moldtape/moldcast"
)

// MoldUDP64 is the framing of NASDAQ MoldUDP64 1.00. Package moldcast has its layout.
type MoldUDP64 struct {
	// Feed says where a sender deviates from the specification.
	Feed moldcast.Feed
}

// Properties implements Framing.
func (m MoldUDP64) Properties() Properties {
	m.Feed.EnsureDefaults()
	return Properties{Feed: m.Feed}
}

// Parse implements Framing. The errors are those of moldcast.Parse.
func (m MoldUDP64) Parse(b []byte, p *Packet) (err error) {
	p.Header = nil
	p.Packet, err = moldcast.Parse(b)
	if m.Feed.Heartbeats != moldcast.HeartbeatLast {
		return err
	}
	// Before its first message, such a sender has the last sequence 0.
	var zeros [moldcast.HeaderSize - moldcast.SessionSize]byte
	if err == moldcast.ErrSeqZero && bytes.Equal(b[moldcast.SessionSize:], zeros[:]) {
		p.Session, p.Kind, err = moldcast.Session(b), moldcast.Heartbeat, nil
	}
	if p.Kind == moldcast.Heartbeat {
		if p.First++; p.First == 0 {
			return moldcast.ErrSeqOverflow
		}
	}
	return err
}

// Append implements Framing.
func (m MoldUDP64) Append(dst []byte, p *Packet) []byte {
	first, count := p.First, uint16(p.Msgs.Len())
	switch {
	case p.Kind == moldcast.End:
		count = moldcast.EndCount
	case p.Kind == moldcast.Heartbeat && m.Feed.Heartbeats == moldcast.HeartbeatLast:
		first--
	}
	return append(moldcast.AppendHeader(dst, p.Session, first, count), p.Msgs.Framed()...)
}
