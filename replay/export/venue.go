package export

import (
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file writes the packets of feeds other than MoldUDP64.
//
// A control packet belongs to the range that holds the message after it. The control packets after the
// last message belong to the range that reaches it. So adjacent ranges lose no control packet.
// At the border of two days or periods, its time decides.

// Native reports whether the export of a feed has the venue's own packets, with its control packets.
func (c *Config) Native(f moldcast.Feed) bool {
	return f.Name != moldcast.DefaultFeed && c.Format.HasFrames() && !c.AsMoldUDP64
}

func (x *exporter) openVenue() (err error) {
	f, from := x.view.Feed(), x.Range.First
	if f.Name == moldcast.DefaultFeed {
		return nil
	}
	if from <= x.view.Extent().First {
		from = 0 // Control packets may precede all numbers.
	}
	x.controls = feed.NewControls(len(x.view.Groups()), func() feed.ControlCursor { return x.view.Controls(from) })
	if x.Native(f) {
		x.encoder, err = feed.NewEncoder(f, x.view.Ref().Session)
	}
	return err
}

// writePiece writes p after the control packets that precede it.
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
			return nil
		}
		x.report.Packets++
		part := p.Cut(min(x.encoder.Fit(&p), x.controls.Fit(&p)))
		x.datagram = x.encoder.Append(x.datagram[:0], &part)
		if err := x.writer.WriteDatagram(part.Time, x.datagram); err != nil {
			return fmt.Errorf("message %d: %w", part.First, err)
		}
	}
	return nil
}

// writeLastControls writes the control packets of the range that follow its last piece.
func (x *exporter) writeLastControls(ctx context.Context, held moldcast.Range) error {
	last := x.Range.Next
	if last >= held.Next {
		last = math.MaxUint64
	} else if x.Until == 0 {
		last--
	}
	return x.writeControls(ctx, last, math.MaxInt64)
}

// writeControls writes the control packets before a piece. If the format cannot hold them, it only counts them.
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

func (x *exporter) writeControl(m moldcast.ControlPacket) error {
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
	if len(x.datagram) == 0 {
		return nil
	}
	x.report.Packets++
	if err := x.writer.WriteDatagram(m.Stamp, x.datagram); err != nil {
		return fmt.Errorf("the packet before message %d: %w", m.Next, err)
	}
	return nil
}
