package books

import (
	"errors"
	"fmt"
	"io"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// ErrNoBooks means that the messages of a recording are of another protocol, or lack their schema.
var ErrNoBooks = errors.New("order books need Nasdaq ITCH 5.0, Cboe PITCH for equities, NYSE Pillar Integrated, IEX, or CME with a schema")

// Settings are what the books of a CME recording need besides its messages.
type Settings struct {
	Schemas []*fields.Schema // the SBE schemas that may decode CME's messages
	Depth   int              // the levels of a book whose definition is unknown, up to mdp.MaxDepth; with 0, a depth is assumed
}

// An Opener prepares a recording for building order books: it detects the protocol of the messages, and for CME it finds
// the schemas and the definitions of the instruments. It is safe for concurrent use. The nil Opener has no schemas.
type Opener struct {
	settings func(*store.View) (Settings, error)
	loops    *lru.Cache[loopDay, *loopDefinitions] // CME's definitions, which the recordings of a day share
}

// NewOpener returns an Opener that calls settings for each recording of CME.
func NewOpener(settings func(*store.View) (Settings, error)) *Opener {
	loops, _ := lru.New[loopDay, *loopDefinitions](keptLoopDays) // The size is positive.
	return &Opener{settings, loops}
}

// Open is Opener.Open for the feeds that need no schema.
func Open(v *store.View) (*Recording, error) { return (*Opener)(nil).Open(v) }

// Open finds the protocol of a recording. Errors wrap ErrNoBooks, perhaps with book.ErrNoSchema,
// or io.EOF if it has no message yet.
func (o *Opener) Open(v *store.View) (*Recording, error) {
	sample, err := v.SampleAt(0, 1) // the first packet that can be read
	if err != nil {
		return nil, err
	}
	if len(sample) == 0 {
		return nil, fmt.Errorf("%v has no messages that can be read (%w); `moldtape verify` shows whether some are lost", v.Ref(), io.EOF)
	}
	isCME := v.Feed().Name == feed.CMEName
	var settings Settings
	if isCME && o != nil {
		settings, err = o.settings(v)
		if err != nil {
			return nil, err
		}
	}
	protocol, calendar, err := inspect.Detect(v, settings.Schemas...)
	if err != nil {
		return nil, err
	}
	rec := &Recording{Clock: Venue, Interval: defaultInterval, opener: o, view: v}
	rec.cfg = book.Config{Protocol: protocol, Calendar: calendar, Market: fields.MarketIn(v.Ref().String()), Workers: v.Archive().Workers()}
	switch {
	case isCME && protocol.IsMisfit: // The schemas do not decode most of the messages.
		return nil, noSchema{fmt.Errorf("%v: no books, because %s", v.Ref(), protocol.Problem)}
	case isCME:
		rec.definitions = o.newDefinitionFinder(v, protocol)
		rec.cfg.Definition = rec.definitions.lookup
		rec.cfg.Depth = settings.Depth
	case !book.Builds(protocol):
		return nil, fmt.Errorf("%v: %w, and this %s recording has other messages", v.Ref(), ErrNoBooks, v.Info().Properties().FullName())
	}
	// Each restart of the sender begins a new take, and NYSE marks a failover in its packets. After either, message 1 need
	// not be the start of a day.
	rec.cfg.IsRestart = v.Ref().Take > 1 || feed.IsFailover(v.Feed(), sample[0].Header)
	rec.calibrate() // It learns how the venue's clock relates to the times of the packets.
	return rec, nil
}

// NextTake returns the recording (take) that continues rec after a restart of the sender, if its first packet arrived
// before the given time. Otherwise it returns nil. It skips takes without messages that build books.
func (rec *Recording) NextTake(before moldcast.Stamp) (*Recording, error) {
	for ref := rec.Ref(); ; {
		ref.Take++
		v, err := rec.view.Archive().LoadOne(ref, store.FilesOnly) // without reading the audit log
		if errors.Is(err, store.ErrNotFound) {
			return nil, nil
		}
		if err != nil || v.Activity().FirstTime >= before {
			return nil, err
		}
		next, err := rec.opener.Open(v)
		if !errors.Is(err, io.EOF) && !errors.Is(err, ErrNoBooks) {
			return next, err
		}
	}
}

// noSchema is an error that matches both ErrNoBooks and book.ErrNoSchema, but has its own text, which names the schema.
type noSchema struct{ error }

func (noSchema) Unwrap() []error { return []error{ErrNoBooks, book.ErrNoSchema} }
