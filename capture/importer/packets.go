package importer

import (
	"cmp"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A batchReader turns the datagrams of capture files into packets of their channels. It takes them from the sorter, which has
// put those of one batch of files into the order of time, and parses each with the packet format of its stream. A stream is the
// datagrams to one address and port that carry a feed. A datagram that cannot be parsed becomes a fault with its position in the
// file, and the import continues.
//
// The importer im holds the files, the sorter and the report, which collects the faults. streams is the result of the first pass
// over the files, and gives each stream its target: a channel, and a line of it (one of its redundant copies, such as A or B).
// The channel stores the packets. Only its errors are returned, and they end the import.
type batchReader struct {
	im      *importer
	streams *streams

	next    uint             // the position of the current datagram in the sorter
	flow    *capfile.Flow    // of the current packet
	target  target           // the channel and the line of flow
	out     merge.Packet     // is reused for each packet
	session moldcast.Session // of the last accepted packet
}

// addUpTo imports the datagrams of the sorter before the position end.
func (c *batchReader) addUpTo(end uint) error {
	for ; c.next < end; c.next++ {
		d := c.im.sorter.at(c.next)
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
func (im *importer) reject(p *dissect.Packet, reason string) error {
	im.report.faultAt(im.files[p.File], Fault{Position: p.Pos, Frame: p.Frame}, reason)
	return nil
}

// addMerged handles a payload that cannot be parsed. Receive offload (GRO) on the capturing host may have joined several
// packets into one datagram, so it tries to split it. If that fails, it reports cause.
func (c *batchReader) addMerged(p *dissect.Packet, cause error) error {
	parts := capfile.Split(c.flow.Feed, p.Payload, &c.out.Packet)
	if parts == nil {
		return c.im.reject(p, "malformed: "+cause.Error())
	}
	for _, part := range parts {
		if err := c.addPayload(p, part); err != nil {
			return err
		}
	}
	return nil
}

// addPayload imports the payload of p, or one part of it.
func (c *batchReader) addPayload(p *dissect.Packet, payload []byte) error {
	out, to := &c.out, &c.target
	file := c.im.files[p.File]
	err := c.flow.Feed.Parse(payload, &out.Packet)
	out.Unit = to.unitOf(out.Unit)
	out.Line = int(to.line)
	out.File = p.File
	out.Sender = p.Src
	out.Stamp = cmp.Or(p.Stamp, file.firstTime) // A frame without a time gets the first one of its file.
	isUntimed := out.Stamp == 0
	if isUntimed {
		out.Stamp = moldcast.StampOf(file.modified)
	}
	switch {
	case err != nil:
		return c.addMerged(p, err)
	case to.channel.isUnwanted: // The files are read again, but only for other channels.
		return nil
	case c.im.Session != nil && to.channel.sessionOf(out) != *c.im.Session: // --session selects another one.
		return nil
	case out.Session != c.session && len(c.im.Filter) == 0 && !capfile.Plausible(c.flow.Feed, out.Session):
		// Each new session name is checked, so that garbage begins no recording. --filter allows any name.
		return c.im.reject(p, fmt.Sprintf("implausible session %x", [10]byte(out.Session)))
	}
	// Only an IPv6 datagram is long enough to need this check.
	for m := out.Msgs; len(m.Framed()) > moldcast.MaxMessage+moldcast.LengthSize; {
		if data := m.Next(); len(data) > moldcast.MaxMessage {
			return c.im.reject(p, errTooLong(data).Error())
		}
	}
	file.Packets++
	if c.im.DryRun {
		to.seen.add(out)
	}
	if capfile.IsWriter(p.Src.Addr()) { // Our own exports have this sender.
		file.mayBeExport = true
	}
	c.session = out.Session
	origin := out.Origin
	*origin = merge.Origin{} // A literal with all fields would be copied, which is slower.
	origin.Pos = p.Pos
	origin.Frame = p.Frame
	origin.Untimed = isUntimed
	origin.Arrival = cmp.Or(p.Arrival, out.Stamp)
	origin.Line = to.line
	origin.IsExact = p.IsExact
	// A retransmission only fills gaps. But a group of them whose lines are unknown is stored like a line of its own.
	out.Resent = (out.Resent || c.flow.Resends) && !to.hasUnknownLines
	if out.Resent && out.Reset {
		return nil // It resets the retransmission group, and not the feed.
	}
	isAnswer := to.line == moldcast.AnswerLine || out.Resent
	if isAnswer && !c.im.DryRun {
		out.Line = to.resendGroup // For an answer, Line only distinguishes the retransmission groups.
		out.Origin.Flags = moldcast.Repaired
		return to.channel.addAnswer(out)
	}
	return to.channel.add(out)
}

// sessionOf returns the name by which --session selects p. In a feed without session names, that is its UTC day.
func (c *channel) sessionOf(p *merge.Packet) moldcast.Session {
	return c.feed.TakeName(p.Session, p.Unit, p.Stamp)
}

func errTooLong(data []byte) error {
	return fmt.Errorf("the message has %d bytes, but the limit is %d", len(data), moldcast.MaxMessage)
}
