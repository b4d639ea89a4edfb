package cli

import (
	"cmp"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store/span"
)

// reasonsToOmit are the errors of a span that simply lacks what a command wants. They are ordered by how helpful they are: if
// all spans were omitted, the command fails with the first of these that has occurred.
var reasonsToOmit = []error{books.ErrNoSymbol, books.ErrOutside, errNothingSelected, export.ErrNoOrders, inspect.ErrUsage, books.ErrNoBooks}

// omissions lets a command skip the spans that lack what it wants. A span is the selected part of one recording. "book
// yesterday --symbol AAPL" may select hundreds, of which only one has that symbol, and the others are no failure.
//
// A command passes the result of each span to filter, and calls report at the end. That fails only if no span was used.
type omissions struct {
	omitted []omission
	loopErr error    // of a snapshot loop (a channel on which a venue repeats its snapshots), which has no books and gets no note
	used    int      // the number of spans that were not omitted
	inRange []string // the channels with a span that has the wanted time
}

type omission struct {
	channel string
	err     error
}

func isReasonToOmit(err error) bool {
	return slices.ContainsFunc(reasonsToOmit, func(reason error) bool { return errors.Is(err, reason) })
}

// isOutOfRange reports whether a span has no message at the wanted time or in the wanted range.
func isOutOfRange(err error) bool {
	return errors.Is(err, books.ErrOutside) || errors.Is(err, errNothingSelected)
}

func isSnapshotLoop(s span.Span) bool { return s.View.Feed().LoopOf != "" }

// filter takes the result of a span. It returns the error unless that is a reason to omit it.
func (o *omissions) filter(s span.Span, err error) error {
	if !isOutOfRange(err) {
		o.inRange = append(o.inRange, s.Channel())
	}
	if errors.Is(err, books.ErrNoBooks) && isSnapshotLoop(s) {
		o.loopErr = err
		return nil
	}
	if isReasonToOmit(err) {
		o.omitted = append(o.omitted, omission{s.Channel(), err})
		return nil
	}
	o.used++
	return err
}

// report writes one note for each reason, or returns an error if no span was used. It writes no note for a channel that
// lacks the symbol, nor for a span outside the range if another span of its channel is inside.
func (o *omissions) report(e *env) (err error) {
	for _, reason := range reasonsToOmit {
		var first error
		var channels []string
		for _, x := range o.omitted {
			isOfOtherTime := isOutOfRange(reason) && slices.Contains(o.inRange, x.channel)
			if errors.Is(x.err, reason) && !isOfOtherTime {
				first = cmp.Or(first, x.err)
				channels = append(channels, x.channel)
			}
		}
		switch {
		case first == nil: // No span was omitted for this reason.
		case o.used == 0 && err == nil:
			err = first
		case reason != books.ErrNoSymbol:
			e.notef("moldtape: left out %s: %v", term.Some(slices.Compact(channels)), first)
		}
	}
	if o.used == 0 {
		return cmp.Or(err, o.loopErr)
	}
	return nil
}

// keep returns the spans for which do succeeds. It stops at the first error that is not among reasonsToOmit.
func (o *omissions) keep(spans []span.Span, do func(span.Span) error) (kept []span.Span, _ error) {
	for _, s := range spans {
		err := do(s)
		if err == nil {
			kept = append(kept, s)
		}
		if err := o.filter(s, err); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// eachSpan calls do for each span, and returns those for which it succeeds. It reports the omitted ones.
func (e *env) eachSpan(spans []span.Span, do func(span.Span) error) ([]span.Span, error) {
	var o omissions
	kept, err := o.keep(spans, do)
	if err != nil {
		return nil, err
	}
	return kept, o.report(e)
}
