package httpd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

const (
	maxLooks     = 8 // One runs, and the others wait.
	defaultDepth = "10"

	// The first two together stay below the write timeout of the server.
	lookWait  = 4 * time.Second  // for its turn
	lookLimit = 12 * time.Second // of its work
	lookSlice = 2 * time.Second  // After this time it gives way, if the next look can continue its work.
)

// errLater marks the errors after which the same request will succeed.
var errLater = errors.New("try again")

// bookAnswer is the answer of /book. Without a symbol, it has no Look.
type bookAnswer struct {
	*books.Look
	Recording string    `json:"recording"`
	FirstTime time.Time `json:"first_time"` // of the venue
	LastTime  time.Time `json:"last_time"`

	Symbols  []string  `json:"symbols,omitzero"`   // the books with the most levels come first
	RankedAt time.Time `json:"ranked_at,omitzero"` // the time of those levels, unless it is the end
}

type bookQuery struct {
	symbol string
	at     moldcast.Stamp // 0 means the end
	depth  int
	list   bool // the symbols instead of a book
}

// serveBook does not take c.reading, because a look can take seconds.
func (c *console) serveBook(w http.ResponseWriter, r *http.Request) {
	q, err := parseBookQuery(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	v, code, err := c.view(r.URL.Query().Get("recording"))
	if err != nil {
		http.Error(w, err.Error(), code)
		return
	}
	switch a, err := c.book(r.Context(), v, q); {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(a) // It fails if the client has left.
	case errors.Is(err, errLater):
		w.Header().Set("Retry-After", "1")
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case errors.Is(err, books.ErrNoBooks), errors.Is(err, books.ErrNoSymbol), errors.Is(err, books.ErrOutside), errors.Is(err, io.EOF):
		http.Error(w, err.Error(), http.StatusNotFound)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func parseBookQuery(query url.Values) (q bookQuery, err error) {
	q.symbol = query.Get("symbol")
	q.list = query.Has("symbols")
	q.depth, err = strconv.Atoi(cmp.Or(query.Get("depth"), defaultDepth))
	if err != nil || q.depth < 0 {
		return q, fmt.Errorf("depth %q: want a number of levels, or 0 for all", query.Get("depth"))
	}
	if text := query.Get("at"); text != "" {
		t, err := time.Parse(time.RFC3339, text)
		q.at = moldcast.StampOf(t)
		if err != nil || q.at <= 0 || !q.at.Time().Equal(t) {
			return q, fmt.Errorf("at %q: want a time such as 2026-12-23T14:30:00.25Z", text)
		}
	}
	return q, nil
}

func (c *console) book(ctx context.Context, v *store.View, q bookQuery) (bookAnswer, error) {
	rec, err := books.Open(v)
	if err != nil {
		return bookAnswer{}, err
	}
	first, last := rec.Span()
	a := bookAnswer{Recording: v.Ref().String(), FirstTime: first.Time(), LastTime: last.Time()}
	if q.symbol == "" && !q.list {
		return a, nil
	}
	waiting, cancel := context.WithTimeout(ctx, lookWait)
	defer cancel()
	if err := c.looking.Acquire(waiting, 1); err != nil {
		return a, fmt.Errorf("the node is building other books; %w", errLater)
	}
	defer c.looking.Release(1)
	err = boundedLook(ctx, v, rec, func(ctx context.Context) error {
		if q.list {
			return a.listSymbols(ctx, rec)
		}
		look, err := rec.At(ctx, q.symbol, q.at, q.depth)
		a.Look = &look
		return err
	})
	return a, err
}

// listSymbols ranks the books at the end. After a whole day they are all empty, so it then uses the middle.
func (a *bookAnswer) listSymbols(ctx context.Context, rec *books.Recording) error {
	looks, err := rec.Overview(ctx, 0)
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

// boundedLook gives way only after it has stored some of its work. Otherwise each
// attempt would repeat the same work, and large books would never be finished.
func boundedLook(ctx context.Context, v *store.View, rec *books.Recording, look func(context.Context) error) error {
	ctx, giveWay := context.WithTimeout(ctx, lookLimit)
	defer giveWay()
	stored := len(books.Checkpoints(v))
	checked := time.Now()
	percent := 0.0
	advanced := func() bool { return rec.SurveyStored || len(books.Checkpoints(v)) > stored }
	rec.Progress = func(done, total uint64) {
		percent = 100 * float64(done) / float64(total)
		if time.Since(checked) > lookSlice {
			checked = time.Now()
			if advanced() {
				giveWay()
			}
		}
	}
	err := look(ctx)
	switch {
	case err == nil || !errors.Is(err, ctx.Err()):
		return err
	case advanced():
		return fmt.Errorf("the books of %v are being built, and %.0f%% of it is read; %w", v.Ref(), percent, errLater)
	case rec.NotStored != nil:
		return fmt.Errorf("this book needs more than %v, because the node cannot store checkpoints (%v); use `moldtape book`", lookLimit, rec.NotStored)
	}
	return fmt.Errorf("this book needs more than %v; use `moldtape book`", lookLimit)
}
