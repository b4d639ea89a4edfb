package merge

import (
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// TakeWriter is where the arbiter puts everything that it learns about one take (one run of a sender's numbers): messages,
// lost ranges, and discontinuities, which are places of a possible restart. A capture implements it with a recording of
// the archive, and package listener with memory.
//
// The arbiter calls it on the path of each datagram. So no method should wait for the disk; Compare returns Pending
// instead.
type TakeWriter interface {
	// Append copies the messages that are not stored yet, and returns their
	// number. After an error they stay missing.
	Append(p moldcast.Piece) (stored int, err error)

	// Room reports whether repairs from first on could be stored now.
	Room(first moldcast.Seq) bool

	// CompareRecent counts the messages that equal, or differ from, the newest
	// stored ones. It runs for every duplicate, so it must use only memory.
	CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int)

	// Compare compares m with all stored messages, also those on disk. It shows which take a packet or an answer belongs to.
	Compare(first moldcast.Seq, m moldcast.Messages) Match

	// Start sets the first sequence, or lowers it.
	Start(first moldcast.Seq)

	// SetPeriod receives the period of the first packet of a new take.
	SetPeriod(moldcast.Period)

	// AddControl copies a heartbeat, an unsequenced packet, a stray or a confirmed End of Session.
	AddControl(m moldcast.ControlPacket)

	// Withdraw cancels the End of Session and the lost ranges above the highest stored message, because a later packet has
	// contradicted the packets that announced them.
	Withdraw()

	// Lose records that a range is lost. Its messages may still arrive.
	Lose(r moldcast.Range, reason moldcast.HoleReason)

	// OpenDiscontinuity records a discontinuity before the messages behind it are appended.
	OpenDiscontinuity(d moldcast.Doubt)

	// EndDiscontinuity records that a proof has ruled out the restart. d has the reason and range with which it was opened.
	EndDiscontinuity(d moldcast.Doubt)

	// AddSender receives each address that sends the take on a line, at least once.
	// The address is zero in a raw feed, which has no sequence numbers and is numbered by arrival.
	AddSender(addr netip.Addr)

	// AddStaleSender receives the ignored heartbeats and ends of an address that the feed has left.
	AddStaleSender(site moldcast.StaleSender)

	// AddSeqRegression receives each heartbeat or end that announces fewer messages than are stored. Its sender may
	// have restarted.
	AddSeqRegression(d moldcast.SeqRegression)

	// AddLineStats receives the quality of the lines for each second, usually about two seconds later.
	AddLineStats(s measure.Second)

	// Refuse receives each packet with strays, also the copy of another line. AddControl stores them.
	Refuse(p *Packet)

	// SetCurrent says whether this take, of all with its session name, is the one that answers requests.
	SetCurrent(current bool)

	// Close is the last call, and t is the take that was written. next is the take with which the sender has continued,
	// perhaps in another session, or nil.
	Close(t, next *Take)
}

// A BatchWriter is a TakeWriter that can store many packets at once. No other gets a Batch.
type BatchWriter interface {
	// AppendBatch is Append for consecutive pieces. After an error, none of them is stored. It may change them.
	AppendBatch(pieces []moldcast.Piece) (stored int, err error)
}

// Match is the result of a comparison with stored messages. The values are ordered, so max combines the results of several
// packets.
type Match uint8

// The results of a comparison.
const (
	Unknown   Match = iota // None of the messages is stored.
	Same                   // All stored ones are equal.
	Different              // At least one differs.
	Pending                // The disk is being read. The caller must compare again later.
)

// MatchOf converts the counts of CompareRecent.
func MatchOf(same, different int) Match {
	switch {
	case different > 0:
		return Different
	case same > 0:
		return Same
	}
	return Unknown
}

// History describes when a take was received. Only an import loads it; in a capture, it begins when the take is loaded.
type History struct {
	From, To moldcast.Stamp // 0 if unknown
	Pruned   moldcast.Seq   // The messages below it were deleted, and are not stored again.

	// Holds reports whether the take holds p with the same bytes and the same time.
	Holds func(p *Packet) bool

	// Place returns the number that a packet of a raw feed has or gets in the take, or 0 if it belongs to another.
	Place func(p *Packet) moldcast.Seq
}

func (h *History) include(at moldcast.Stamp) {
	if h.From == 0 || at < h.From {
		h.From = at
	}
	h.To = max(h.To, at)
}
