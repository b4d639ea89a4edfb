package replay

import (
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A track (see track.go) reads one recording, and turns it into items to send. This file has its methods for other feeds
// than MoldUDP64, such as those of Cboe, NYSE or CME. They use these fields of the track:
//
//	head   the item that is being built; head.offset is added to recorded times, to correct steps of the clock
//	rest   the messages of the current stored packet that are not played yet; it is empty at the end of the range
//	pos    the sequence of the first message of rest
//	time   the corrected time of rest
//
// The archive stores the messages of a packet apart from control packets, which use no sequence number: heartbeats, the end
// of a session, and unsequenced data. To send what the venue has sent, a track encodes the venue's header again, and merges
// the control packets back in at their places.

// Native reports whether s is sent in the packets of a venue that does not use
// MoldUDP64. Such a stream has all recorded control packets, and no generated heartbeats.
func (s *Stream) Native() bool { return s.foreign() && !s.Convert }

// foreign reports whether s was recorded from another feed than MoldUDP64, whether or not it is converted.
func (s *Stream) foreign() bool { return s.View != nil && s.View.Feed().Name != moldcast.DefaultFeed }

// newEncoder returns nil unless s is native.
func (s *Stream) newEncoder() (*feed.Encoder, error) {
	if !s.Native() {
		return nil, nil
	}
	return feed.NewEncoder(s.View.Feed(), s.Session)
}

// venueControls reads the control packets of a track, and has the bounds of those that are sent.
type venueControls struct {
	*feed.Controls // nil for a MoldUDP64 recording

	first        moldcast.Seq   // where the track began
	since, until moldcast.Stamp // bound the control packets before first and after the range; 0 is no bound
	latest       moldcast.Stamp // the time of the previous packet or control packet
}

// openControls begins to read the control packets at f.pos. Of those before the first message, only the ones from the
// time since on are sent. It is Stream.Since, or the time of a seek.
func (f *track) openControls(since moldcast.Stamp) {
	held, from := f.View.Extent(), f.pos
	if since == 0 && from > held.First {
		since = math.MaxInt64 // The range omits earlier messages, so no control packet before it is sent.
	} else if from <= held.First {
		from = 0 // Control packets may precede the first stored message.
	}
	controls := feed.NewControls(len(f.View.Groups()), func() feed.ControlCursor { return f.controls(from) })
	f.venue = venueControls{Controls: controls, first: f.pos, since: since, until: f.Until}
	if f.Until == 0 && f.Range.Next < held.Next {
		f.venue.until = math.MinInt64 // The range omits later messages, so no control packet after it is sent.
	}
}

// readControl makes head the next control packet that belongs before the messages in f.rest, or before the end of the range
// if f.rest is empty. It skips those that are not to be sent.
func (f *track) readControl() (found bool, err error) {
	v := &f.venue
	for {
		var m moldcast.ControlPacket
		switch {
		case f.rest.Len() > 0: // Messages follow.
			m, found, err = v.Before(f.pos, f.time-f.head.offset)
		case v.until != 0: // The range has ended, and a time limits what follows it.
			m, found, err = v.Before(f.pos, v.until)
		default:
			m, found, err = v.Rest()
		}
		if !found {
			return false, err
		}
		tooEarly := f.pos == v.first && m.Stamp < v.since
		tooLate := f.rest.Len() == 0 && v.until != 0 && m.Stamp >= v.until
		switch {
		case tooEarly || tooLate: // It is skipped.
		case m.Kind == moldcast.End: // It is skipped here, and sent when the stream ends.
		case f.encoder != nil: // The stream is native, so the packet is sent as recorded.
			if f.isRepeat {
				m.Next = f.pos + f.shift
				m.Datagram = feed.Relabel(f.sentFeed(), m, f.Session)
			}
			f.datagram = f.encoder.AppendControl(f.datagram[:0], m)
			f.head.kind = heartbeat
			f.head.data = f.datagram
			f.head.time = f.timeOf(m)
			if m.Kind == moldcast.Unsequenced {
				f.head.kind = packet
			}
			return true, nil
		case m.Kind == moldcast.Unsequenced: // The stream is converted to MoldUDP64, which has no such packets.
			f.head.kind = omitted
			return true, nil
		}
	}
}

// timeOf returns when a control packet is sent: at its recorded time, but not before the previous item or after the next
// packet. If the next packet came from a repair, its time is only an estimate, so that packet is delayed instead.
func (f *track) timeOf(m moldcast.ControlPacket) moldcast.Stamp {
	at := m.Stamp + f.head.offset
	if f.rest.Len() > 0 && f.flags&moldcast.Repaired == 0 {
		at = min(at, f.time)
	}
	f.venue.latest = max(f.venue.latest, at)
	f.time = max(f.time, f.venue.latest)
	return f.venue.latest
}

// encode makes head the next datagram in the venue's own format, from as many messages of f.rest as belong into it.
func (f *track) encode() {
	p := moldcast.Piece{First: f.pos, Msgs: f.rest, Time: f.time - f.head.offset, Flags: f.flags, Header: f.header}
	// The datagram ends at the next control packet, at the limits of the format, or where a scripted loss begins or ends.
	p.Msgs, _ = p.Msgs.Split(f.venue.Fit(&p))
	n := f.room(f.encoder.Fit(&p))
	p.Msgs = moldcast.MessagesOf(f.consume(n), n)
	p.First += f.shift
	f.datagram = f.encoder.Append(f.datagram[:0], &p)
	f.head.data = f.datagram
	f.venue.latest = f.time
}

// tooLong reports whether the next message is a venue's, and too long for MoldUDP64.
func (f *track) tooLong() bool {
	isForeign := f.venue.Controls != nil
	return isForeign && f.rest.Fit(1, moldcast.MaxDatagram-moldcast.HeaderSize) == 0
}
