package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// followGrace is how long --follow continues on a date after its capture has stopped. That bridges a restart of the
// capture, and lets its last repairs arrive.
const followGrace = 5 * time.Second

// catCommand prints messages as text or JSON. inspect.Cat decodes them, and merges the recordings by time. With --follow,
// the command also looks for recordings that begin while it runs, such as a new take after a restart of the sender, and
// adds them to the output.
//
// A span is the selected part of one recording. A take is one recording of a session whose name the sender has used again.
type catCommand struct {
	*env
	RangeFlags
	Symbols []string `name:"symbol" arg:"NAME,…" help:"Print only the messages about these symbols or SBE security ids."`
	Types   []string `name:"type" arg:"TYPE,…" help:"Print only these types, such as add_order, A, 0x22 or 100."`
	Follow  bool     `name:"follow" help:"Wait for new messages until the named day or session ends, or its capture."`
	Strays  bool     `name:"strays" help:"Print the messages that arrived but fit no take, in place of the recorded ones."`

	to            io.Writer      // stdout, or the buffer of a preview
	upTo          moldcast.Stamp // the time of the last packet to print; store.Forever except in a preview
	output        *inspect.Cat
	namesChannels bool               // each line begins with its channel
	firstChannel  string             // the channel of the first span; lines of any other channel always name theirs
	waitsUntil    time.Time          // --follow continues at least until then; see followGrace
	seen          map[store.Ref]bool // the recordings that addNew must not add
	followed      []span.Span        // those that a capture was writing
}

func newCatCommand(e *env) command {
	c := &catCommand{env: e}
	return command{
		use:   "cat RECORDING...",
		short: "Print one line for each message: number, arrival time, type and fields.",
		long: `It decodes Nasdaq ITCH 5.0, IEX, Cboe PITCH and NYSE Pillar Integrated. SBE feeds, such as
CME, MEMX and B3, need the venue's schema. Other feeds are printed in hex.
Several channels are merged by time, and each line then names its channel.
With --json, each line is one object. Holes are named on stderr, and give exit code 1.`,
		example: "moldtape cat yesterday --symbol AAPL --from-time 09:30 --tz America/New_York | less\n" +
			"moldtape cat latest --follow --type E,C,P,Q --json",
		groups: []string{rangeGroup + " symbol type schema follow strays allow-holes", fileGroup},
		flags:  c,
		run:    c.run,
	}
}

func (c *catCommand) run(ctx context.Context, args []string) error {
	symbols, err := parseSymbols(c.Symbols)
	if err != nil {
		return err
	}
	c.Symbols = symbols
	if c.Strays && (c.Follow || c.RangeFlags != RangeFlags{}) {
		return usagef("--strays prints all strays of the recordings, so it cannot be used with --follow or a range")
	}
	signal.Ignore(syscall.SIGPIPE) // `cat | head` must succeed also with the shell's pipefail.
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	out := &preview{to: c.stdout.w, env: c.env, stopImport: stop}
	c.to = out
	c.upTo = store.Forever
	source := sourceNames{names: args, needed: args}
	if !c.Strays && c.mayPreview(args) {
		source.preview = func(b importer.Beginning) { out.print(c.previewLines(ctx, b)) }
		source.progress = func(_, _ uint64) { out.checkReader() }
	}
	// This opens the archive. If the arguments are capture files, it imports them into a temporary one.
	err = c.withSource(reading, source, func(a *store.Archive, names []string) error {
		out.endHoldingNotes()
		if c.Strays {
			return c.catStrays(ctx, a, names)
		}
		return c.cat(ctx, a, names)
	})
	err = out.finish(reading, err)
	if errors.Is(err, syscall.EPIPE) {
		return nil
	}
	return err
}

func (c *catCommand) cat(ctx context.Context, a *store.Archive, names []string) error {
	c.output = inspect.NewCat(a, c.to)
	c.seen = map[store.Ref]bool{}
	c.Follow = c.Follow && c.beginFollowing(a, names)
	spans, err := c.findSpans(a, names, c.RangeFlags, span.Apart) // Apart: each whole recording resolves 09:30 or +5s for itself.
	isEarly := c.Follow && errors.Is(err, store.ErrNotFound)      // The recording may still begin.
	if err != nil && !isEarly {
		return err
	}
	c.namesChannels = c.namesChannels || span.HasSeveralChannels(spans)
	if _, err := c.eachSpan(spans, func(s span.Span) error { return c.add(ctx, s) }); err != nil {
		return err
	}
	if c.Follow {
		if err := c.output.Follow(ctx, func() (bool, error) { return c.addNew(ctx, a, names) }); err != nil {
			return err
		}
		return c.checkFollowed()
	}
	err = c.output.RunUpTo(ctx, c.upTo)
	if err == nil && c.output.Printed == 0 {
		c.notef("%v: %v%s", spans[0], errNothingSelected, c.clockHint(spans[0].View, byArrival))
	}
	return err
}

// catStrays prints the strays of whole recordings. A date selects each recording that reaches it.
func (c *catCommand) catStrays(ctx context.Context, a *store.Archive, names []string) error {
	selection, err := c.loadRecordings(a, names)
	if err != nil {
		return err
	}
	output := inspect.NewCat(a, c.to)
	for _, v := range selection.Views {
		cfg := c.config(moldcast.Range{})
		if len(selection.Views) > 1 {
			cfg.Channel = v.Ref().Channel
		}
		cfg.Schemas, err = c.schemasFor(v)
		if err != nil {
			return err
		}
		if err := output.PrintStrays(ctx, v, cfg); err != nil {
			return err
		}
	}
	if output.Printed == 0 {
		c.notef("%s: no stray is kept, or none is selected", strings.Join(names, " "))
	}
	return nil
}

func (c *catCommand) config(seqs moldcast.Range) inspect.CatConfig {
	return inspect.CatConfig{
		Range: seqs, Symbols: c.Symbols, Types: splitNames(c.Types),
		JSON: c.json, Zone: c.zone.Location, Notef: c.notef, Remarkf: c.remarkf,
	}
}

// add passes a span to the output. With --follow, a live recording without messages is left for later, because its protocol
// is detected from its messages.
func (c *catCommand) add(ctx context.Context, s span.Span) (err error) {
	if c.Follow && s.View.Info().Messages == 0 && s.View.Activity().Writing {
		return nil
	}
	c.seen[s.View.Ref()] = true
	cfg := c.config(s.Seqs)
	channel := s.Channel()
	c.firstChannel = cmp.Or(c.firstChannel, channel)
	if c.namesChannels || channel != c.firstChannel {
		cfg.Channel = channel
	}
	if c.Follow {
		err = c.openEnds(s, &cfg)
	} else {
		err = c.checkSpan(s)
	}
	if err != nil {
		return err
	}
	c.noteRead(s, cfg.Range)
	cfg.Schemas, err = c.schemasFor(s.View)
	if err != nil {
		return err
	}
	return c.output.Add(ctx, s.View, cfg)
}

// openEnds adapts a range for --follow. The span was cut from the messages that are stored now, which end at s.Head. A time
// that the recording has not reached cannot be turned into a sequence number yet, so it is passed on as a time.
func (c *catCommand) openEnds(s span.Span, cfg *inspect.CatConfig) error {
	awaitsFirstMessage := c.FromSeq >= s.Whole.Next
	if c.ToTime.IsLength && awaitsFirstMessage { // A length such as +5s counts from the time of that message.
		return usagef("--to-time %v: message %d has no time yet; want --from-time with it, or %s", c.ToTime, c.FromSeq, span.TimeForms)
	}
	c.warnPartial(s)
	since, until := s.Bounds()
	if s.Seqs.First >= s.Head { // The range begins in the future.
		cfg.Since = since
	}
	if s.Seqs.Next >= s.Head { // The range may end in the future.
		cfg.Range.Next = c.numbers().Next // Only --to-seq limits the numbers.
		cfg.Until = until
	}
	s.Seqs = cfg.Range
	if s.View.Activity().Writing {
		c.followed = append(c.followed, s)
	}
	return nil
}

// checkFollowed fails if the capture has stopped while the selected messages were still to come.
func (c *catCommand) checkFollowed() error {
	for _, s := range c.followed {
		if s.IsCutShort(c.zone.Now()) {
			return fmt.Errorf("%w, because the capture of %v has stopped before the end", inspect.ErrIncomplete, s)
		}
	}
	return nil
}

// beginFollowing reports whether there is anything to follow, and says so if not.
func (c *catCommand) beginFollowing(a *store.Archive, names []string) bool {
	selection, _ := span.Select(a, span.Request{Names: names, Now: c.zone.Now(), Check: store.FilesOnly}) // The caller gets the same error.
	c.noteZonesOfSelection(selection)                                                                     // A date that has no recording yet gets no other note.
	if !selection.MayGrow(a) {
		c.notef("%s: no process records it in this archive, so --follow ends with the stored messages", strings.Join(names, " "))
		return false
	}
	followsDate := len(selection.Days) > 0
	c.namesChannels = followsDate // A date may gain channels later.
	// When the capture ends, "latest" may come to mean an old recording. Marking the finished ones as seen keeps addNew from
	// printing it.
	for _, v := range selection.Considered.Views {
		c.seen[v.Ref()] = !followsDate && !v.Activity().Writing
	}
	return true
}

// addNew adds the takes and channels that have begun meanwhile. It reports whether more may follow.
func (c *catCommand) addNew(ctx context.Context, a *store.Archive, names []string) (bool, error) {
	selection, err := span.Select(a, span.Request{Names: names, Now: c.zone.Now(), Check: store.FilesOnly})
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	mayGrow := selection.MayGrow(a)
	followsDate := len(selection.Days) > 0
	if mayGrow && followsDate {
		c.waitsUntil = time.Now().Add(followGrace)
	}
	mayGrow = mayGrow || time.Now().Before(c.waitsUntil)
	selection.Views = slices.DeleteFunc(selection.Views, func(v *store.View) bool { return c.seen[v.Ref()] })
	spans, err := span.Of(selection, span.Limits(c.RangeFlags), span.Apart)
	if err != nil {
		return false, err
	}
	_, err = c.eachSpan(spans, func(s span.Span) error { return c.add(ctx, s) })
	if isReasonToOmit(err) { // The new recordings lack the selected time, symbol or type.
		c.remarkf("moldtape: left out a new recording: %v", err)
		return mayGrow, nil
	}
	return mayGrow, err
}
