package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store/listing"
)

// edgeMessages is how many stored messages are compared on each side of a hole, at most, unless the source has a quota.
const edgeMessages = 4096

// errOtherTake is wrapped by each error that shows a source to have other messages.
var errOtherTake = errors.New("another take")

// ConflictError means that a source has different messages under the same numbers.
type ConflictError struct {
	Session, Source string
	Seq             moldcast.Seq // the first message that was found to differ
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s: message %d of %s differs from the stored one; the supplier has another take, so it is not used", e.Session, e.Seq, e.Source)
}

func (e *ConflictError) Unwrap() error { return errOtherTake }

// A source supplies messages of a session to a filler. It is another archive (archive.go), a request server or a recovery
// stream (server.go), or a venue's own server (venue.go). If the sender has restarted, the source may hold another take than
// ours, with the same numbers but other messages. So the filler, which repairs one recording, compares before it stores.
//
// Lists of ranges are sorted and disjoint.
type source interface {
	// Name is recorded with each fill.
	Name() string

	// Reach must precede Fetch. It fails if the source answers neither for the stored messages (edges) nor for the holes.
	Reach(ctx context.Context, edges, holes []moldcast.Range) error

	// Fetch passes answers to fn until it has all that is wanted and that the source holds.
	// An error of fn ends the call.
	Fetch(ctx context.Context, q query, fn func(answer) error) error

	// Edge limits how many messages are compared on each side of a hole: those up to the next multiple of it. It is a power of
	// 2.
	Edge() uint64

	// Coverage lists what the source may hold.
	Coverage() []moldcast.Range

	// Describe says where the source ends, or returns nil if it cannot. Only an archive or a peer that lists its
	// recordings sets the field Take.
	Describe(context.Context) *listing.Recording

	Close()
}

// A query says what to fetch.
type query struct {
	want []moldcast.Range

	// stored spans our stored messages. A request also asks for the neighbours of a wanted range that lie within it, so that the
	// answer can be compared.
	stored moldcast.Range

	// isForBoundaries says that a message counts as received only if its answer also has the one before it. Only such an
	// answer shows that no restart lies between the two.
	isForBoundaries bool
}

// An answer holds consecutive messages that the source has sent together, so they are of one take.
type answer struct {
	pieces []moldcast.Piece // Their Time is 0 if it is unknown.
	shown  continuity.Shown // the range that it shows to be of one take, and the source's own doubts in that
	bytes  int              // of memory
}

// A collector groups packets into answers.
type collector struct {
	deliver func(answer) error
	answer  answer
}

// add appends a copy of p to the current answer. It begins a new answer after a gap, where the source's doubts (Declared)
// change, or when the answer is too large. shown is the range that p shows to be of one take.
func (c *collector) add(p moldcast.Piece, shown continuity.Shown) error {
	const pieceBytes = 64 // the memory of a piece without its messages
	a := &c.answer
	continues := p.First == a.shown.Next && shown.Declared == a.shown.Declared
	if !continues || a.bytes >= batchBytes {
		if err := c.flush(); err != nil {
			return err
		}
	}
	a.pieces = append(a.pieces, clonePiece(p))
	a.shown = continuity.Shown{Range: a.shown.Span(shown.Range), Declared: shown.Declared}
	a.bytes += pieceBytes + len(p.Msgs.Framed())
	return nil
}

// flush ends an answer.
func (c *collector) flush() error {
	a := c.answer
	c.answer = answer{}
	if len(a.pieces) == 0 {
		return nil
	}
	return c.deliver(a)
}

func clonePiece(p moldcast.Piece) moldcast.Piece {
	p.Msgs = moldcast.MessagesOf(slices.Clone(p.Msgs.Framed()), p.Msgs.Len())
	return p
}
