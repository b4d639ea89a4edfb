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

// A Describer returns the texts that `moldtape cat` prints, for single messages. `show --at` uses it for the few messages
// around a moment.
//
// Many messages name only an order, so finding their symbol needs all earlier messages. A Describer starts faster than a
// Cat, because it reads only the directory of symbols at the start of the day, and skips the rest before its range. So it
// may not know the symbol of an older order.
type Describer struct {
	input *input   // decodes and filters the messages
	texts []string // the result of Describe, which is reused
}

// NewDescriber prepares for the messages of cfg.Range. It ignores cfg.JSON and cfg.Remarkf.
// The error for wrong types or symbols is a UsageError.
func NewDescriber(ctx context.Context, v *store.View, cfg CatConfig) (*Describer, error) {
	cfg.Remarkf = cfg.Notef // Remarks are separate only because many channels may repeat them. Here there is one recording.
	cfg.JSON = false
	c, err := newInput(v, cfg, &output{to: io.Discard})
	if err != nil {
		return nil, err
	}
	first, _ := v.Bounds()
	return &Describer{input: c}, c.learnKeys(ctx, min(cfg.Range.First, first+directorySize))
}

// Describe returns the type and the fields of one message as text. data is the message, and p its packet. The result is
// empty if the filter of types and symbols rejects the message, unless wanted is set. In a feed with Simple Binary Encoding,
// such as CME's, data holds several messages, and each gives a text.
//
// Call it for all messages of the range, in order, because the filter learns from them. The result is valid until the next
// call.
func (d *Describer) Describe(p *moldcast.Piece, data []byte, wanted bool) []string {
	d.texts = d.texts[:0]
	m := &d.input.message
	*m = fields.Message{Time: p.Time, Arrival: p.Arrival, Data: data}
	d.input.selector.Select(m, d.add)
	if wanted && len(d.texts) == 0 {
		d.add(m)
	}
	return d.texts
}

func (d *Describer) add(m *fields.Message) {
	text := d.input.printer.AppendContent(nil, m)
	d.texts = append(d.texts, strings.TrimSpace(string(text)))
}

// VenueTime returns the venue's time of a stored message. It returns 0 if the message has none, or if the time depends on
// other messages.
func (d *Describer) VenueTime(p *moldcast.Piece, data []byte) moldcast.Stamp {
	return d.input.clock.timeOf(p, data)
}

// Undecided counts the messages that were not selected, but may be of a selected symbol.
func (d *Describer) Undecided() uint64 { return d.input.selector.Undecided }
