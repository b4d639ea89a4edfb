package inspect

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// CatConfig says which messages of one recording are selected, and how a Cat prints them.
type CatConfig struct {
	Range   moldcast.Range   // It may reach beyond the recording.
	Symbols []string         // empty selects all
	Types   []string         // names, letters or numbers; empty selects all
	Schemas []*fields.Schema // describe messages in Simple Binary Encoding; of equal ones, the earlier wins

	// Channel is set if other channels are read too. Each line then names its channel, and Types and Symbols may include
	// names that only the other feeds have.
	Channel string

	// For Cat.Follow, these times bound the range where its sequence numbers are not known, because they are not recorded
	// yet. 0 sets no limit.
	Since, Until moldcast.Stamp

	JSON    bool
	Zone    *time.Location                   // of the times, except in JSON
	Notef   func(format string, args ...any) // receives a note for each range that is missing or may be wrong
	Remarkf func(format string, args ...any) // receives lesser notes, which many channels may have in common
}

// A UsageError means that the symbols or types do not fit the recording.
type UsageError struct{ error }

// ErrUsage matches each UsageError.
var ErrUsage = errors.New("the symbols or types do not fit")

// Is implements errors.Is.
func (UsageError) Is(target error) bool { return target == ErrUsage }

// An input is one recording whose messages are decoded and filtered by type and symbol. It is the common part of Cat, which
// prints the messages, of Rows, which makes a table of them, and of Describer.
type input struct {
	CatConfig
	view     *store.View
	protocol *fields.Protocol      // nil if it is not recognized
	clock    venueClock            // finds the time that the venue has put into a message
	selector *fields.Selector      // the filter
	message  fields.Message        // the current one; it is reused
	visit    func(*fields.Message) // receives each selected message
	atHole   func(moldcast.Hole)   // receives each range that the recording lacks
	printer  fields.Printer
	out      *output
	missing  moldcast.Set // what atHole has received; it needs no bound, because the View holds the same ranges
}

// newInput detects the protocol of a recording, and checks the types and symbols against it.
func newInput(v *store.View, cfg CatConfig, out *output) (*input, error) {
	protocol, calendar, err := Detect(v, cfg.Schemas...)
	if err != nil {
		return nil, err
	}
	c := &input{CatConfig: cfg, view: v, out: out, protocol: protocol, clock: venueClock{v.Feed().Venue().Name, protocol, calendar}}
	c.printer = fields.Printer{Protocol: c.protocol, JSON: c.JSON, Zone: c.Zone, Channel: c.Channel}
	if c.JSON {
		c.printer.Zone = time.UTC
	}
	if protocol != nil && protocol.Problem != "" {
		c.remarkf("%s", protocol.Problem)
	}
	if c.Channel != "" { // Leave out the types and symbols that are meant for the feeds of other channels.
		c.Types = c.keepFitting(c.Types, func(one []string) (*fields.Selector, error) { return fields.NewSelector(protocol, one, nil) })
		c.Symbols = c.keepFitting(c.Symbols, func(one []string) (*fields.Selector, error) { return fields.NewSelector(protocol, nil, one) })
	}
	c.selector, err = fields.NewSelector(c.protocol, c.Types, c.Symbols)
	if err != nil {
		return nil, UsageError{err}
	}
	return c, nil
}

// notef passes a note to the user. It first writes the lines that are still buffered, so that the note appears at its
// place.
func (c *input) notef(format string, args ...any) {
	if c.out.flush() == nil {
		c.Notef("%v: %s", c.view.Ref(), fmt.Sprintf(format, args...))
	}
}

func (c *input) remarkf(format string, args ...any) {
	c.Remarkf("%v: "+format, slices.Concat([]any{c.view.Ref()}, args)...)
}

// visitPiece passes the selected messages of one stored packet to visit, as far as they are below limit. It also applies
// Since and Until: it clears the first when the range begins, and shortens Range when the second is reached.
func (c *input) visitPiece(p *moldcast.Piece, limit moldcast.Seq) {
	if c.Since != 0 && p.Time < c.Since {
		c.learn(*p, limit) // A message before the range may still name a symbol.
		return
	}
	c.Since = 0 // The range has begun, even if a later time steps back.
	if c.Until != 0 && p.Time >= c.Until {
		c.Range.Next = min(c.Range.Next, p.First) // The range ends before this packet.
	}
	m := &c.message
	m.Time = p.Time
	m.Arrival = p.Arrival // It equals Time, unless the packet was repaired or its own time was wrong.
	m.Repaired = p.Flags&moldcast.Repaired != 0
	msgs := p.Msgs
	for seq := p.First; msgs.Len() > 0 && seq < min(limit, c.Range.Next); seq++ {
		m.Seq = seq
		m.Data = msgs.Next()
		c.selector.Select(m, c.visit)
	}
}

// reportHole reports a hole, which is a range that the recording lacks.
func (c *input) reportHole(r moldcast.Range, reason moldcast.HoleReason) {
	if !r.Empty() {
		c.missing.Add(r)
		c.atHole(moldcast.Hole{Range: r, Reason: reason})
	}
}

// noteLimits tells the user at the end what the output has left out, or may have got wrong.
func (c *input) noteLimits() {
	info := c.view.Info()
	if end := c.view.Extent().Next; c.Range.Next > end && info.State != store.Live { // A live recording may still reach the range.
		c.remarkf("the recording ends at %d, and its state is %q", end-1, info.State)
	}
	if info.Unsequenced+info.UnsequencedLost > 0 {
		c.remarkf("packets without a sequence number are left out; `moldtape export` writes them to a pcap")
	}
	if info.Strays > 0 {
		c.remarkf("messages that fit no take are left out; `moldtape cat RECORDING --strays` prints them")
	}
	if n := c.selector.Undecoded; n > 0 {
		c.remarkf("messages in the range that are unknown or too short: %d", n)
	}
	if n := c.selector.Undecided; n > 0 {
		c.remarkf("messages that are left out because their symbol is unknown: %d", n)
	}
	if c.selector.Rekeyed { // Messages name their symbol by a code, such as ITCH's stock locate, and the venue has changed one.
		c.remarkf("the %s of a selected symbol changes, so messages that have only a code may be left out or of another symbol", c.protocol.KeyName)
	}
}
