package replay

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file lets a replay play its recordings several times to a handler that keeps running. The first loop has the recorded
// numbers. Each later one begins as the venue would begin again (feed.Renewal). For the messages 51 to 53, the wire has:
//
//	MoldUDP64, IEX   51 52 53 │ another session: 51 52 53
//	NYSE             51 52 53 │ 1 (Sequence Reset) 2 3 4
//	Cboe, CME        51 52 53 │ 54 (Unit Clear, Channel Reset) 55 56 57
//
// A track reads in recorded numbers, and all that follows it has those on the wire. A numbering converts between the two.

// Forever is the Config.Loop of a replay that ends only when it is interrupted.
const Forever = math.MaxInt

// foreverDigits is the length of the loop's number in a session name, if the replay has no last loop.
const foreverDigits = 6

// LoopSession returns the name of a MoldUDP64 session in a loop, counted from 1. A session must not restart under its own name,
// so with 12 loops DAY becomes DAY01 to DAY12. If the name is too long for that, the number replaces its end, and fits is false.
func LoopSession(base moldcast.Session, loop, loops int) (_ moldcast.Session, fits bool) {
	if loops <= 1 {
		return base, true
	}
	digits := min(len(strconv.Itoa(loops)), foreverDigits)
	number := fmt.Sprintf("%0*d", digits, loop)
	length := len(bytes.TrimRight(base[:], " "))
	at := min(length, moldcast.SessionSize-digits)
	copy(base[at:], number[len(number)-digits:])
	return base, at == length
}

// CheckLoop returns an error unless a handler could follow the streams through so many loops.
func CheckLoop(streams []Stream, loops int) error {
	for i, s := range streams {
		sameChannel := func(o Stream) bool { return o.View.Ref().Channel == s.View.Ref().Channel }
		switch renewal := feed.RenewalOf(s.sentFeed()); {
		case loops == 1:
		case renewal == feed.NoRenewal:
			return fmt.Errorf("%v is of the feed %s, which moldtape cannot begin again; add --as moldudp64", s.View.Ref(), s.sentFeed())
		case renewal == feed.ByClear && slices.ContainsFunc(streams[:i], sameChannel):
			return fmt.Errorf("the numbers of %s restart before %v, so they cannot continue; want one recording of it", s.View.Ref().Channel, s.View.Ref())
		}
	}
	return nil
}

// InLoop returns the streams as they are sent in a loop, counted from 1.
func InLoop(streams []Stream, loop, loops int) []Stream {
	streams = slices.Clone(streams)
	for i := range streams {
		streams[i].enterLoop(loop, loops)
	}
	return streams
}

func (s *Stream) enterLoop(loop, loops int) {
	s.isRepeat = loop > 1
	renewal := feed.RenewalOf(s.sentFeed())
	switch {
	case !s.Native():
		s.Session, _ = LoopSession(s.Session, loop, loops)
	case renewal == feed.BySession:
		s.Session = feed.IEXSessionAfter(s.Session, uint32(loop-1))
	case s.first.Msgs.Len() == 0: // It is played once, or has only heartbeats.
	case renewal == feed.ByClear:
		s.continueNumbers(loop, loops)
	case s.isRepeat:
		reset, replaces := feed.Renewing(s.sentFeed(), loop-1, s.first, s.VenueChannel)
		if replaces {
			s.Range.First++
		}
		s.numbering = numbering{renewing: reset, played: s.Range}
		s.shift = 2 - s.Range.First
	}
}

func (s *Stream) continueNumbers(loop, loops int) {
	n := &s.numbering
	*n = numbering{played: s.Range, continues: true, loops: loops}
	n.renewing, _ = feed.Renewing(s.sentFeed(), loop-1, s.first, s.VenueChannel)
	// A handler would leave at Cboe's End of Session, so only the last loop has that message.
	if s.endsSession {
		n.played.Next--
	}
	if loop < loops {
		s.Range = n.played
	}
	s.shift = moldcast.Seq(loop-1) * n.period()
}

// prepareLoops reads what later loops need to know of the recording.
func (s *Stream) prepareLoops() (err error) {
	end, hasEnded := s.View.Ended()
	s.endsSession = hasEnded && end == s.Range.Next
	s.first, err = s.View.Cursor(s.Range.First).NextHeld()
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// CheckSnapshots returns an error if a later loop would empty books that a snapshot of v has filled, and never fill them again.
// The handler would then go on with wrong books.
func (p *Player) CheckSnapshots(v *store.View) error {
	for _, s := range p.cfg.Streams {
		emptiesBooks := s.first.Msgs.Len() > 0 && feed.RenewalOf(s.sentFeed()) != feed.BySession
		if s.View == v && emptiesBooks && s.Range.First > v.Extent().First {
			const remedy = "replay it from its first message, or add --symbol, which restates the open orders except at CME"
			return fmt.Errorf("%v: the second loop would lack the orders from before the range, which a snapshot has supplied; %s", v.Ref(), remedy)
		}
	}
	return nil
}

// beginsWithRenewal reports whether an inserted packet precedes the recorded ones in this loop.
func (s *Stream) beginsWithRenewal() bool { return s.isRepeat && s.numbering.renews() }

// onWire returns the numbers under which some recorded messages are sent in this loop.
func (s *Stream) onWire(r moldcast.Range) moldcast.Range { return shifted(r, s.shift) }

// sentRange returns the numbers that s sends in this loop.
func (s *Stream) sentRange() moldcast.Range {
	r := s.onWire(s.Range)
	if s.beginsWithRenewal() {
		r.First--
	}
	return r
}

// shifted adds a difference, which may be negative, because the sum wraps around.
func shifted(r moldcast.Range, by moldcast.Seq) moldcast.Range {
	return moldcast.Range{First: r.First + by, Next: r.Next + by}
}

// A numbering says what the numbers on the wire stand for. In the zero value, they are the recorded ones.
type numbering struct {
	renewing  moldcast.Piece // the inserted packet, without a number
	played    moldcast.Range // the recorded messages that follow it
	continues bool           // The numbers run on through all loops. Otherwise the inserted packet has the number 1.
	loops     int
}

func (n *numbering) renews() bool { return n.renewing.Msgs.Len() > 0 }

// period returns how many numbers a later loop uses, if they continue.
func (n *numbering) period() moldcast.Seq { return moldcast.Seq(n.played.Len()) + 1 }

// locate returns the recorded number of q. For an inserted packet, that is the number of the first message that the books lack
// before it. The result end limits the recorded messages that follow q on the wire.
func (n *numbering) locate(q moldcast.Seq) (recorded, end moldcast.Seq, isInserted bool) {
	end = math.MaxUint64
	switch {
	case !n.renews():
		return q, end, false
	case !n.continues && q <= 1:
		return q, end, q == 1
	case !n.continues:
		return q - 2 + n.played.First, end, false
	}
	earlierLoops := (max(q, n.played.First) - n.played.First) / n.period()
	if last := moldcast.Seq(n.loops - 1); earlierLoops >= last {
		earlierLoops = last
	} else {
		end = n.played.Next
	}
	recorded = q - earlierLoops*n.period()
	return recorded, end, recorded == end
}

// Recorded returns the position in the recording that a number on the wire stands for.
func (s *RetransmitWindow) Recorded(q moldcast.Seq) moldcast.Seq {
	recorded, _, _ := s.numbering.locate(q)
	return recorded
}

// Pieces is store.View.Pieces for the numbers on the wire. It does not check whether they are published.
func (s *RetransmitWindow) Pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error) {
	const enough = 256 // packets; the caller reads again for more
	recorded, end, isInserted := s.numbering.locate(q)
	if isInserted {
		p := s.numbering.renewing
		p.First = q
		return []moldcast.Piece{p}, nil
	}
	pieces, err := s.view.Pieces(recorded, cold)
	if missing, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
		h := missing.Hole
		h.Range = shifted(moldcast.Range{First: recorded, Next: min(h.Range.Next, end)}, q-recorded)
		return nil, &moldcast.HoleError{Hole: h}
	}
	pieces = slices.Clone(moldcast.Below(pieces[:min(len(pieces), enough)], end))
	if len(pieces) > 0 && s.numbering.renews() {
		pieces[0].Cut(int(recorded - pieces[0].First)) // The earlier messages may have no number on the wire.
	}
	for i := range pieces {
		pieces[i].First += q - recorded
	}
	return pieces, err
}

// insertRenewal makes head the packet that begins a later loop. The item that was there follows it.
func (f *track) insertRenewal() {
	p := f.numbering.renewing
	p.First = f.sentRange().First
	encoder, _ := f.newEncoder() // New has checked the feed. That of the track is already at a later packet.
	f.deferHead()
	f.head = item{
		First: f.Range.First - 1, Next: f.Range.First, stream: f.head.stream, offset: f.head.offset,
		time: cmp.Or(f.head.time, p.Time), // A hole at the beginning has no time.
		size: uint32(p.Msgs.PayloadBytes()), data: encoder.Append(nil, &p),
	}
}
