// Package export writes a range of a recording to a file, in any format of package capfile.
// It also writes CSV and Parquet tables, from order books or from the fields of messages; see [WriteTable].
package export

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/userfile"
)

// Config configures an export.
type Config struct {
	File   string // It is compressed if the name ends in .gz or .zst.
	Files  userfile.Rules
	Format capfile.Format

	AsMoldUDP64 bool // convert the packets of another feed in pcap and pcapng

	// Range must overlap the recording, unless that has no messages at all. The parts of it outside the recording count as
	// holes, which are missing messages.
	Range      moldcast.Range
	AllowHoles bool // skip missing and damaged messages instead of failing

	Since, Until moldcast.Stamp // bound the heartbeats and the like before and after the range; see span.Span.Bounds

	// Group is the destination of all packets in pcap and pcapng. The default is
	// the group of the first line, or of its own line if the recording holds only one, or else capfile.DefaultGroup.
	Group netip.AddrPort

	Progress func(done, total uint64) // in sequence numbers; required
}

// For returns c with the range and the time bounds of a selected part of a recording.
func (c Config) For(s span.Span) Config {
	c.Range = s.Seqs
	c.Since, c.Until = s.Bounds()
	return c
}

// Report is the result of `export --json`.
type Report struct {
	Channel  string          `json:"channel"`
	Session  string          `json:"session"`
	Take     int             `json:"take"`
	File     string          `json:"file"`
	Format   capfile.Format  `json:"format"`
	FirstSeq moldcast.Seq    `json:"first_seq"` // of the range
	NextSeq  moldcast.Seq    `json:"next_seq"`  // one past the range
	Packets  uint64          `json:"packets"`
	Messages uint64          `json:"messages"`
	Bytes    uint64          `json:"bytes"`          // of the messages, without framing
	Group    netip.AddrPort  `json:"group,omitzero"` // the destination of its packets, in a file with several recordings
	Holes    int             `json:"holes"`          // how many were skipped
	HoleList []moldcast.Hole `json:"hole_list,omitempty"`

	Unsequenced        uint64 `json:"unsequenced"`         // packets without a sequence number that were written
	UnsequencedOmitted uint64 `json:"unsequenced_omitted"` // such packets that the format cannot hold
}

// An exporter copies the packets of one recording to a capture file or a message file. It fails at the first hole unless
// AllowHoles is set, so that nobody takes an incomplete file for a complete one.
type exporter struct {
	Config
	view   *store.View
	writer *capfile.MessageWriter
	report Report

	controls *feed.Controls // the stored packets that use no sequence number, such as heartbeats; nil for MoldUDP64
	encoder  *feed.Encoder  // nil unless the venue's own packets are written; see Config.Native
	datagram []byte
}

// Export writes the range. The file gets its name only when it is complete, so an
// earlier file survives an error.
func Export(ctx context.Context, v *store.View, cfg Config) (Report, error) {
	if v.Info().IsFixture && !cfg.Format.HasFrames() && !cfg.AllowHoles {
		const text = "the format %s cannot mark a fixture, so the file could pass for a whole session; want pcap or pcapng, or add --allow-holes"
		return Report{}, fmt.Errorf(text, cfg.Format)
	}
	out, err := cfg.Files.CreateCompressed(cfg.File)
	if err != nil {
		return Report{}, err
	}
	defer out.Discard()
	writer, err := cfg.newMessageWriter(out.Writer, v)
	if err != nil {
		return Report{}, err
	}
	x := newExporter(v, cfg)
	if err := x.run(ctx, writer); err != nil {
		return Report{}, err
	}
	return x.report, out.Commit()
}

func (c *Config) newMessageWriter(w io.Writer, v *store.View) (*capfile.MessageWriter, error) {
	if !c.Format.HasFrames() {
		return capfile.NewMessageWriter(w, c.Format)
	}
	frames, err := c.newFrameWriter(w, v.Info().IsFixture)
	return capfile.NewFramingWriter(frames), err
}

func (c *Config) newFrameWriter(w io.Writer, hasFixture bool) (*capfile.Writer, error) {
	frames, err := capfile.NewWriter(w, c.Format)
	if err == nil && hasFixture {
		frames.MarkAsFixture()
	}
	return frames, err
}

func newExporter(v *store.View, cfg Config) *exporter {
	ref := v.Ref()
	x := &exporter{Config: cfg, view: v, report: Report{
		Channel: ref.Channel, Session: ref.Session.String(), Take: ref.Take,
		File: cfg.File, Format: cfg.Format, FirstSeq: cfg.Range.First, NextSeq: cfg.Range.Next,
	}}
	x.Group = x.group()
	return x
}

// run writes the whole range to w.
func (x *exporter) run(ctx context.Context, w *capfile.MessageWriter) error {
	ref := x.view.Ref()
	x.writer = w
	w.Session = ref.Session
	w.Group = x.Group
	if err := x.write(ctx); err != nil {
		return fmt.Errorf("%v: %w", ref, err)
	}
	// Only an export of the venue's own packets needs the unsequenced ones. This is checked last, because their damage is only
	// found when they are read.
	if lost := x.view.Info().UnsequencedLost; lost > 0 && x.encoder != nil && !x.AllowHoles {
		return fmt.Errorf("%v: %d unsequenced packets are lost or damaged; run `moldtape verify`; --allow-holes leaves them out", ref, lost)
	}
	return nil
}

// group chooses one destination for all packets. Each message is stored from only
// one line, so packets to their original groups would leave gaps on every group.
func (x *exporter) group() netip.AddrPort {
	if x.Group.IsValid() {
		return x.Group
	}
	for _, recorded := range replay.OwnLines(x.view, x.view.Groups()) {
		if group, err := netip.ParseAddrPort(recorded); err == nil {
			return group
		}
	}
	return capfile.DefaultGroup
}

// write writes the range, and treats what lies before and after the recording as holes.
func (x *exporter) write(ctx context.Context) error {
	held := x.view.Extent()
	if err := x.openVenue(); err != nil { // It prepares x.controls and x.encoder, unless the feed is MoldUDP64.
		return err
	}
	inside := x.Range.Intersect(held)
	if x.Range.Empty() {
		inside = x.Range // It keeps its position, so that before and after are empty too.
	}
	before := moldcast.Range{First: x.Range.First, Next: inside.First}
	if err := x.skip(before, moldcast.NotCaptured, fmt.Sprintf("the recording begins at %d", held.First)); err != nil {
		return err
	}
	if err := x.copy(ctx, inside); err != nil {
		return err
	}
	after := moldcast.Range{First: inside.Next, Next: x.Range.Next}
	if err := x.skip(after, moldcast.NotCaptured, fmt.Sprintf("the recording ends at %d", held.Next-1)); err != nil {
		return err
	}
	if err := x.writeLastControls(ctx, held); err != nil {
		return err
	}
	end, ended := x.view.Ended()
	reachesEnd := ended && end == x.Range.Next && x.report.Messages > 0
	if reachesEnd && x.encoder == nil { // With an encoder, the venue's own End of Session is among the control packets.
		if err := x.writer.WriteEnd(end); err != nil {
			return err
		}
	}
	return x.writer.Flush()
}

// copy writes a range that lies within the recording.
func (x *exporter) copy(ctx context.Context, rest moldcast.Range) error {
	for c := x.view.Scan(rest.First); !rest.Empty() && ctx.Err() == nil; {
		block, err := c.NextBlock()
		if missing, ok := errors.AsType[*moldcast.HoleError](err); ok {
			h := missing.Hole
			if err := x.skip(h.Range.Intersect(rest), h.Reason, string(h.Reason)); err != nil {
				return err
			}
			rest.First = max(rest.First, h.Range.Next)
			continue
		}
		switch {
		case err == io.EOF:
			return fmt.Errorf("the recording ends at message %d, before %d: %w", rest.First, rest.Next, io.ErrUnexpectedEOF)
		case err != nil:
			return err
		case block[0].First != rest.First:
			return fmt.Errorf("the archive returned message %d instead of %d", block[0].First, rest.First)
		}
		if err := x.writeBlock(ctx, moldcast.Below(block, rest.Next)); err != nil {
			return err
		}
		rest.First = min(c.Seq(), rest.Next)
		x.Progress(uint64(rest.First-x.Range.First), x.Range.Len())
	}
	return ctx.Err()
}

// writeBlock writes consecutive packets.
func (x *exporter) writeBlock(ctx context.Context, block []moldcast.Piece) error {
	for i := range block {
		msgs := block[i].Msgs
		x.report.Messages += uint64(msgs.Len())
		x.report.Bytes += msgs.PayloadBytes()
	}
	if isMoldUDP64 := x.controls == nil; isMoldUDP64 { // Nothing has to be merged in between the packets.
		x.report.Packets += uint64(len(block))
		return x.writer.WriteBlock(block)
	}
	for i := range block {
		if err := x.writePiece(ctx, block[i]); err != nil {
			return err
		}
	}
	return nil
}

// skip adds a hole to the report, or fails with the explanation if holes are not allowed.
func (x *exporter) skip(r moldcast.Range, reason moldcast.HoleReason, explanation string) error {
	if r.Empty() {
		return nil
	}
	if x.AllowHoles {
		x.report.Holes++
		x.report.HoleList = append(x.report.HoleList, moldcast.Hole{Range: r, Reason: reason})
		return nil
	}
	advice := "--allow-holes leaves it out"
	if reason == moldcast.Pruned {
		advice += fmt.Sprintf(", and --from-seq %d begins after all pruned messages", x.view.Joinable())
	}
	return fmt.Errorf("hole %v (%s)%s; %s", r, explanation, reason.Advice(), advice)
}
