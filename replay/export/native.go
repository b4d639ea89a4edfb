package export

import (
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file exports the recordings of feeds other than MoldUDP64. To write what the venue has sent, it encodes the venue's
// headers again, and merges in the control packets. Those use no sequence number, such as heartbeats, and the archive
// stores them apart from the messages.
//
// A control packet belongs to the range that holds the message after it. Those after the last message belong to the range
// that reaches the end. So the exports of adjacent ranges lose no control packet. If a range was selected by a date or by
// times, the time of the control packet decides at its borders: Config.Since and Config.Until bound it, unless they are 0.
//
// An exporter copies the messages Range of one recording (view) to a file (writer), and counts what it writes in report.
// openVenue gives it controls, which reads the control packets in order, and encoder, which rebuilds the venue's datagrams.
// The encoder is nil if the file does not get the venue's own packets. No control packet is written then, and the report counts
// the omitted unsequenced ones, which carry data.

// Native reports whether the export of a feed has the venue's own packets, with its control packets.
func (c *Config) Native(f moldcast.Feed) bool {
	return f.Name != moldcast.DefaultFeed && c.Format.HasFrames() && !c.AsMoldUDP64
}

// openVenue prepares the control packets and the encoder. It does nothing for MoldUDP64.
func (x *exporter) openVenue() (err error) {
	f, from := x.view.Feed(), x.Range.First
	if f.Name == moldcast.DefaultFeed {
		return nil
	}
	if from <= x.view.Extent().First {
		from = 0 // Control packets may precede the first stored message.
	}
	x.controls = feed.NewControls(len(x.view.Groups()), func() feed.ControlCursor { return x.view.Controls(from) })
	if x.Native(f) {
		x.encoder, err = feed.NewEncoder(f, x.view.Ref().Session)
	}
	return err
}

// writePiece writes the stored messages of one packet, after the control packets that precede them.
func (x *exporter) writePiece(ctx context.Context, p moldcast.Piece) error {
	for p.Msgs.Len() > 0 {
		if err := x.writeControls(ctx, p.First, p.Time); err != nil {
			return err
		}
		if x.encoder == nil {
			x.report.Packets++
			return x.writer.Write(p)
		}
		if x.encoder.IsRemainder(p.Msgs) {
			return nil // The range begins within a datagram that was stored whole, and its rest cannot be encoded alone.
		}
		x.report.Packets++
		// A repaired packet may be too large for one datagram, or span a control packet. It is then written in parts.
		part := p.Cut(min(x.encoder.Fit(&p), x.controls.Fit(&p)))
		x.datagram = x.encoder.Append(x.datagram[:0], &part)
		if err := x.writer.WriteDatagram(part.Time, x.datagram); err != nil {
			return fmt.Errorf("message %d: %w", part.First, err)
		}
	}
	return nil
}

// writeLastControls writes the control packets of the range that follow its last message. held is the whole recording.
func (x *exporter) writeLastControls(ctx context.Context, held moldcast.Range) error {
	last := x.Range.Next
	if last >= held.Next {
		last = math.MaxUint64 // The range reaches the end, and so has all that remain.
	} else if x.Until == 0 {
		last-- // The control packets before the message Range.Next belong to the next range.
	}
	return x.writeControls(ctx, last, math.MaxInt64)
}

// writeControls writes the control packets that precede the message first, which arrived at the time at.
func (x *exporter) writeControls(ctx context.Context, first moldcast.Seq, at moldcast.Stamp) error {
	for x.controls != nil {
		m, ok, err := x.controls.Before(first, at)
		if !ok {
			return err
		}
		if err := x.writeControl(m); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// writeControl writes one control packet, unless it is outside the time bounds. If the format cannot hold it, it is at most
// counted.
func (x *exporter) writeControl(m moldcast.ControlPacket) error {
	// m.Next is the message after the control packet. The times matter only at the two ends of the range.
	tooEarly := m.Next <= x.Range.First && m.Stamp < x.Since
	tooLate := m.Next >= x.Range.Next && x.Until != 0 && m.Stamp >= x.Until
	switch {
	case tooEarly, tooLate:
		return nil
	case m.Kind == moldcast.End:
		if end, _ := x.view.Ended(); end != m.Next {
			return nil // The session has continued after it.
		}
	case m.Kind == moldcast.Unsequenced && x.encoder == nil:
		x.report.UnsequencedOmitted++
	case m.Kind == moldcast.Unsequenced:
		x.report.Unsequenced++
	}
	if x.encoder == nil {
		return nil
	}
	x.datagram = x.encoder.AppendControl(x.datagram[:0], m)
	if len(x.datagram) == 0 { // The feed has no datagram of this kind.
		return nil
	}
	x.report.Packets++
	if err := x.writer.WriteDatagram(m.Stamp, x.datagram); err != nil {
		return fmt.Errorf("the packet before message %d: %w", m.Next, err)
	}
	return nil
}
