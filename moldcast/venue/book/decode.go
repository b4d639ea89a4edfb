package book

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
)

// A Message is a copy of all that books need of a stored message: its first bytes, its meaning (op) and its full time. It
// has a fixed size and no pointers, because up to MaxQueued of them wait in a queue.
type Message struct {
	Seq      moldcast.Seq
	Time     moldcast.Stamp // of the venue; 0 if the message is malformed or of an unknown type
	Arrival  moldcast.Stamp
	Recorded moldcast.Stamp // the time at which the recording has its packet (moldcast.Piece.Time)

	data  [46]byte // No field for books begins in the last 7 bytes, so each can be read as 8.
	op    op
	marks uint8 // The marks share one byte, so that a Message has 80 bytes.
}

// The marks of a Message.
const (
	isWatched        = 1 << iota // Flush passes the event of this queued message to Books.Watch.
	refreshContinues             // NYSE is repeating the orders of this book, and more of them follow.
)

// A clock is the way in which a venue states the time of a message.
type clock uint8

const (
	instant         clock = iota // nanoseconds since 1970
	timeOfDay                    // nanoseconds since midnight in New York
	secondOfDay                  // nanoseconds since the last opSecond, which counts from that midnight
	secondSince1970              // the same, but opSecond counts from 1970
	lastEvent                    // CME: an instant, or else that of an earlier message
)

const (
	second = moldcast.Stamp(time.Second)
	oneDay = moldcast.Stamp(24 * time.Hour)
)

// A Decoder reads the stored messages of a feed in order, checks them, and gives each the venue's full time.
//
// The time is the hard part. At Cboe and NYSE, most messages have only nanoseconds, and an earlier message has the second:
//
//	time       seconds=34200
//	add_order  nanoseconds=250000000   is at 09:30:00.25
//
// After a late join or a hole (messages that the recording lacks), that earlier message may be missing. The Decoder then
// takes the second that puts the message nearest to its packet, allowing for the last known difference of the two clocks.
type Decoder struct {
	cfg   Config
	venue *venue
	parts *partDecoder // nil except at CME

	next       moldcast.Seq   // the sequence that follows without a hole
	hasHistory bool           // Some message has got its second from an earlier one, or a packet of CME has ended an event.
	second     moldcast.Stamp // 0 if it is unknown
	nextSecond moldcast.Stamp // the first second that is announced after a hole; 0 until it is looked up
	latest     moldcast.Stamp // the highest time since that second began; a message without a time gets it
}

// NewDecoder returns a Decoder that has read no message.
func NewDecoder(cfg Config) *Decoder {
	d := &Decoder{cfg: cfg, venue: cfg.venue()}
	if cfg.IsCME() {
		d.parts = &partDecoder{parser: mdp.NewParser(cfg.Protocol)}
	}
	return d
}

// NeedsHistory reports whether the next messages may depend on some that precede those read so far.
func (d *Decoder) NeedsHistory() bool {
	usesEarlierTimes := d.venue.clock >= secondOfDay // secondOfDay, secondSince1970 and lastEvent
	return usesEarlierTimes && !d.hasHistory
}

// Config returns the configuration with what the messages have shown about the venue's clock.
func (d *Decoder) Config() Config { return d.cfg }

// Decode stores in m the message data, which has the sequence seq and is part of the stored packet p.
// Any bytes are safe.
func (d *Decoder) Decode(m *Message, data []byte, seq moldcast.Seq, p *moldcast.Piece) {
	m.Seq = seq
	m.Arrival = p.Arrival
	m.Recorded = p.Time
	m.Time = 0
	m.marks = 0
	if isCME := d.parts != nil; isCME {
		d.beginPacket(m, data, p)
		return
	}
	copy(m.data[:], data)
	if seq != d.next {
		d.second = 0 // The missing messages may have begun another second.
	}
	d.next = seq + 1
	v := d.venue
	if len(data) < v.typeAt+v.typeSize {
		m.op = opMalformed
		return
	}
	r := v.rules[data[v.typeAt]]
	switch {
	case r == nil || v.typeSize > 1 && data[v.typeAt+1] != 0: // NYSE's types have two bytes, but all known ones are below 256.
		m.op = opUnknown
		return
	case len(data) < r.length:
		m.op = opMalformed
		return
	}
	m.op = r.ops[data[r.byAt]] // In some types, a field such as the status decides the meaning.
	m.Time = d.timeOf(m, r, p)
	isTooHigh := r.hasLongPrice && max(r.price.of(m), r.askPrice.of(m)) > maxWirePrice
	if m.Time == 0 || isTooHigh {
		m.op = opMalformed
	}
}

// timeOf returns the venue's full time of m, or 0 for an impossible time. At Cboe and NYSE it also updates the skew, which
// is the venue's time minus that of the packet.
func (d *Decoder) timeOf(m *Message, r *rule, p *moldcast.Piece) moldcast.Stamp {
	stamp := moldcast.Stamp(r.timestamp.of(m))
	switch d.venue.clock {
	case instant:
		return max(0, stamp)
	case timeOfDay:
		return d.dated(stamp, p)
	}
	packet := cmp.Or(p.Header.Sent, p.Time)
	seconds := moldcast.Stamp(r.seconds.of(m)) * second
	nanoseconds := moldcast.Stamp(r.nanoseconds.of(m))
	var t moldcast.Stamp
	switch {
	case nanoseconds >= second:
		return 0
	case m.op == opSecond:
		return d.beginSecond(seconds, p) // It may be sent late in its second, so it says nothing about the skew.
	case r.seconds.exists(): // The message has its full time.
		t = seconds + nanoseconds
	case !r.nanoseconds.exists(): // It has no usable time.
		return cmp.Or(d.latest, packet+d.cfg.Skew)
	case d.second == 0: // The message that gave its second is missing.
		t = d.betweenSeconds(nearest(nanoseconds, packet+d.cfg.Skew), m.Seq)
	default:
		d.hasHistory = true
		t = ofOwnPartition(d.second+nanoseconds, p.Header.Sent)
	}
	if t >= d.latest {
		d.latest = t
		d.cfg.Skew = t - packet
	}
	return t
}

// betweenSeconds limits a time that was estimated after a hole to the seconds that are known before and after it. The
// estimate may be wrong, because its packet may be from a line (a copy of the feed) that lags by seconds.
func (d *Decoder) betweenSeconds(t moldcast.Stamp, seq moldcast.Seq) moldcast.Stamp {
	if d.cfg.NextSecond == nil || !d.hasHistory {
		return t
	}
	if d.nextSecond == 0 {
		d.nextSecond = d.cfg.NextSecond(seq)
	}
	// The message is not earlier than d.latest, and lies before d.nextSecond. If the two limits conflict, the result is still
	// not before the second of d.latest. Only the second of t changes, because its nanoseconds are the venue's.
	inOrder := (d.latest - t%second + second - 1) / second // the first second in which t's nanoseconds are not before d.latest
	estimate := min(max(t/second, inOrder), d.nextSecond/second-1)
	return max(d.latest/second, estimate)*second + t%second
}

// Second returns the second from which the next messages count, or 0 if it is unknown.
func (d *Decoder) Second() moldcast.Stamp { return d.second }

// dated returns the instant of a time of day, or 0.
func (d *Decoder) dated(sinceMidnight moldcast.Stamp, p *moldcast.Piece) moldcast.Stamp {
	if sinceMidnight >= oneDay {
		return 0
	}
	return d.cfg.Calendar.At(time.Duration(sinceMidnight), p.Time)
}

// beginSecond returns the time of the message that gives the second.
func (d *Decoder) beginSecond(seconds moldcast.Stamp, p *moldcast.Piece) moldcast.Stamp {
	if d.venue.clock == secondOfDay {
		if d.cfg.Calendar.IsEmpty() {
			d.cfg.Calendar.Learn(time.Duration(seconds), p.Time)
		}
		seconds = d.dated(seconds, p)
	}
	// A slower partition of NYSE may repeat this second or the previous one.
	isRepeated := seconds == d.second || seconds == d.second-second
	if isRepeated {
		return d.latest
	}
	d.second = seconds
	d.nextSecond = 0
	d.latest = seconds
	return seconds
}

// nearest returns the instant with these nanoseconds that is nearest to another one.
func nearest(nanoseconds, to moldcast.Stamp) moldcast.Stamp {
	return (to-nanoseconds+second/2)/second*second + nanoseconds
}

// ofOwnPartition corrects a time that is one second too late. A channel of NYSE may carry several partitions of the
// matching engine. If one has announced the next second, a message of another may still belong to the previous one. That
// shows because the message then seems to be later than the packet that carries it.
func ofOwnPartition(t, sent moldcast.Stamp) moldcast.Stamp {
	const clockError = second / 10 // between the matching engine and the publisher
	isExact := sent%second != 0    // A test sender may give only the second, or no time.
	ahead := t - sent
	if isExact && ahead > clockError && ahead <= second {
		return t - second
	}
	return t
}

// Stream returns a number that is equal for the messages that the venue sends in the order of their times. Those are all
// messages at Nasdaq and Cboe, and those of one symbol at IEX and NYSE.
func (d *Decoder) Stream(m *Message) uint64 {
	if !d.venue.isUnordered || m.Time == 0 {
		return 0
	}
	return d.venue.ruleOf(m).stream.of(m)
}
