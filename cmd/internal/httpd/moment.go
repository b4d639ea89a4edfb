package httpd

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file serves /moment, which describes what happened around one time or sequence number of a recording.
// Package moment does the work. A client that may not read market data gets the figures, but no messages and no books.

const (
	maxAround    = time.Hour // the longest period on each side of the moment
	listedAround = 50        // messages on each side, so that the user can mostly move to the next one without a request
	momentSteps  = 125       // intervals into which the period is divided; up to a minute on each side, that is one a second
	momentDepth  = 10        // price levels on each side of a book
)

var defaultAround = moment.DefaultAround.String()

var errWithheld = errors.New("this node serves single messages and pcaps only to its own page on loopback, " +
	"with a password (http_config), or with the key http_messages, as in --set http_messages=true")

// momentAnswer is the answer of /moment.
type momentAnswer struct {
	moment.Moment
	Withheld string `json:"withheld,omitempty"` // why it has neither messages nor books
}

func (c *console) serveMoment(w http.ResponseWriter, r *http.Request, s span.Span) error {
	v := s.View
	q, err := c.momentQuery(r.URL.Query(), v)
	if err != nil {
		return err
	}
	var a momentAnswer
	if !mayReadMessages(r) {
		q.NoContent = true
		a.Withheld = errWithheld.Error()
	}
	var notes []string
	// c.look admits one reader of messages at a time, at a low priority.
	err = c.look(r.Context(), func(ctx context.Context) (err error) {
		q.Schemas, err = c.Schemas(v, func(note string) { notes = append(notes, note) })
		if err != nil {
			return err
		}
		a.Moment, err = moment.Of(ctx, s, q)
		return err
	})
	if err != nil {
		return err
	}
	a.Notes = append(a.Notes, notes...)
	WriteJSON(w, http.StatusOK, a)
	return nil
}

// momentQuery parses the parameters. It leaves out Query.Schemas, because finding them may read the archive.
func (c *console) momentQuery(query url.Values, v *store.View) (moment.Query, error) {
	around, err := time.ParseDuration(cmp.Or(query.Get("around"), defaultAround))
	if err != nil || around <= 0 || around > maxAround {
		return moment.Query{}, badQueryf("around %q: want a duration such as 100ms, up to 1h", query.Get("around"))
	}
	seq, err := strconv.ParseUint(cmp.Or(query.Get("seq"), "0"), 10, 64)
	if err != nil {
		return moment.Query{}, badQueryf("seq %q: want a sequence number", query.Get("seq"))
	}
	at, err := moment.ParsePosition(query.Get("at"))
	if err != nil {
		return moment.Query{}, badQueryf("at %q: %v", query.Get("at"), err)
	}
	return moment.Query{
		At: at, Around: around, Symbol: query.Get("symbol"),
		Seq: moldcast.Seq(seq), Last: listedAround, Next: listedAround, Depth: momentDepth, MaxRead: maxRead,
		Zone: c.Zone, Command: c.commander(), Steps: momentSteps,
		// Building books may take long. boundedLook then stores its progress, and makes the client try again.
		WithBooks: func(ctx context.Context, use func(context.Context, *books.Recording) error) error {
			rec, err := c.Opener.Open(v)
			if err != nil {
				return err
			}
			return boundedLook(ctx, v, rec, func(ctx context.Context) error { return use(ctx, rec) })
		},
	}, nil
}
