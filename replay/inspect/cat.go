package inspect

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// CatConfig says what a Cat prints of one recording.
type CatConfig struct {
	Range   moldcast.Range   // It may reach beyond the recording.
	Symbols []string         // empty selects all
	Types   []string         // names, letters or numbers; empty selects all
	Schemas []*fields.Schema // for SBE; of equal ones, the earlier one wins

	// Channel is set if other channels are read too. Each line then names it, and the types
	// and symbols may include those of other feeds.
	Channel string

	// For Cat.Follow, these stand for the ends of the range that are not recorded yet. 0 sets no limit.
	Since, Until moldcast.Stamp

	JSON    bool
	Zone    *time.Location                   // of the times, except in JSON
	Notef   func(format string, args ...any) // receives each hole and doubt
	Remarkf func(format string, args ...any) // receives what many channels may have in common
}

// A cat selects the messages of one recording.
type cat struct {
	CatConfig
	view     *store.View
	protocol *fields.Protocol
	clock    venueClock
	selector *fields.Selector
	message  fields.Message // the current one
	visit    func(*fields.Message)
	atHole   func(moldcast.Hole)
	printer  fields.Printer
	out      *output
	missing  moldcast.Set // the holes that were reported; the View has them in memory too
}

func newCat(v *store.View, cfg CatConfig, out *output) (*cat, error) {
	protocol, calendar, err := Detect(v, cfg.Schemas...)
	if err != nil {
		return nil, err
	}
	c := &cat{CatConfig: cfg, view: v, out: out, protocol: protocol, clock: venueClock{v.Feed().Venue().Name, protocol, calendar}}
	c.printer = fields.Printer{Protocol: c.protocol, JSON: c.JSON, Zone: c.Zone, Channel: c.Channel}
	if c.JSON {
		c.printer.Zone = time.UTC
	}
	if protocol != nil && protocol.Problem != "" {
		c.remarkf("%s", protocol.Problem)
	}
	if c.Channel != "" {
		c.Types = c.fitting(c.Types, func(one []string) (*fields.Selector, error) { return fields.NewSelector(protocol, one, nil) })
		c.Symbols = c.fitting(c.Symbols, func(one []string) (*fields.Selector, error) { return fields.NewSelector(protocol, nil, one) })
	}
	c.selector, err = fields.NewSelector(c.protocol, c.Types, c.Symbols)
	if err != nil {
		return nil, UsageError{err}
	}
	return c, nil
}

// notef first writes the lines that precede the note.
func (c *cat) notef(format string, args ...any) {
	if c.out.flush() == nil {
		c.Notef("%v: %s", c.view.Ref(), fmt.Sprintf(format, args...))
	}
}

func (c *cat) remarkf(format string, args ...any) {
	c.Remarkf("%v: "+format, slices.Concat([]any{c.view.Ref()}, args)...)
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
		c.remarkf("the recording ends at %d, and its state is %q", end-1, info.State)
	}
	if info.Unsequenced+info.UnsequencedLost > 0 {
		c.remarkf("packets without a sequence number are left out; `moldtape export` writes them to a pcap")
	}
	if n := c.selector.Undecoded; n > 0 {
		c.remarkf("messages in the range that are unknown or too short: %d", n)
	}
	if n := c.selector.Undecided; n > 0 {
		c.remarkf("messages that are left out because their symbol is unknown: %d", n)
	}
	if c.selector.Rekeyed {
		c.remarkf("the %s of a selected symbol changes, so messages that have only a code may be missing or of another symbol", c.protocol.KeyName)
	}
}
