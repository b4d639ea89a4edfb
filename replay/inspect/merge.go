package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// flushEvery is how long a line waits at most for others.
const flushEvery = 100 * time.Millisecond

// ErrIncomplete means that the range has holes.
var ErrIncomplete = errors.New("the output is incomplete")

// A Cat prints a line for each selected message of some recordings. It merges them by time, and each keeps its own order.
type Cat struct {
	Printed uint64

	out      *output
	readings []*reading
}

// NewCat returns a Cat for recordings of an archive.
func NewCat(a *store.Archive, w io.Writer) *Cat {
	m := &Cat{out: &output{to: w}}
	m.out.full.Workers = a.Workers()
	return m
}

// Add adds a recording. The error for wrong types or symbols is a UsageError.
func (m *Cat) Add(ctx context.Context, v *store.View, cfg CatConfig) error {
	c, err := newCat(v, cfg, m.out)
	if err != nil {
		return err
	}
	c.visit = func(message *fields.Message) {
		m.out.add(&c.printer, message)
		m.Printed++
	}
	c.atHole = func(h moldcast.Hole) { c.notef("hole %v (%s)", h.Range, h.Reason) }
	return m.add(ctx, c)
}

func (m *Cat) add(ctx context.Context, c *cat) error {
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
func (m *Cat) Run(ctx context.Context) error {
	return m.finish(m.merge(ctx, store.Forever, m.readings...))
}

func (m *Cat) finish(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return err
	}
	_ = m.out.flush() // Lines are left only after another error.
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

// merge prints the packets up to a time, as far as they are stored.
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
		r.printPiece(&r.block[0], r.part.Next)
		r.block = r.block[1:]
		if err := r.fill(ctx); err != nil {
			return err
		}
		ordered.Reinsert(ready, byTime)
	}
	return m.out.flush()
}

// A reading is the position in a part of CatConfig.Range.
type reading struct {
	*cat
	part     moldcast.Range
	cursor   *store.Cursor
	follower *store.Follower // reads the cursor instead, unless it is nil
	index    int

	block []moldcast.Piece // read, but not printed
	time  moldcast.Stamp   // of the first of these; without any, store.Forever, or 0 if it holds the others back

	gap      moldcast.Seq // where it has last waited
	gapPolls int
}

func byTime(a, b *reading) int { return cmp.Or(cmp.Compare(a.time, b.time), a.index-b.index) }

func (c *cat) read(part moldcast.Range) *reading {
	r := &reading{cat: c, part: part, cursor: c.view.Scan(part.First)}
	if c.Channel != "" { // Hundreds of channels must not all read ahead.
		r.cursor.SetWorkers(1)
	}
	return r
}

func (r *reading) isRead() bool { return r.cursor.Seq() >= min(r.part.Next, r.Range.Next) }

// fill reads the next block if it is needed and stored, and sets r.time.
func (r *reading) fill(ctx context.Context) error {
	r.time = store.Forever
	for len(r.block) == 0 {
		if err := r.readBlock(ctx); err != nil {
			if r.holdsOthers() {
				r.time = 0
			}
			return unlessEOF(err)
		}
	}
	following := &r.block[min(1, len(r.block)-1)] // One wrong time must not hold back all later packets.
	r.time = min(r.block[0].Time, following.Time, store.Forever-1)
	return nil
}

func (r *reading) readBlock(ctx context.Context) (err error) {
	if time.Since(r.out.flushed) > flushEvery {
		_ = r.out.flush() // The next line tests the error.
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
		r.skip(hole.Hole.Range.Intersect(r.part), hole.Hole.Reason)
		return nil
	}
	return err
}
