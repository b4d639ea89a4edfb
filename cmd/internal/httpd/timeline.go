package httpd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
)

// This file serves /timeline, the data of the console's charts: the messages, holes and repairs in each step of a window.
// The archive has these counts for each second, so most windows are cheap. Only a short window
// needs finer steps, for which the messages themselves are read.
//
// The console is the HTTP server of the web page. A span is the recording that a request names, or one day of it.

// timelineAnswer is the answer of /timeline.
type timelineAnswer struct {
	report.Timeline
	Lines    report.Lines    `json:"lines"`    // the lag and the losses of each copy of the feed, always in whole seconds
	Commands moment.Commands `json:"commands"` // that export or replay the window
	Days     []hours.Day     `json:"days"`     // the trading days of the recording, but at most those of its last year
	Doubts   []doubtPlace    `json:"doubts"`   // the first open ones of the whole recording
}

// A doubtPlace says where a recording may be wrong without a hole, as at a possible restart.
type doubtPlace struct {
	Seq  moldcast.Seq `json:"seq"`
	Time *time.Time   `json:"time"` // of the message Seq or the one before it; nil if that is unknown
	Text string       `json:"text"`
}

func doubtsOf(v *store.View) []doubtPlace {
	const maxDoubts = 3
	places := []doubtPlace{}
	for _, d := range v.Info().Doubts {
		if d.State != moldcast.Open || len(places) == maxDoubts {
			continue
		}
		place := doubtPlace{Seq: d.Range.First, Text: d.Describe()}
		if d.IsDiscontinuity() {
			place.Text = d.ExplainDiscontinuity()
		}
		if d.Reason != moldcast.Unexplained {
			place.Time = timeOfFirstStored(v, d.Range.First, d.Range.First-1)
		}
		places = append(places, place)
	}
	return places
}

func timeOfFirstStored(v *store.View, seqs ...moldcast.Seq) *time.Time {
	const cold = true
	for _, seq := range seqs {
		if pieces, err := v.Pieces(seq, cold); err == nil && len(pieces) > 0 {
			return pieces[0].Time.TimeOrNil()
		}
	}
	return nil
}

func (c *console) timelineOf(s span.Span, w report.Window) timelineAnswer {
	v := s.View
	// If the request has named a date, that trading day is the default window. Otherwise s.Day is zero.
	w.From, w.To = cmp.Or(w.From, s.Day.Begin), cmp.Or(w.To, s.Day.End)
	a := v.Activity()
	const year = moldcast.Stamp(366 * 24 * time.Hour)
	days := s.History.Days(max(a.FirstTime, a.LastTime-year).Time(), a.LastTime.Time())
	return timelineAnswer{report.TimelineOf(v, w), report.LinesOf(v, w), c.partOf(v, w).Commands(c.commander()), days, doubtsOf(v)}
}

// partOf describes a window for the commands that export or replay it. Their flags are times, because finding sequence
// numbers would read messages. The pcap is named after the middle of the window, as the pcap of a moment is.
func (c *console) partOf(v *store.View, w report.Window) moment.Part {
	named := v.Activity().FirstTime.Time()
	var flags []string
	if !w.From.IsZero() {
		flags = append(flags, "--from-time", w.From.In(c.Zone).Format(time.RFC3339Nano))
		named = w.From.Add(max(w.To.Sub(w.From), 0) / 2)
	}
	if !w.To.IsZero() {
		flags = append(flags, "--to-time", w.To.In(c.Zone).Format(time.RFC3339Nano))
	}
	return moment.Part{Ref: v.Ref(), Flags: flags, File: moment.PcapName(v.Ref(), named.In(c.Zone))}
}

// serveTimeline answers a short window through console.look, which admits one reader of messages at a time; looks limits
// how many requests may wait for that. A longer window reads no messages, and all viewers share its answer.
func (c *console) serveTimeline(looks *semaphore.Weighted) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		window, err := parseWindow(r.URL.Query())
		if err != nil {
			writeError(w, err)
			return
		}
		if window.IsShort() {
			limit(looks, c.withSpan(c.shortTimeline(window)))(w, r)
			return
		}
		c.shared(func(query url.Values) (any, error) {
			s, err := c.spanOf(query)
			if err != nil {
				return nil, err
			}
			return c.timelineOf(s, window), nil
		})(w, r)
	}
}

// shortTimeline reads the messages, to count them in steps below a second. If that fails, it answers with whole seconds.
func (c *console) shortTimeline(window report.Window) spanHandler {
	return func(w http.ResponseWriter, r *http.Request, s span.Span) error {
		v := s.View
		var a timelineAnswer
		err := c.look(r.Context(), func(ctx context.Context) error {
			a = c.timelineOf(s, window)
			if err := a.Refine(ctx, v, maxRead); err != nil {
				a.Fault = fmt.Sprintf("the steps are whole seconds, because %v", err)
			}
			return nil
		})
		if err != nil {
			return err
		}
		WriteJSON(w, http.StatusOK, a)
		return nil
	}
}

// parseWindow reads the parameters from, to and steps, which are all optional.
func parseWindow(query url.Values) (w report.Window, err error) {
	for name, t := range map[string]*time.Time{"from": &w.From, "to": &w.To} {
		text := query.Get(name)
		if text == "" {
			continue
		}
		err := t.UnmarshalText([]byte(text))
		fitsStamp := time.Unix(0, t.UnixNano()).Equal(*t) // The archive's times are nanoseconds in an int64.
		if err != nil || !fitsStamp {
			return w, badQueryf("%s %q: want a time such as 2026-12-23T14:30:00Z", name, text)
		}
	}
	defaultSteps := strconv.Itoa(report.DefaultSteps)
	w.Steps, err = strconv.Atoi(cmp.Or(query.Get("steps"), defaultSteps))
	switch {
	case err != nil || w.Steps < 1 || w.Steps > report.MaxSteps:
		return w, badQueryf("steps %q: want 1..%d", query.Get("steps"), report.MaxSteps)
	case !w.To.IsZero() && w.To.Before(w.From):
		return w, badQueryf("to is before from")
	}
	return w, nil
}
