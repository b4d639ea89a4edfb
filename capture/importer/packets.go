package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// readPackets calls each for every datagram of a capture file.
func (im *importer) readPackets(ctx context.Context, f *file, each func(*capfile.Packet) error) error {
	raw, err := f.open()
	if err != nil {
		return err
	}
	defer raw.Close()
	options := capfile.Options{Checksums: true, File: f.number, Timestamps: im.Timestamps.Source, Offset: im.Timestamps.Offset}
	r, err := capfile.NewReader(progressReader{raw, im}, options)
	if err != nil {
		return err
	}
	defer r.Close()
	defer func() {
		f.FrameNotes = r.Notes()
		if im.unusedTimes == "" {
			im.unusedTimes = r.UnusedTimestamps()
		}
	}()
	var p capfile.Packet
	for n := 0; ; n++ {
		if n%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if err := r.Read(&p); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if clock := im.wrongClocks[p.Dst]; clock != nil {
			clock.Correct(&p)
			f.hasWrongLine = true
		}
		if err := each(&p); err != nil {
			return err
		}
	}
}

// importCapture is the second pass over a capture file.
func (im *importer) importCapture(ctx context.Context, f *file, s *streams) error {
	f.lacksTimes = slices.ContainsFunc(f.FrameNotes, func(n capfile.Note) bool {
		return n.Kind == capfile.TimeMissing || n.Kind == capfile.TimeInterpolated
	})
	f.showsLines = !f.lacksTimes && !s.readsWrongLines
	c := captureReader{im: im, file: f, streams: s, out: merge.Packet{Origin: new(merge.Origin)}}
	err := im.readPackets(ctx, f, c.add)
	if err := c.release(0); err != nil {
		return err
	}
	err = cmp.Or(err, f.damage)
	bad, isBad := errors.AsType[*capfile.FormatError](err)
	switch {
	case err == nil, ctx.Err() != nil:
		return ctx.Err()
	case s.readsWrongLines: // The damage was reported with the other lines.
	case !isBad:
		im.report.faultf(f.Name, "%v; the rest of the file may not be imported", causeOf(err))
	case f.interrupted && (bad.Err == capfile.ErrTruncated || bad.Err == capfile.ErrCompressed):
		im.report.notef("%s was interrupted inside a record, at byte %d", f.Name, bad.Pos)
	default:
		problem := strings.TrimSuffix(bad.Err.Error()+": "+bad.Detail, ": ")
		im.faultAt(Fault{Position: bad.Pos, Frame: bad.Frame}, problem+"; nothing after this byte is imported")
	}
	return nil
}

// A captureReader passes the datagrams of one file to their channels.
type captureReader struct {
	im      *importer
	file    *file
	streams *streams

	flow    *capfile.Flow // of the current packet
	target  target        // of flow
	out     merge.Packet
	session moldcast.Session // of the last accepted packet
}

func (c *captureReader) add(p *capfile.Packet) error {
	flow, fault := c.streams.Judge(p)
	switch {
	case flow == nil, c.im.misplaced[p.Dst] != c.streams.readsWrongLines:
		return nil
	case fault != capfile.Whole:
		return c.reject(p, fault.String())
	}
	c.im.sorter.push(p, flow)
	return c.release(sortWindow - 1)
}

// release imports the earliest datagrams of the sorter, until at most so many are left.
func (c *captureReader) release(left int) error {
	for c.im.sorter.len() > left {
		d := c.im.sorter.pop()
		if d.flow != c.flow {
			c.flow, c.target = d.flow, c.streams.targets[d.flow]
		}
		if err := c.addPayload(&d.Packet, d.Payload); err != nil {
			return err
		}
	}
	return nil
}

// reject reports a fault of p. It returns nil, because the import continues.
func (c *captureReader) reject(p *capfile.Packet, reason string) error {
	c.im.faultAt(Fault{Position: p.Pos, Frame: p.Frame}, reason)
	return nil
}

// addMerged imports the packets that receive offload has merged. It rejects any other payload with cause.
func (c *captureReader) addMerged(p *capfile.Packet, cause error) error {
	parts := capfile.Split(c.flow.Feed, p.Payload, &c.out.Packet)
	if parts == nil {
		return c.reject(p, "malformed: "+cause.Error())
	}
	for _, part := range parts {
		if err := c.addPayload(p, part); err != nil {
			return err
		}
	}
	return nil
}

// addPayload imports the payload of p, or one part of it.
func (c *captureReader) addPayload(p *capfile.Packet, payload []byte) error {
	out, to := &c.out, c.target
	err := c.flow.Feed.Parse(payload, &out.Packet)
	if to.channel.feed.Covers == feed.CoversLine && len(to.channel.groups) > 1 {
		out.Unit = uint32(to.line) + 1
	}
	out.Line = int(to.line)
	out.Sender = p.Src
	out.Stamp = cmp.Or(p.Stamp, c.file.firstTime)
	isUntimed := out.Stamp == 0
	if isUntimed {
		out.Stamp = moldcast.StampOf(c.file.modified)
	}
	switch {
	case err != nil:
		return c.addMerged(p, err)
	case c.im.Session != nil && to.channel.sessionOf(out) != *c.im.Session:
		return nil
	case out.Session != c.session && len(c.im.Filter) == 0 && !capfile.Plausible(c.flow.Feed, out.Session):
		return c.reject(p, fmt.Sprintf("implausible session %x", [10]byte(out.Session)))
	}
	// Only an IPv6 datagram is long enough to need this check.
	for m := out.Msgs; len(m.Framed()) > moldcast.MaxMessage+moldcast.LengthSize; {
		if data := m.Next(); len(data) > moldcast.MaxMessage {
			return c.reject(p, errTooLong(data).Error())
		}
	}
	c.file.Packets++
	if capfile.IsWriter(p.Src.Addr()) {
		c.file.mayBeExport = true
	}
	c.session = out.Session
	*out.Origin = merge.Origin{Pos: p.Pos, Frame: p.Frame, Untimed: isUntimed, Arrival: cmp.Or(p.Arrival, out.Stamp), Line: to.line, IsExact: p.IsExact}
	out.Resent = (out.Resent || c.flow.Resends) && !to.isOrphan
	if out.Resent && out.Reset {
		return nil // It is the group's own.
	}
	isAnswer := to.line == moldcast.AnswerLine || out.Resent
	if isAnswer && !c.im.DryRun {
		out.Line = to.resender
		out.Origin.Flags = moldcast.Repaired
		return to.channel.addAnswer(out)
	}
	return to.channel.add(out)
}

// sessionOf returns the name by which --session selects p. In a dated feed, that selects a UTC day.
func (c *channel) sessionOf(p *merge.Packet) moldcast.Session {
	if c.feed.Dated() {
		return c.feed.DateName(p.Unit, p.Stamp)
	}
	return p.Session
}

func errTooLong(data []byte) error {
	return fmt.Errorf("the message has %d bytes, but the limit is %d", len(data), moldcast.MaxMessage)
}
