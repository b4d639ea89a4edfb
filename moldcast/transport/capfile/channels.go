package capfile

import (
	"cmp"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A capture file does not say which of its groups belong together. This file finds that out, so that an import can merge
// the A and B lines of a feed into one recording. A flow is the datagrams to one address and port, a stream is a flow with
// a known feed, and a channel is the streams that carry the same messages.
//
// A whole day of messages does not fit into memory. So the Survey keeps a sample of hashes for each session of each flow,
// and Survey.Channels compares those after the file has been read. The samples of a stream f are f.best.sessions,
// keyed by session name and unit. s.order lists all flows of a Survey.
//
// A retransmission group (Flow.Resends) is a stream on which the venue only repeats messages on request. A dated feed has
// no session names, so its sessions are told apart by their unit, the venue's number for one series of sequence numbers.

const maxSamples = 2048 // messages of one session of a flow

// A sample holds the hashes of those messages of one session whose sequence number is a multiple of stride. When it is
// full, stride doubles and every other hash is deleted. Two flows thus select the same numbers, wherever each of them
// begins: with the strides 4 and 16, both have the messages 16, 32, 48 and so on.
type sample struct {
	id            sequence
	hasBinaryName bool                       // the session name is not Plausible
	bounds        moldcast.Range             // of all messages
	stride        moldcast.Seq               // a power of two
	hashes        map[moldcast.Seq]timedHash // of the first message with each number
	occurrences   map[messageID]occurrence   // where those messages first appeared, and also later ones that reuse their numbers
	messages      uint64                     // counts all messages, sampled or not
	runs          []run                      // the stretches of consecutive numbers, which show whether two flows are Complementary
	packetKinds
}

type timedHash struct {
	sum uint32
	at  moldcast.Stamp
}

// add samples the messages of p. It reports whether p has one whose number is a multiple of stride.
func (s *sample) add(p *moldcast.Packet, seen occurrence) bool {
	r := p.Range()
	s.bounds = moldcast.Range{First: moldcast.MinNonZero(s.bounds.First, r.First), Next: max(s.bounds.Next, r.Next)}
	// This is one less than the first multiple of stride from r.First on: 15 for a First of 13 to 16, and a stride of 4.
	beforeMultiple := (r.First - 1) | (s.stride - 1)
	if beforeMultiple >= r.Next-1 {
		return false // The packet ends before the next multiple.
	}
	for q, m := r.First, p.Msgs; m.Len() > 0; q++ {
		if data := m.Next(); q%s.stride == 0 {
			s.keep(messageID{q, crc32.ChecksumIEEE(data)}, seen)
		}
	}
	for len(s.hashes) > maxSamples {
		s.stride *= 2
		maps.DeleteFunc(s.hashes, func(q moldcast.Seq, _ timedHash) bool { return q%s.stride != 0 })
		maps.DeleteFunc(s.occurrences, func(m messageID, _ occurrence) bool { return m.seq%s.stride != 0 })
	}
	return true
}

// keep adds one message to the sample. If the same message was seen before, its first occurrence stays.
func (s *sample) keep(m messageID, seen occurrence) {
	if _, isKept := s.hashes[m.seq]; !isKept {
		s.hashes[m.seq] = timedHash{m.sum, seen.at}
	}
	if len(s.occurrences) < maxOccurrences {
		first := cmp.Or(s.occurrences[m], seen)
		// A message that comes again later than a line can lag, like daily reference data, is useless for comparing clocks.
		first.isRepeated = apart(first.at, seen.at) > maxClockError
		s.occurrences[m] = first
	}
}

// A Start is the lowest sequence number that a stream has of one session and unit.
type Start struct {
	Session moldcast.Session // zero in a feed without session names
	Unit    uint32
	First   moldcast.Seq // 0 if no message has a number
}

// Starts returns one Start for each session and unit of a stream, in no particular order.
func (f *Flow) Starts() (starts []Start) {
	for id, s := range f.best.sessions {
		start := Start{Session: id.session, Unit: id.unit}
		if s.messages > 0 {
			start.First = s.bounds.First
		}
		starts = append(starts, start)
	}
	return starts
}

// Relation describes what two streams have in common.
type Relation uint8

// The relations. Of several sessions or flows, the highest one counts.
const (
	Unrelated     Relation = iota // They share no session name, or no unit of a dated feed.
	Disjoint                      // They share a name, and their ranges lie apart.
	Interleaved                   // Their ranges overlap or touch, but no common message was found.
	Complementary                 // They have no common message, and one continues exactly where the other stops.
	Agreeing                      // At least three quarters of their common messages are equal.
	Differing                     // More than a quarter of their common messages are different.
)

// relation compares the messages that both samples have. If there are none, it compares their ranges.
func (s *sample) relation(o *sample) Relation {
	common, different := 0, 0
	for q, ours := range s.hashes {
		theirs, ok := o.hashes[q]
		// The sender may have restarted and used the number again. A line that was down before the restart has only the
		// later message, so the other line's later messages count as well.
		_, oursIsLater := o.occurrences[messageID{q, ours.sum}]
		_, theirsIsLater := s.occurrences[messageID{q, theirs.sum}]
		areEqual := ours.sum == theirs.sum || oursIsLater || theirsIsLater
		// A difference means nothing if the name may have been reused on another day.
		if ok && areEqual {
			common++
		} else if ok && moldcast.SameDay(ours.at, theirs.at) {
			common, different = common+1, different+1
		}
	}
	switch {
	case different*4 > common:
		return Differing
	case common > 0:
		return Agreeing
	case max(s.bounds.First, o.bounds.First) > min(s.bounds.Next, o.bounds.Next):
		return Disjoint
	case s.complements(o):
		return Complementary
	}
	return Interleaved
}

// Channel lists the streams of one channel, multicast ones first and retransmission groups last.
type Channel []*Flow

// Relation compares c with other streams.
func (c Channel) Relation(others ...*Flow) (r Relation) {
	for _, f := range c {
		for _, o := range others {
			for id, ours := range f.best.sessions {
				if theirs := o.best.sessions[id]; theirs != nil && f.Feed == o.Feed {
					r = max(r, ours.relation(theirs))
				}
			}
		}
	}
	return r
}

// A Recording gives access to the messages of a session in the archive, so that an import can find out whether a channel of
// a file continues that session. The caller provides the functions, because this package knows no archive.
type Recording struct {
	Session moldcast.Session
	Feed    moldcast.Feed

	Holds   func(moldcast.Seq) bool
	Message func(moldcast.Seq) (data []byte, at moldcast.Stamp) // The time is 0 if the message cannot be read.
}

// RelationTo is Relation for a recording of the same feed. It reads at most 32 messages of each stream. Without
// a common one, the result is Disjoint. Only messages from the same day count, because
// different channels may begin their days with equal ones.
func (c Channel) RelationTo(rec Recording) (r Relation) {
	const maxRead = 32
	props := c[0].Feed.Properties()
	id := sequence{rec.Session, rec.Feed.Unit}
	if props.Dated() {
		id.session = moldcast.Session{} // The recording's name was made from its date, and is not in the packets.
	}
	for _, f := range c {
		ours := f.best.sessions[id]
		if ours == nil {
			continue
		}
		common := slices.DeleteFunc(slices.Sorted(maps.Keys(ours.hashes)), func(q moldcast.Seq) bool { return !rec.Holds(q) })
		theirs := &sample{hashes: map[moldcast.Seq]timedHash{}}
		for i := 0; i < len(common); i += len(common)/maxRead + 1 {
			q := common[i]
			if data, at := rec.Message(q); moldcast.SameDay(at, ours.hashes[q].at) {
				theirs.hashes[q] = timedHash{crc32.ChecksumIEEE(data), at}
			}
		}
		r = max(r, ours.relation(theirs))
	}
	return r
}

// IsAnswer reports whether f, as a member of c, holds retransmissions. Only MoldUDP64
// and IEX-TP answer requests with unicast packets of the same framing.
func (c Channel) IsAnswer(f *Flow) bool {
	if f.Resends {
		return true
	}
	answersByUnicast := f.Feed == feed.MoldUDP64{} || f.Feed == feed.IEX{}
	return answersByUnicast && !f.Dst.Addr().IsMulticast() && c[0].Dst.Addr().IsMulticast()
}

// Channels groups the streams. Streams are lines of one channel if their common messages agree.
// So are complementary ones, which remain when a vendor removes the second copy of each packet.
//
// A unicast stream or a retransmission group may hold only the messages that every line has lost, and so have none in common
// with its channel. It then joins the channel that fits it better than all others. The multicast lines are grouped first,
// so that their channels exist by then.
func (s *Survey) Channels() (channels []Channel) {
	for _, multicast := range []bool{true, false} {
		for _, f := range s.order {
			if f.Feed != nil && !f.Resends && f.Dst.Addr().IsMulticast() == multicast {
				channels = s.join(f, channels)
			}
		}
	}
	for _, f := range s.order {
		if f.Resends {
			channels = s.join(f, channels)
		}
	}
	return channels
}

// join adds f to its channel, or as a new one.
func (s *Survey) join(f *Flow, channels []Channel) []Channel {
	i := s.channelOf(f, channels)
	if i < 0 {
		return append(channels, Channel{f})
	}
	channels[i] = append(channels[i], f)
	return channels
}

// channelOf returns the index of the channel that f belongs to, or -1.
func (s *Survey) channelOf(f *Flow, channels []Channel) int {
	found, best := -1, Unrelated
	for i, c := range channels {
		switch r := c.Relation(f); {
		case r == Agreeing:
			return i
		case r == Differing || c[0].Resends: // f contradicts c, or c has no line to join.
		case !c.IsAnswer(f) && (r != Complementary || s.isContested(f, c)): // The evidence is too weak for a line.
		case r > best:
			found, best = i, r
		case r == best:
			found = -1 // Two channels fit equally well, so neither is chosen.
		}
	}
	return found
}

// isContested reports whether a third stream belongs to f or to c, but contradicts the other one.
// Then two channels have the same numbers, and the numbers cannot show which lines belong together.
func (s *Survey) isContested(f *Flow, c Channel) bool {
	return slices.ContainsFunc(s.order, func(third *Flow) bool {
		if third.Feed != f.Feed {
			return false
		}
		toFlow, toChannel := Channel{f}.Relation(third), c.Relation(third)
		weaker := min(toFlow, toChannel)
		return max(toFlow, toChannel) == Differing && (weaker == Complementary || weaker == Agreeing)
	})
}

// RunsBeside reports whether the first streams of c and o overlap in time.
func (c Channel) RunsBeside(o Channel) bool {
	return max(c[0].From, o[0].From) <= min(c[0].To, o[0].To)
}
