package inspect

import (
	"context"
	"io"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// directorySize is more than the number of messages in which a venue lists its symbols.
const directorySize = 200_000

// A Describer returns the texts that Cat prints, for single messages. It starts faster than Cat,
// because it skips the history between the directory of symbols and the range.
// So it may not know the symbol of an older order.
type Describer struct {
	cat   *cat
	texts []string
}

// NewDescriber prepares for the messages of cfg.Range. It ignores cfg.JSON and cfg.Remarkf.
// The error for wrong types or symbols is a UsageError.
func NewDescriber(ctx context.Context, v *store.View, cfg CatConfig) (*Describer, error) {
	cfg.Remarkf = cfg.Notef
	cfg.JSON = false
	c, err := newCat(v, cfg, &output{to: io.Discard})
	if err != nil {
		return nil, err
	}
	first, _ := v.Bounds()
	return &Describer{cat: c}, c.learnKeys(ctx, min(cfg.Range.First, first+directorySize))
}

// Describe returns the type and the fields of a stored message, if it is selected or wanted.
// A packet of SBE gives a text for each message. Call it for all messages of the range, in order.
// The result is valid until the next call.
func (d *Describer) Describe(p *moldcast.Piece, data []byte, wanted bool) []string {
	d.texts = d.texts[:0]
	m := &d.cat.message
	*m = fields.Message{Time: p.Time, Arrival: p.Arrival, Data: data}
	d.cat.selector.Select(m, d.add)
	if wanted && len(d.texts) == 0 {
		d.add(m)
	}
	return d.texts
}

func (d *Describer) add(m *fields.Message) {
	text := d.cat.printer.AppendContent(nil, m)
	d.texts = append(d.texts, strings.TrimSpace(string(text)))
}

// VenueTime returns the venue's time of a stored message, or 0 if it needs other messages or has none.
func (d *Describer) VenueTime(p *moldcast.Piece, data []byte) moldcast.Stamp {
	return d.cat.clock.timeOf(p, data)
}

// Undecided counts the messages that were not selected, but may be of a selected symbol.
func (d *Describer) Undecided() uint64 { return d.cat.selector.Undecided }
