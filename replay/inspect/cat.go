package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// CatConfig says what Cat prints.
type CatConfig struct {
	Range   moldcast.Range   // It may reach beyond the recording.
	Symbols []string         // empty selects all
	Types   []string         // names, letters or numbers; empty selects all
	Schemas []*fields.Schema // for SBE; of equal ones, the earlier one wins

	// Follow waits for more messages while a process records. Since and Until then stand for
	// the ends of the range that are not recorded yet. 0 sets no limit.
	Follow       bool
	Since, Until moldcast.Stamp

	JSON  bool
	Zone  *time.Location // of the times, except in JSON
	Out   io.Writer
	Notef func(format string, args ...any) // receives each hole, and other remarks
}

// flushEvery is how long a line waits at most for others.
const flushEvery = 100 * time.Millisecond

// ErrIncomplete means that the range has holes.
var ErrIncomplete = errors.New("the output is incomplete")

type cat struct {
	CatConfig
	view     *store.View
	protocol *fields.Protocol
	clock    venueClock
	selector *fields.Selector
	message  fields.Message // the current one
	visit    func(*fields.Message)
	atHole   func(moldcast.Hole)
	out      output
	flushed  time.Time
	missing  moldcast.Set // the holes that were reported; the View has them in memory too
}

// Cat prints a line for each selected message, and returns their number. It continues after
// a hole, but then ends with an error. The error for a closed pipe wraps syscall.EPIPE.
func Cat(ctx context.Context, v *store.View, cfg CatConfig) (printed uint64, err error) {
	c, err := newCat(v, cfg)
	if err != nil {
		return 0, err
	}
	c.visit = func(m *fields.Message) {
		c.out.add(m)
		printed++
	}
	c.atHole = func(h moldcast.Hole) { c.notef("hole %v (%s)", h.Range, h.Reason) }
	err = c.run(ctx)
	return printed, err
}

func newCat(v *store.View, cfg CatConfig) (*cat, error) {
	protocol, calendar, err := Detect(v, cfg.Schemas...)
	if err != nil {
		return nil, err
	}
	c := &cat{CatConfig: cfg, view: v, protocol: protocol, clock: venueClock{v.Feed().Name, protocol, calendar}}
	c.out = output{to: c.Out, printer: fields.Printer{Protocol: c.protocol, JSON: c.JSON, Zone: c.Zone}}
	c.out.full.Workers = v.Archive().Workers()
	if c.JSON {
		c.out.printer.Zone = time.UTC
	}
	if protocol != nil && protocol.Problem != "" {
		c.notef("%s", protocol.Problem)
	}
	c.selector, err = fields.NewSelector(c.protocol, c.Types, c.Symbols)
	if err != nil {
		return nil, UsageError{err}
	}
	return c, nil
}

// run passes the selected messages to c.visit.
func (c *cat) run(ctx context.Context) error {
	err := c.learnKeys(ctx, c.Range.First)
	if err != nil {
		return err
	}
	if first, _ := c.view.Bounds(); c.Range.First < first {
		c.notef("the recording begins at %d", first)
	}
	if c.Follow {
		err = c.follow(ctx)
	} else {
		err = c.print(ctx, c.view.Scan(c.Range.First), c.Range)
	}
	if errors.Is(err, syscall.EPIPE) {
		return err
	}
	_ = c.out.flush() // Lines are left only after another error.
	c.noteLimits()
	if n := c.missing.Count(); n > 0 && err == nil {
		err = fmt.Errorf("%v: %w; messages in holes: %d; run `moldtape verify`", c.view.Ref(), ErrIncomplete, n)
	}
	return err
}

// notef first writes the lines that precede the note.
func (c *cat) notef(format string, args ...any) {
	if c.out.flush() == nil {
		c.Notef("%v: %s", c.view.Ref(), fmt.Sprintf(format, args...))
	}
}

// A blockReader is a store.Cursor or a store.Follower.
type blockReader interface {
	Seq() moldcast.Seq
	NextBlock() ([]moldcast.Piece, error)
}

// print prints a part of c.Range, until the cursor has no more messages.
func (c *cat) print(ctx context.Context, cursor blockReader, part moldcast.Range) error {
	for cursor.Seq() < min(part.Next, c.Range.Next) && ctx.Err() == nil && c.out.err == nil {
		pieces, err := cursor.NextBlock()
		if hole, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
			c.skip(hole.Hole.Range.Intersect(part), hole.Hole.Reason)
		} else if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		for i := range pieces {
			c.printPiece(&pieces[i], part.Next)
		}
		if time.Since(c.flushed) > flushEvery {
			_ = c.out.flush() // The loop tests the error.
			c.flushed = time.Now()
		}
	}
	writeErr := c.out.flush()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return writeErr
}

func (c *cat) printPiece(p *moldcast.Piece, limit moldcast.Seq) {
	if c.Since != 0 && p.Time < c.Since {
		c.learn(*p, limit)
		return
	}
	c.Since = 0 // The range has begun, even if a later time steps back.
	if c.Until != 0 && p.Time >= c.Until {
		c.Range.Next = min(c.Range.Next, p.First)
	}
	m := &c.message
	m.Time = p.Time
	m.Arrival = p.Arrival
	m.Repaired = p.Flags&moldcast.Repaired != 0
	msgs := p.Msgs
	for seq := p.First; msgs.Len() > 0 && seq < min(limit, c.Range.Next); seq++ {
		m.Seq = seq
		m.Data = msgs.Next()
		c.selector.Select(m, c.visit)
	}
}

func (c *cat) skip(r moldcast.Range, reason moldcast.HoleReason) {
	if !r.Empty() {
		c.missing.Add(r)
		c.atHole(moldcast.Hole{Range: r, Reason: reason})
	}
}

// noteLimits says what the lines cannot show.
func (c *cat) noteLimits() {
	info := c.view.Info()
	if end := c.view.Extent().Next; c.Range.Next > end && info.State != store.Live {
		c.notef("the recording ends at %d, and its state is %q", end-1, info.State)
	}
	if c.Follow { // The caller could not know the doubts of the new messages.
		NoteDoubts(c.view, c.Range, c.Notef)
	}
	if info.Unsequenced+info.UnsequencedLost > 0 {
		c.notef("packets without a sequence number are left out; `moldtape export` writes them to a pcap")
	}
	if n := c.selector.Undecoded; n > 0 {
		c.notef("messages in the range that are unknown or too short: %d", n)
	}
	if n := c.selector.Undecided; n > 0 {
		c.notef("messages that are left out because their symbol is unknown: %d", n)
	}
	if c.selector.Rekeyed {
		c.notef("the %s of a selected symbol changes, so messages that have only a code may be missing or of another symbol", c.protocol.KeyName)
	}
}
