package conformance

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
)

// This file makes up the messages for a conformance test that was given no recording. They are valid messages of the chosen
// feed, so that a real handler accepts them, and the seed decides them, so that a failure can be repeated.

var (
	le = binary.LittleEndian

	generatedOpen = moldcast.StampOf(time.Date(2026, 1, 5, 14, 30, 0, 0, time.UTC))
)

// generatedPacket is the number of messages in a packet, if the feed allows so many. It is the length of a short
// fault, so that such a fault can hit exactly one packet.
const generatedPacket = shortFault

// The delivery flags of NYSE.
const nyseOriginal, nyseReset = 11, 12

// A generator makes the messages of one feed. No two are equal, so a wrong one in the handler's output can be identified.
// The venues' specifications are named in package feed.
type generator struct {
	session string
	unit    uint32 // Cboe's unit or IEX's channel
	flags   uint32 // of the packet header, if the feed stores one
	resets  bool   // Message 1 is NYSE's Sequence Number Reset, which has a packet of its own.
	message func(q moldcast.Seq, at moldcast.Stamp) []byte
}

// generators returns the generator of each feed. For ITCH it makes messages of all types, unless the final book is judged.
// That needs an orderFlow, in which each lost packet changes the book.
func generators(seed uint64, forBook bool) map[string]generator {
	day := itchgen.NewGenerator(sampleSize, seed)
	nextITCH := func(moldcast.Seq, moldcast.Stamp) []byte {
		message, _ := day.Next()
		return message
	}
	if forBook {
		nextITCH = newOrderFlow(itchEncoder{replaced: map[uint64]uint64{}}, seed).message
	}
	const iexDEEP = 0x8004 << 8 // DEEP's protocol ID, as it is stored in the flags of a header
	pitch := newOrderFlow(pitchEncoder{}, seed)
	pillar := newOrderFlow(pillarEncoder{numbers: map[int]uint32{}}, seed)
	return map[string]generator{
		moldcast.DefaultFeed: {session: "CONFORM001", message: nextITCH},
		recovery.Cboe:        {session: "260105.1", unit: 1, message: pitch.message},
		recovery.NYSE:        {session: "20260105", flags: nyseOriginal, resets: true, message: pillar.message},
		recovery.CME:         {session: "20260105", message: newLevelFlow(seed).packet},
		recovery.IEX:         {session: "50000001", unit: 1, flags: iexDEEP, message: iexTrade},
	}
}

// generate makes the sample, which is the messages that most scenarios send. They span one second. It stores them as a
// recording in the suite's temporary archive, and sets the suite's View and Range as if the user had named that recording.
func (s *suite) generate() (err error) {
	g, ok := generators(s.Seed, s.Book)[s.Feed]
	if !ok {
		return fmt.Errorf("%w: messages of %s cannot be generated; name a recording or a capture file", ErrConfig, s.Feed)
	}
	count := moldcast.Seq(min(generatedPacket, s.framing.Properties().MaxCount))
	var pieces []moldcast.Piece
	var offset uint64 // the bytes of all earlier messages, which the header of IEX carries
	for first := moldcast.Seq(1); first <= sampleSize; first += count {
		at := generatedOpen + moldcast.Stamp(first)*moldcast.Stamp(time.Second/sampleSize)
		var framed []byte
		for q := first; q < first+count; q++ {
			framed = moldcast.AppendMessage(framed, g.message(q, at))
		}
		p := moldcast.Piece{First: first, Msgs: moldcast.MessagesOf(framed, int(count)), Time: at, Arrival: at}
		if g.flags != 0 {
			p.Header = moldcast.Header{Sent: at, Offset: offset, Flags: g.flags}
		}
		pieces = append(pieces, p)
		offset += uint64(len(framed))
	}
	if g.resets {
		// Split message 1 off the first packet, and put it in front as a packet of its own.
		reset := pieces[0]
		reset.Msgs, _ = reset.Msgs.Split(1)
		reset.Header.Flags = nyseReset
		pieces[0].Cut(1)
		pieces = slices.Insert(pieces, 0, reset)
	}
	s.isGenerated = true
	s.Opener = books.NewOpener(levelFlowSettings)
	session, _ := moldcast.ParseSession(g.session)
	s.sample, err = s.record(moldcast.Feed{Name: s.Feed, Unit: g.unit}, session, pieces)
	if err != nil {
		return err
	}
	s.View = s.sample.view
	s.Range = s.sample.Range
	return nil
}

// iexTrade is a Trade Report of 100 shares of IEX's test symbol, at 10 dollars.
func iexTrade(q moldcast.Seq, at moldcast.Stamp) []byte {
	b := le.AppendUint64([]byte{'T', 0}, uint64(at))
	b = le.AppendUint32(append(b, "ZIEXT   "...), 100)
	return le.AppendUint64(le.AppendUint64(b, 100_000), uint64(q))
}
