package capfile

import (
	"bufio"
	"fmt"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
)

// DefaultGroup is the destination of written frames if the real one is unknown.
var DefaultGroup = netip.MustParseAddrPort("239.255.0.1:26400")

// A MessageWriter writes messages to a file in any Format, so that its caller need not know the formats. It takes them as
// pieces: consecutive messages that arrived together, with their time. It buffers, so call Flush at the end.
type MessageWriter struct {
	// Session and Group go into the headers of pcap and pcapng. They may change between writes.
	Session moldcast.Session
	Group   netip.AddrPort

	format  Format
	buffer  *bufio.Writer
	frames  FrameWriter // nil unless the format has frames
	scratch []byte
	latest  moldcast.Stamp // the highest time written
}

// A FrameWriter takes datagrams as a Writer does.
type FrameWriter interface {
	Write(stamp moldcast.Stamp, dst netip.AddrPort, payload ...[]byte) error
	Flush() error
}

// NewFramingWriter returns a MessageWriter that passes its datagrams to frames.
func NewFramingWriter(frames FrameWriter) *MessageWriter {
	return &MessageWriter{Group: DefaultGroup, frames: frames}
}

// NewMessageWriter returns a writer to w. Its Group is DefaultGroup.
func NewMessageWriter(w io.Writer, format Format) (m *MessageWriter, err error) {
	m = &MessageWriter{Group: DefaultGroup, format: format, buffer: bufio.NewWriterSize(w, writeBuffer)}
	if format.HasFrames() {
		m.frames, err = NewWriter(m.buffer, format)
	}
	return m, err
}

// Write writes the messages of p. In pcap and pcapng they become one MoldUDP64 packet.
// If a message is empty and the format is BinaryFile, Write stops there with errEmptyMessage.
func (m *MessageWriter) Write(p moldcast.Piece) error { return m.write(&p) }

// WriteBlock is Write for many pieces.
func (m *MessageWriter) WriteBlock(pieces []moldcast.Piece) error {
	for i := range pieces {
		if err := m.write(&pieces[i]); err != nil {
			return err
		}
	}
	return nil
}

func (m *MessageWriter) write(p *moldcast.Piece) error {
	if m.frames != nil {
		m.latest = max(m.latest, p.Time)
		return m.writeFrame(p.Time, p.First, uint16(p.Msgs.Len()), p.Msgs.Framed())
	}
	for seq, rest := p.First, p.Msgs; rest.Len() > 0; seq++ {
		framed := rest.Framed()
		out := rest.Next() // The format Raw writes the message as it is.
		switch m.format {
		case BinaryFile:
			if len(out) == 0 {
				return fmt.Errorf("message %d: %w", seq, errEmptyMessage)
			}
			out = framed[:moldcast.LengthSize+len(out)] // BinaryFILE has the framing of MoldUDP64.
		case NDJSON:
			m.scratch = appendNDJSON(m.scratch[:0], Message{
				Seq: seq, Time: p.Time, Arrival: p.Arrival, Line: p.Line, Flags: p.Flags, More: rest.Len() > 0, Data: out,
			})
			out = m.scratch
		}
		if _, err := m.buffer.Write(out); err != nil {
			return err
		}
	}
	return nil
}

// WriteEnd writes an End of Session with the time of the latest piece. next
// is one past the last message. Only pcap and pcapng can hold it; other formats ignore it.
func (m *MessageWriter) WriteEnd(next moldcast.Seq) error {
	if m.frames == nil {
		return nil
	}
	return m.writeFrame(m.latest, next, moldcast.EndCount, nil)
}

// WriteDatagram writes a packet of any feed. The format must be pcap or pcapng.
func (m *MessageWriter) WriteDatagram(at moldcast.Stamp, datagram []byte) error {
	return m.frames.Write(at, m.Group, datagram)
}

// writeFrame writes one MoldUDP64 packet. framed holds its messages, each after its length.
func (m *MessageWriter) writeFrame(at moldcast.Stamp, seq moldcast.Seq, count uint16, framed []byte) error {
	m.scratch = moldcast.AppendHeader(m.scratch[:0], m.Session, seq, count)
	if err := m.frames.Write(at, m.Group, m.scratch, framed); err != nil {
		return fmt.Errorf("message %d: %w", seq, err)
	}
	return nil
}

// Flush writes the buffered data. It may be called at any time.
func (m *MessageWriter) Flush() error {
	if m.frames != nil {
		return m.frames.Flush()
	}
	return m.buffer.Flush()
}
