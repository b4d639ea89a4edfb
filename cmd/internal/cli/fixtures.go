package cli

import (
	"context"
	"os"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/fixture"
	"github.com/moldtape/moldtape/store/span"
)

// withFixtures implements --symbol for the commands that write or send packets. It passes the fixtures of some spans to use,
// and leaves out the spans that have none of the symbols. Without symbols, use gets the spans themselves.
func (e *env) withFixtures(ctx context.Context, spans []span.Span, symbols []string, use func([]span.Span) error) error {
	if len(symbols) == 0 {
		return use(spans)
	}
	cutter, err := fixture.NewCutter(fixture.Config{Symbols: symbols, AllowHoles: e.AllowHoles, Notef: e.notef, MinFree: e.cfg.Reserve().On(os.TempDir())})
	if err != nil {
		return err
	}
	defer cutter.Close()
	var fixtures []span.Span
	_, err = e.eachSpan(spans, func(s span.Span) error {
		if err := e.checkSpan(s); err != nil {
			return err
		}
		progress, endBar := term.Bar(e.stderr, "select")
		defer endBar()
		cut, err := cutter.Cut(ctx, s, progress)
		if err == nil {
			fixtures = append(fixtures, cut)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := cutter.CheckSymbols(); err != nil {
		return err
	}
	return use(fixtures)
}
