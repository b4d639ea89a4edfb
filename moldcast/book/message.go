package book

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// Message is a copy of all that books need of a message.
type Message struct {
	Seq     moldcast.Seq
	Time    moldcast.Stamp // of the venue; 0 if the message is malformed or of an unknown type
	Arrival moldcast.Stamp

	data    [44]byte // No type has a field for books beyond these.
	unknown bool
	watched bool // while it is queued
}

// Decode stores in m the message data, which has the sequence seq and is part of p. Any bytes are safe.
func (bs *Books) Decode(m *Message, data []byte, seq moldcast.Seq, p *moldcast.Piece) {
	m.Seq = seq
	m.Arrival = p.Arrival
	m.Time = 0
	m.unknown = len(data) > 0 && bs.sizes[data[0]] == 0
	if len(data) == 0 || m.unknown || len(data) < bs.sizes[data[0]] {
		return
	}
	copy(m.data[:], data)
	if bs.cfg.Protocol != ITCH {
		m.Time = max(0, moldcast.Stamp(le.Uint64(data[2:])))
	} else if timeOfDay, ok := itch.Timestamp(data); ok {
		m.Time = bs.cfg.Calendar.At(timeOfDay, p.Time)
	}
}

// Stream is the same for the messages that the venue sends in the order of their times.
// Those are all messages in ITCH, and those of one symbol at IEX.
func (bs *Books) Stream(m *Message) uint64 {
	if bs.cfg.Protocol == ITCH || m.Time == 0 || m.data[0] == 'S' {
		return 0
	}
	return le.Uint64(m.data[10:])
}

// Stream is that of the messages of an IEX book.
func (b *Book) Stream() uint64 { return le.Uint64([]byte(b.Symbol + "        ")) }
