package conformance

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file makes the tapes of a suite, which is one test of a user's feed handler. The suite runs scenarios, each of which
// sends a tape with one kind of fault, such as a loss. shortFault (4) and longFault (400) are the usual numbers of
// messages in a fault. An error of the type skipped ends only its scenario, without a failure.

// Numbers of messages.
const (
	sampleSize = 10_000        // of the tape that most scenarios use
	fullSample = 5 * longFault // With a shorter tape, the faults become shorter too.
	minSample  = 20            // A recording with fewer is refused.
	maxLeadIn  = 100_000       // the most that are sent only to reach a later part of the recording
	maxTape    = 2_000_000     // bounds the memory, because a tape is held in it
)

// A tape holds the messages that a scenario sends to the handler under test. It is a copy of a part of the user's recording,
// or of generated messages. It has no missing messages, heartbeats or unsequenced packets, so that the scenario's fault is
// the only one.
type tape struct {
	moldcast.Range
	view       *store.View      // the copy in the suite's temporary archive, which the replay and the servers read
	pieces     []moldcast.Piece // the packets
	binaryFile []byte           // each message after its length, which is the right output of a handler
	book       *finalBook       // the order books after the last message; nil without Config.Book
}

func (t *tape) session() moldcast.Session { return t.view.Ref().Session }

// record stores packets in the temporary archive, and returns their tape.
func (s *suite) record(f moldcast.Feed, session moldcast.Session, pieces []moldcast.Piece) (*tape, error) {
	w, err := s.archive.RecordNew("tape", session)
	if err != nil {
		return nil, err
	}
	w.SetFeed(f)
	t := &tape{view: w.View(), pieces: pieces}
	for _, p := range pieces {
		if _, err := w.Append(p); err != nil {
			return nil, errors.Join(err, w.Close())
		}
		t.Range = t.Span(p.Range())
		t.binaryFile = append(t.binaryFile, p.Msgs.Framed()...)
	}
	return t, w.Close()
}

// loadSample makes s.sample, the tape that most scenarios use. s.View is the user's recording, and s.Range its selected
// messages. loadSample takes the first unbroken run of them that has fullSample messages, or else the longest run. Without a
// recording, it generates messages, which then stand in for s.View.
func (s *suite) loadSample() (err error) {
	f := moldcast.Feed{Name: s.Feed}
	if s.View != nil {
		f = s.View.Feed()
	}
	s.framing, err = feed.Of(f)
	if err != nil {
		return err
	}
	s.Feed = s.framing.Properties().Name
	if s.View == nil {
		return s.generate()
	}
	var best moldcast.Range
	for _, stored := range s.View.Coverage() {
		if part := stored.Intersect(s.Range); best.Len() < min(part.Len(), fullSample) {
			best = part
		}
	}
	if best.Len() < minSample {
		return fmt.Errorf("%w: want at least %d selected messages without a hole, but %v has only %d", ErrConfig, minSample, s.View.Ref(), best.Len())
	}
	s.sample, err = s.copyOf(leading(best, sampleSize))
	return err
}

// leading returns the first n messages of r, or all if it has fewer.
func leading(r moldcast.Range, n uint64) moldcast.Range {
	return rangeOf(r.First, moldcast.Seq(min(r.Len(), n)))
}

func rangeOf(first, n moldcast.Seq) moldcast.Range {
	return moldcast.Range{First: first, Next: first + n}
}

// copyOf returns the tape of a range that the recording holds.
func (s *suite) copyOf(r moldcast.Range) (*tape, error) {
	var pieces []moldcast.Piece
	for c := s.View.Scan(r.First); c.Seq() < r.Next; {
		p, err := c.Next()
		if err != nil {
			return nil, fmt.Errorf("%v: %w", s.View.Ref(), err)
		}
		p.Msgs = p.Msgs.Clone()
		pieces = append(pieces, p)
	}
	return s.record(s.View.Feed(), s.View.Ref().Session, moldcast.Below(pieces, r.Next))
}

// tapeWith returns a tape with the wanted messages, and some around them. If possible, it begins where the sample begins,
// because a handler may need every message from the first.
func (s *suite) tapeWith(wanted moldcast.Range) (*tape, error) {
	coverage := s.View.Coverage()
	i := slices.IndexFunc(coverage, func(r moldcast.Range) bool { return r.Intersect(wanted) == wanted })
	if i < 0 || wanted.Len() > maxTape {
		return nil, skipped(fmt.Sprintf("the messages %v have a hole, or are more than %d", wanted, maxTape))
	}
	stored := coverage[i].Intersect(s.Range)
	// The tape has longFault messages before the wanted ones, and fullSample after them.
	r := moldcast.Range{First: wanted.First - min(wanted.First, longFault), Next: wanted.Next + fullSample}.Intersect(stored)
	isNear := stored.Contains(s.sample.First) && wanted.First-s.sample.First <= maxLeadIn
	switch {
	case isNear && r.Next <= s.sample.Next:
		return s.sample, nil
	case isNear:
		r.First = s.sample.First
	case !s.mayBeginAnywhere(): // The handler cannot learn that the tape begins later.
		return nil, skipped(fmt.Sprintf("it begins at message %d, and the command has no {first}", r.First))
	}
	return s.copyOf(r)
}

// successor returns the tape of a second session, which repeats the first messages of t under another name, numbered from
// 1.
func (s *suite) successor(t *tape) (*tape, error) {
	pieces := slices.Clone(moldcast.Below(t.pieces, t.First+longFault))
	for i := range pieces {
		p := &pieces[i]
		p.First -= t.First - 1
		p.Header.Offset -= min(p.Header.Offset, t.pieces[0].Header.Offset) // IEX also counts the bytes of a session, from 0.
	}
	return s.record(t.view.Feed(), s.otherName(t.session()), pieces)
}

// otherName returns another session name, by raising its last character. The result is valid in each feed.
func (s *suite) otherName(name moldcast.Session) moldcast.Session {
	last := 7 // IEX and MEMX use 8 bytes for the session.
	if s.Feed == moldcast.DefaultFeed {
		last = len(name) - 1
		for last > 0 && name[last] == ' ' {
			last--
		}
	}
	nextDigit := map[byte]byte{'9': 'a', 'f': '0'} // A hexadecimal name stays hexadecimal.
	name[last] = cmp.Or(nextDigit[name[last]], name[last]+1)
	return name
}

// pieceFrom returns the packet that has the message q, without its earlier messages. At the end of the tape it is empty.
func (t *tape) pieceFrom(q moldcast.Seq) moldcast.Piece {
	following := sort.Search(len(t.pieces), func(i int) bool { return t.pieces[i].First > q })
	p := t.pieces[following-1]
	p.Cut(int(q - p.First))
	return p
}

// packetEnd returns the number after the packet that has message q, or the end of the tape.
func (t *tape) packetEnd(q moldcast.Seq) moldcast.Seq {
	p := t.pieceFrom(min(q, t.Next))
	return p.Range().Next
}

// piece returns a copy of a few messages as one packet.
func (t *tape) piece(r moldcast.Range) moldcast.Piece {
	var framed []byte
	for q := r.First; q < r.Next; q++ {
		rest := t.pieceFrom(q)
		framed = moldcast.AppendMessage(framed, rest.Msgs.Next())
	}
	p := t.pieceFrom(r.First)
	p.Msgs = moldcast.MessagesOf(framed, int(r.Len()))
	return p
}

func (t *tape) encoder(session moldcast.Session) *feed.Encoder {
	e, _ := feed.NewEncoder(t.view.Feed(), session) // loadSample has checked the feed.
	return e
}

// encode returns a datagram of the tape's feed.
func (t *tape) encode(session moldcast.Session, p moldcast.Piece) []byte {
	return t.encoder(session).Append(nil, &p)
}

// control returns the heartbeat or the End of Session before a message, if the feed has one.
func (t *tape) control(kind moldcast.Kind, next moldcast.Seq) []byte {
	e := t.encoder(t.session())
	if kind == moldcast.End {
		return e.AppendControl(nil, moldcast.ControlPacket{Kind: kind, Next: next})
	}
	return e.AppendHeartbeat(nil, next, t.pieceFrom(next).Header)
}

func (t *tape) messagesFrom(q moldcast.Seq) moldcast.Messages {
	_, rest := moldcast.MessagesOf(t.binaryFile, int(t.Len())).Split(int(q - t.First))
	return rest
}

// shortenForRequests shortens a range that is to be lost if its messages are long. A MoldUDP64 answer is a single packet,
// so the handler would need too many requests for the whole range.
func (t *tape) shortenForRequests(messages moldcast.Range) moldcast.Range {
	const maxBytes = 40 << 10 // about 30 answers
	if t.view.Feed().Name != moldcast.DefaultFeed {
		return messages
	}
	fitting := t.messagesFrom(messages.First).Fit(int(messages.Len()), maxBytes)
	return leading(messages, uint64(max(2*shortFault, fitting)))
}

// firstEmpty returns the number of the first message without bytes, or 0.
func (t *tape) firstEmpty() moldcast.Seq {
	rest := t.messagesFrom(t.First)
	for q := t.First; q < t.Next; q++ {
		if len(rest.Next()) == 0 {
			return q
		}
	}
	return 0
}
