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

// reasonsToOmit are the errors of a span that simply lacks what a command wants. The most telling one comes first.
var reasonsToOmit = []error{books.ErrNoSymbol, books.ErrOutside, errNothingSelected, export.ErrNoOrders, inspect.ErrUsage, books.ErrNoBooks}

// omissions lets a command leave out such spans. It fails only if none is left.
type omissions struct {
	omitted []omission
	ofLoop  error    // of a loop without books, which gets no note
	used    int      // spans
	inTime  []string // the channels with a span that has the wanted time
}

type omission struct {
	channel string
	err     error
}

func isReasonToOmit(err error) bool {
	return slices.ContainsFunc(reasonsToOmit, func(reason error) bool { return errors.Is(err, reason) })
}

func isOfTime(err error) bool {
	return errors.Is(err, books.ErrOutside) || errors.Is(err, errNothingSelected)
}

// filter takes the result of a span. It returns the error unless that is a reason to omit it.
func (o *omissions) filter(s span.Span, err error) error {
	if !isOfTime(err) {
		o.inTime = append(o.inTime, s.Channel())
	}
	if errors.Is(err, books.ErrNoBooks) && s.View.Feed().LoopOf != "" {
		o.ofLoop = err
		return nil
	}
	if isReasonToOmit(err) {
		o.omitted = append(o.omitted, omission{s.Channel(), err})
		return nil
	}
	o.used++
	return err
}

// report writes one note for each reason. Nobody misses a channel without the symbol, or a take of another time.
func (o *omissions) report(e *env) (err error) {
	for _, reason := range reasonsToOmit {
		var first error
		var channels []string
		for _, x := range o.omitted {
			isOfOtherTime := isOfTime(reason) && slices.Contains(o.inTime, x.channel)
			if errors.Is(x.err, reason) && !isOfOtherTime {
				first = cmp.Or(first, x.err)
				channels = append(channels, x.channel)
			}
		}
		switch {
		case first == nil:
		case o.used == 0 && err == nil:
			err = first
		case reason != books.ErrNoSymbol:
			e.notef("moldtape: left out %s: %v", term.Some(slices.Compact(channels)), first)
		}
	}
	if o.used == 0 {
		return cmp.Or(err, o.ofLoop)
	}
	return nil
}

// keep returns the spans for which do succeeds. It stops at an error that is no reason to omit one.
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

// eachSpan is keep and report.
func (e *env) eachSpan(spans []span.Span, do func(span.Span) error) ([]span.Span, error) {
	var o omissions
	kept, err := o.keep(spans, do)
	if err != nil {
		return nil, err
	}
	return kept, o.report(e)
}
