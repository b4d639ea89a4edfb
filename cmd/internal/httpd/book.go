package httpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file serves /book: the order book of a symbol at a time of a recording, or the list of its symbols.
// A book is rebuilt from the messages, starting at the nearest checkpoint. The first request for a long recording
// may therefore need longer than a request may take. It then stores checkpoints, and answers "try again" with
// its progress, and the next request continues from them.
//
// The console is the server of the web page. "Look" has two meanings here: console.look runs a job that reads messages, and a
// books.Look is the book of one symbol at one time.

const (
	defaultDepth = "10"
	lookSlice    = 2 * time.Second // After this time a request stops, if the next one can continue its work.
)

// bookAnswer is the answer of /book.
type bookAnswer struct {
	*books.Look           // the book of one symbol at one time; nil if the request names no symbol
	Recording   string    `json:"recording"`
	FirstTime   time.Time `json:"first_time"` // Both times are by the venue's clock.
	LastTime    time.Time `json:"last_time"`

	Symbols  []string  `json:"symbols,omitzero"`   // the books with the most levels come first
	RankedAt time.Time `json:"ranked_at,omitzero"` // the time of those levels, unless it is the end
}

// serveBook answers with the symbols, with one book, or, if neither is requested, only with the times of the recording.
// s is the part of a recording that the request has selected. Without the parameter at, the book is that at the end of s.
func (c *console) serveBook(w http.ResponseWriter, r *http.Request, s span.Span) error {
	v := s.View
	query := r.URL.Query()
	depth, err := strconv.Atoi(cmp.Or(query.Get("depth"), defaultDepth))
	if err != nil || depth < 0 {
		return badQueryf("depth %q: want a number of levels, or 0 for all", query.Get("depth"))
	}
	rec, err := c.Opener.Open(v)
	if err != nil {
		return err
	}
	f := rec.FrameOf(s)
	a := bookAnswer{Recording: v.Ref().String(), FirstTime: f.First, LastTime: f.Last}
	at := rec.EndOf(s)
	if text := query.Get("at"); text != "" {
		typed, err := typedTime(text, s, f)
		if err != nil {
			return err
		}
		at = moldcast.StampOf(typed)
	}
	switch symbol := query.Get("symbol"); {
	case query.Has("symbols"):
		err = c.lookAtBooks(r.Context(), v, rec, func(ctx context.Context) error { return a.listSymbols(ctx, rec) })
	case symbol != "":
		err = c.lookAtBooks(r.Context(), v, rec, func(ctx context.Context) error {
			look, err := rec.At(ctx, symbol, at, depth)
			a.Look = &look
			return err
		})
	}
	if err != nil {
		return err
	}
	WriteJSON(w, http.StatusOK, a)
	return nil
}

// lookAtBooks runs use through console.look, which admits one reader of messages at a time, for at most lookLimit.
func (c *console) lookAtBooks(ctx context.Context, v *store.View, rec *books.Recording, use func(context.Context) error) error {
	return c.look(ctx, func(ctx context.Context) error { return boundedLook(ctx, v, rec, use) })
}

// listSymbols ranks the books by their levels at the end of the recording. After a whole
// trading day all books are empty, so it then ranks them at the middle.
func (a *bookAnswer) listSymbols(ctx context.Context, rec *books.Recording) error {
	const atEnd = 0
	looks, err := rec.Overview(ctx, atEnd)
	if err != nil {
		return err
	}
	if !hasLevels(looks) {
		middle := a.FirstTime.Add(a.LastTime.Sub(a.FirstTime) / 2)
		earlier, err := rec.Overview(ctx, moldcast.StampOf(middle))
		if err != nil {
			return err
		}
		if hasLevels(earlier) {
			a.RankedAt = middle
			looks = append(earlier, looks...)
		}
	}
	a.Symbols = []string{}
	listed := map[string]bool{"": true} // After a late join, a book may have no name.
	for _, look := range looks {
		if !listed[look.Symbol] {
			listed[look.Symbol] = true
			a.Symbols = append(a.Symbols, look.Symbol)
		}
	}
	return nil
}

func hasLevels(ranked []books.Look) bool {
	return len(ranked) > 0 && len(ranked[0].Bids)+len(ranked[0].Asks) > 0
}

// boundedLook runs work on the books of rec, within console.look. After lookSlice it stops that work with errLater, so that
// other requests get their turn. But it stops only after some of the work has been stored. Otherwise each attempt
// would repeat the same work, and large books would never be finished.
func boundedLook(ctx context.Context, v *store.View, rec *books.Recording, look func(context.Context) error) error {
	ctx, giveWay := context.WithCancel(ctx)
	defer giveWay()
	checkpointsBefore := len(books.Checkpoints(v))
	checked := time.Now()
	percent := 0.0
	// The next attempt can reuse two things: an index of the venue's times, and new checkpoints.
	hasStoredWork := func() bool { return rec.TimesStored || len(books.Checkpoints(v)) > checkpointsBefore }
	rec.Progress = func(done, total uint64) {
		percent = 100 * float64(done) / float64(total)
		if time.Since(checked) > lookSlice {
			checked = time.Now()
			if hasStoredWork() {
				giveWay()
			}
		}
	}
	err := look(ctx)
	switch {
	case err == nil || !errors.Is(err, ctx.Err()): // The work was not interrupted.
		return err
	case hasStoredWork():
		return fmt.Errorf("the books of %v are being built, and %.0f%% of it is read; %w", v.Ref(), percent, errLater)
	}
	return fmt.Errorf("this book needs more than %v; use `moldtape book`", lookLimit)
}
