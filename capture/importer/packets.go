package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/capture/capfile"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// readPackets calls each for every datagram of a capture file.
func (im *importer) readPackets(ctx context.Context, f *file, each func(*capfile.Packet) error) error {
	r, err := capfile.NewReader(progressReader{f.fromStart(), im}, capfile.Options{Checksums: true})
	if err != nil {
		return err
	}
	defer r.Close()
	var p capfile.Packet
	for n := 0; err == nil; n++ {
		if n%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if err = r.Read(&p); err == io.EOF {
			return nil
		} else if err == nil {
			err = each(&p)
		}
	}
	return err
}

// importCapture is the second pass over a capture file.
func (im *importer) importCapture(ctx context.Context, f *file, s *streams) error {
	c := captureReader{im: im, file: f, streams: s, out: arbiter.Packet{Origin: new(arbiter.Origin)}}
	err := im.readPackets(ctx, f, c.add)
	if bad, ok := errors.AsType[*capfile.FormatError](err); ok {
		im.faultAt(Fault{Position: bad.Pos, Frame: bad.Frame}, strings.TrimSuffix(bad.Err.Error()+": "+bad.Detail, ": "))
		return nil
	}
	return err
}

// A captureReader passes the datagrams of one file to their channels.
type captureReader struct {
	im      *importer
	file    *file
	streams *streams

	flow    *capfile.Flow // of the previous packet
	target  target        // of flow
	out     arbiter.Packet
	scratch []byte
}

func (c *captureReader) add(p *capfile.Packet) error {
	flow, fault := c.streams.Judge(p)
	if flow == nil {
		return nil
	}
	reject := func(reason string) error {
		c.im.faultAt(Fault{Position: p.Pos, Frame: p.Frame}, reason)
		return nil
	}
	if fault != capfile.Whole {
		return reject(fault.String())
	}
	parsed, err := flow.Protocol.Parse(p.Payload, &c.scratch)
	switch {
	case err != nil:
		return reject("malformed: " + err.Error())
	case c.im.Session != nil && parsed.Session != *c.im.Session:
		return nil
	case parsed.Session != c.out.Session && len(c.im.Filter) == 0 && !capfile.Plausible(parsed.Session):
		return reject(fmt.Sprintf("implausible session %x", [10]byte(parsed.Session)))
	}
	// Only an IPv6 datagram is long enough to need this check.
	for m := parsed.Msgs; len(m.Framed()) > moldcast.MaxMessage+moldcast.LengthSize; {
		if data := m.Next(); len(data) > moldcast.MaxMessage {
			return reject(errTooLong(data).Error())
		}
	}
	c.file.Packets++
	if flow != c.flow {
		c.flow, c.target = flow, c.streams.targets[flow]
	}
	out, to := &c.out, c.target
	out.Packet.Packet, out.Line, out.Sender, out.Stamp = parsed, int(to.line), p.Src, p.Stamp
	if p.Stamp == 0 {
		out.Stamp = moldcast.StampOf(c.file.modified)
	}
	*out.Origin = arbiter.Origin{Pos: p.Pos, Frame: p.Frame, Untimed: p.Stamp == 0, Arrival: out.Stamp, Line: to.line}
	if to.line == moldcast.AnswerLine {
		out.Line, out.Origin.Flags = 0, moldcast.Repaired
		return to.channel.addAnswer(out)
	}
	return to.channel.add(out)
}

func errTooLong(data []byte) error {
	return fmt.Errorf("the message has %d bytes, but the limit is %d", len(data), moldcast.MaxMessage)
}
