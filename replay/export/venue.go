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
// A mark belongs to the range that holds the message after it. The marks after the
// last message belong to the range that reaches it. So adjacent ranges lose no mark.

// Native reports whether the export of a feed has the venue's own packets, with its marks.
func (c *Config) Native(f moldcast.Feed) bool {
	return f.Name != moldcast.DefaultFeed && c.Format.HasFrames() && !c.AsMoldUDP64
}

func (x *exporter) openVenue() (err error) {
	f, from := x.view.Feed(), x.Range.First
	if f.Name == moldcast.DefaultFeed {
		return nil
	}
	if from <= x.view.Extent().First {
		from = 0 // Marks may precede all numbers.
	}
	x.marks = feed.NewMarks(len(x.view.Groups()), func() feed.MarkCursor { return x.view.Marks(from) })
	if x.Native(f) {
		x.encoder, err = feed.NewEncoder(f, x.view.Ref().Session)
	}
	return err
}

// writePiece writes p after the marks that precede it.
func (x *exporter) writePiece(ctx context.Context, p moldcast.Piece) error {
	for p.Msgs.Len() > 0 {
		if err := x.writeMarks(ctx, p.First, p.Time); err != nil {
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
		part := p.Cut(min(x.encoder.Fit(&p), x.marks.Fit(&p)))
		x.datagram = x.encoder.Append(x.datagram[:0], &part)
		if err := x.writer.WriteDatagram(part.Time, x.datagram); err != nil {
			return fmt.Errorf("message %d: %w", part.First, err)
		}
	}
	return nil
}

// writeLastMarks writes the marks of the range that follow its last piece.
func (x *exporter) writeLastMarks(ctx context.Context, held moldcast.Range) error {
	if x.Range.Next < held.Next {
		return x.writeMarks(ctx, x.Range.Next-1, math.MaxInt64)
	}
	return x.writeMarks(ctx, math.MaxUint64, math.MaxInt64)
}

// writeMarks writes the marks before a piece. If the format cannot hold them, it only counts them.
func (x *exporter) writeMarks(ctx context.Context, first moldcast.Seq, at moldcast.Stamp) error {
	for x.marks != nil {
		m, ok, err := x.marks.Before(first, at)
		if !ok {
			return err
		}
		if err := x.writeMark(m); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

func (x *exporter) writeMark(m moldcast.Mark) error {
	switch {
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
	x.datagram = x.encoder.AppendMark(x.datagram[:0], m)
	if len(x.datagram) == 0 {
		return nil
	}
	x.report.Packets++
	if err := x.writer.WriteDatagram(m.Stamp, x.datagram); err != nil {
		return fmt.Errorf("the packet before message %d: %w", m.Next, err)
	}
	return nil
}
