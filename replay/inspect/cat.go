package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// flushEvery is the longest time that a line of output waits for its batch to fill.
const flushEvery = 100 * time.Millisecond

// ErrIncomplete means that the range has holes, which are messages that the recording lacks.
var ErrIncomplete = errors.New("the output is incomplete")

// A Cat is the command `moldtape cat`: it prints a line for each selected message of some recordings. It merges the
// recordings by time, but each keeps its sequence order, even if its times go back. Call Add for each recording, and then
// Run or Follow.
type Cat struct {
	Printed uint64 // messages so far

	out      *output    // formats and writes the lines
	readings []*reading // one for each recording
}

// NewCat returns a Cat for recordings of an archive.
func NewCat(a *store.Archive, w io.Writer) *Cat {
	m := &Cat{out: &output{to: w}}
	m.out.pending.Workers = a.Workers()
	return m
}

// Add adds a recording. The error for wrong types or symbols is a UsageError.
func (m *Cat) Add(ctx context.Context, v *store.View, cfg CatConfig) error {
	c, err := newInput(v, cfg, m.out)
	if err != nil {
		return err
	}
	c.visit = m.printerOf(c)
	c.atHole = func(h moldcast.Hole) { c.notef("hole %v (%s)", h.Range, h.Reason) }
	return m.add(ctx, c)
}

func (m *Cat) printerOf(c *input) func(*fields.Message) {
	return func(message *fields.Message) {
		m.out.add(&c.printer, message)
		m.Printed++
	}
}

// PrintStrays prints the strays of a recording, in the order of their arrival. It ignores cfg.Range, and needs no Run.
func (m *Cat) PrintStrays(ctx context.Context, v *store.View, cfg CatConfig) error {
	if v.StrayBytes() == 0 {
		return nil
	}
	cfg.Range = moldcast.Range{Next: math.MaxUint64}
	c, err := newInput(v, cfg, m.out)
	if err != nil {
		return err
	}
	c.visit = m.printerOf(c)
	if err := c.learnKeys(ctx, v.Extent().Next); err != nil {
		return err
	}
	unread := v.StrayBytes()
	for stray, err := range v.Strays().All {
		if err != nil {
			return err
		}
		c.visitPiece(new(stray.Piece()), c.Range.Next)
		unread -= min(unread, uint64(len(stray.Datagram)))
	}
	if err := m.out.flush(); err != nil || unread == 0 {
		return err
	}
	return fmt.Errorf("%w; some strays of %v are pruned, damaged or not written yet; run `moldtape verify`", ErrIncomplete, v.Ref())
}

func (m *Cat) add(ctx context.Context, c *input) error {
	// Most messages have only a code for their symbol, so the filter must first learn the codes from earlier messages.
	if err := c.learnKeys(ctx, c.Range.First); err != nil {
		return err
	}
	if first, _ := c.view.Bounds(); c.Range.First < first {
		c.notef("the recording begins at %d", first)
	}
	r := c.read(c.Range)
	r.index = len(m.readings)
	m.readings = append(m.readings, r)
	return nil
}

// Run prints the stored messages. It continues after a hole, but then ends with an error that
// wraps ErrIncomplete. The error for a closed pipe wraps syscall.EPIPE.
func (m *Cat) Run(ctx context.Context) error { return m.RunUpTo(ctx, store.Forever) }

// RunUpTo prints the first lines of Run. It ends when the next packet of each recording is later than upTo.
func (m *Cat) RunUpTo(ctx context.Context, upTo moldcast.Stamp) error {
	return m.finish(m.merge(ctx, upTo, m.readings...))
}

// finish writes the remaining lines and the closing notes, and returns the result of a run that has ended with err.
func (m *Cat) finish(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return err
	}
	_ = m.out.flush() // Lines are left only if err is set, and that error is the one to return.
	var missing uint64
	for _, r := range m.readings {
		r.noteLimits()
		missing += r.missing.Count()
	}
	if missing > 0 && err == nil {
		return fmt.Errorf("%w; messages in holes: %d; run `moldtape verify`", ErrIncomplete, missing)
	}
	return err
}

// merge prints the stored packets of some readings up to a time, always the earliest one next.
func (m *Cat) merge(ctx context.Context, upTo moldcast.Stamp, readings ...*reading) error {
	var ready []*reading
	for _, r := range readings {
		if err := r.fill(ctx); err != nil {
			return err
		}
		ready = append(ready, r)
	}
	slices.SortFunc(ready, byTime)
	for len(ready) > 0 && len(ready[0].block) > 0 && ready[0].time <= upTo {
		r := ready[0]
		r.visitPiece(&r.block[0], r.part.Next)
		r.block = r.block[1:]
		if err := r.fill(ctx); err != nil {
			return err
		}
		ordered.Reinsert(ready, byTime)
	}
	return m.out.flush()
}

// A reading is a cursor over the range of one recording, or over a part of it that was repaired later.
type reading struct {
	*input   // decodes and filters the messages
	part     moldcast.Range
	cursor   *store.Cursor
	follower *store.Follower // reads the cursor during Follow, and stops at a gap that may still be filled; else nil
	index    int             // breaks ties between equal times

	block  []moldcast.Piece // packets that are read, but not printed yet
	joined []moldcast.Piece // memory for addFollowing
	// time is the place in the merge: the time of the first packet in block. Without a packet, it is store.Forever, or 0 if
	// the other readings must wait for this one.
	time moldcast.Stamp

	gap      moldcast.Seq // the missing message at which Follow has last waited
	gapPolls int          // for how many polls of the archive it has waited there
}

func byTime(a, b *reading) int { return cmp.Or(cmp.Compare(a.time, b.time), a.index-b.index) }

func (c *input) read(part moldcast.Range) *reading {
	r := &reading{input: c, part: part, cursor: c.view.Scan(part.First)}
	if isOneOfMany := c.Channel != ""; isOneOfMany { // Hundreds of channels must not all read ahead.
		r.cursor.SetWorkers(1)
	}
	return r
}

// isRead reports whether the cursor has reached the end. Follow may lower Range.Next while it reads.
func (r *reading) isRead() bool { return r.cursor.Seq() >= min(r.part.Next, r.Range.Next) }

// fill reads the next block if it is needed and stored, and sets r.time.
func (r *reading) fill(ctx context.Context) error {
	r.time = store.Forever
	for len(r.block) == 0 {
		if err := r.readBlock(ctx); err != nil {
			if r.holdsOthers() { // It waits at a gap whose messages may precede those of the others.
				r.time = 0
			}
			return unlessEOF(err)
		}
	}
	if len(r.block) == 1 {
		if err := r.addFollowing(ctx); err != nil {
			return err
		}
	}
	// The earlier of the next two times counts, so that one time in the far future cannot hold back all later packets.
	// The result stays below Forever, which means that there is no packet.
	following := &r.block[min(1, len(r.block)-1)]
	r.time = min(r.block[0].Time, following.Time, store.Forever-1)
	return nil
}

// addFollowing appends the next block to the last packet of the current one, unless a hole lies between them. So the order of
// the lines does not depend on where blocks end, which changes when a journal is sealed.
func (r *reading) addFollowing(ctx context.Context) error {
	_, isStored := r.view.Covers(moldcast.Only(r.cursor.Seq()))
	if !isStored || r.follower != nil {
		return nil
	}
	last := r.block[0]
	last.Msgs = last.Msgs.Clone() // The cursor reuses its memory.
	r.block = nil
	err := r.readBlock(ctx)
	r.joined = append(append(r.joined[:0], last), r.block...)
	r.block = r.joined
	return unlessEOF(err)
}

func (r *reading) readBlock(ctx context.Context) (err error) {
	if time.Since(r.out.flushed) > flushEvery {
		_ = r.out.flush() // The switch finds the error in r.out.err.
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case r.out.err != nil:
		return r.out.err
	case r.isRead():
		return io.EOF
	case r.follower != nil:
		r.block, err = r.follower.NextBlock()
	default:
		r.block, err = r.cursor.NextBlock()
	}
	if hole, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
		r.reportHole(hole.Hole.Range.Intersect(r.part), hole.Hole.Reason)
		return nil
	}
	return err
}

func unlessEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}
