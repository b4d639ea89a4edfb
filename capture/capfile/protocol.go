package capfile

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
)

// Protocol is the framing of a stream.
type Protocol uint8

// The known protocols. The zero value means none.
const (
	MoldUDP64 Protocol = iota + 1
	IEXTP
)

func (p Protocol) String() string {
	switch p {
	case MoldUDP64:
		return "moldudp64"
	case IEXTP:
		return "iex-tp"
	}
	return "none"
}

// iexHeader is the size of an IEX-TP header. The package doc describes its layout.
const iexHeader = 40

var errIEX = errors.New("no IEX-TP header")

// Parse reads one downstream packet. A MoldUDP64 packet aliases b. An IEX-TP packet
// aliases *scratch, where its lengths are converted to big-endian. If the error is
// moldcast.ErrTrailing, b may hold several packets: see Split.
func (p Protocol) Parse(b []byte, scratch *[]byte) (moldcast.Packet, error) {
	if p == IEXTP {
		return parseIEX(b, scratch)
	}
	return moldcast.Parse(b)
}

// Split returns the datagrams that receive offload has merged into b. It returns
// nil unless b consists exactly of two or more valid packets.
func (p Protocol) Split(b []byte, scratch *[]byte) (parts [][]byte) {
	if p.firstSize(b) >= len(b) {
		return nil
	}
	var session moldcast.Session
	for len(b) > 0 {
		size := min(p.firstSize(b), len(b))
		packet, err := p.Parse(b[:size], scratch)
		if err != nil {
			return nil
		}
		// Garbage easily passes for a heartbeat, so another session needs more evidence.
		newSession := Plausible(packet.Session) && (packet.Kind == moldcast.Data || packet.First == 1)
		if len(parts) > 0 && packet.Session != session && !newSession {
			return nil
		}
		session, parts, b = packet.Session, append(parts, b[:size]), b[size:]
	}
	return parts
}

// firstSize returns the size that the first packet in b claims, or len(b) if it has no header.
func (p Protocol) firstSize(b []byte) int {
	switch {
	case p == IEXTP && hasIEX(b):
		return iexHeader + int(binary.LittleEndian.Uint16(b[12:]))
	case p == IEXTP, len(b) < moldcast.HeaderSize:
		return len(b)
	}
	size, count := moldcast.HeaderSize, be.Uint16(b[18:])
	for ; count != moldcast.EndCount && count > 0 && size+moldcast.LengthSize <= len(b); count-- {
		size += moldcast.LengthSize + int(be.Uint16(b[size:]))
	}
	return size
}

// hasIEX reports whether b begins as an IEX-TP header does.
func hasIEX(b []byte) bool { return len(b) >= iexHeader && b[0] == 1 && b[1] == 0 && b[3] >= 0x80 }

func parseIEX(b []byte, scratch *[]byte) (moldcast.Packet, error) {
	le := binary.LittleEndian
	if !hasIEX(b) {
		return moldcast.Packet{}, errIEX
	}
	size, count := int(le.Uint16(b[12:])), int(le.Uint16(b[14:]))
	body := b[iexHeader:]
	switch {
	case size > len(body):
		return moldcast.Packet{}, moldcast.ErrTruncated
	case size < len(body), count == 0 && size > 0:
		return moldcast.Packet{}, moldcast.ErrTrailing
	}
	p := moldcast.Packet{First: moldcast.Seq(le.Uint64(b[24:]))}
	copy(p.Session[:], fmt.Appendf(nil, "%08x  ", le.Uint32(b[8:])))
	if p.First == 0 {
		return moldcast.Packet{}, moldcast.ErrSeqZero
	}
	if count == 0 {
		p.Kind = moldcast.Heartbeat
		return p, nil
	}
	if uint64(p.First) > ^uint64(0)-uint64(count) {
		return moldcast.Packet{}, moldcast.ErrSeqOverflow
	}
	out := append((*scratch)[:0], body...)
	*scratch = out
	for i, at := 0, 0; i < count; i++ {
		if len(out)-at < 2 {
			return moldcast.Packet{}, moldcast.ErrTruncated
		}
		n := int(le.Uint16(out[at:]))
		out[at], out[at+1] = out[at+1], out[at]
		if at += 2 + n; at > len(out) {
			return moldcast.Packet{}, moldcast.ErrTruncated
		}
	}
	m, err := moldcast.ParseMessages(out, count)
	if err != nil {
		return moldcast.Packet{}, err
	}
	p.Msgs = m
	return p, nil
}
