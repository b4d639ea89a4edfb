package httpd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// This file answers the console's requests for /recordings and /audit, and finds the recording that a request names.
// Each open page polls such URLs, while the same process may be capturing. So console.shared computes
// one answer at a time, and all viewers reuse it for a while.
//
// The console is the handler of the web page. c.reading admits one reader of the archive at a time, and c.answers caches the
// answers by URL. If c.Channels is not empty, all other channels are hidden, and no answer may name their recordings. A refusal is
// an error with its HTTP status.

// An answer is reused for costFactor times the CPU time that it took, within these limits.
// So a huge archive or recording is updated less often, and does not cost more.
const (
	minAnswerAge, maxAnswerAge = time.Second, time.Minute
	costFactor                 = 300
)

// An answer is an encoded response that all viewers share until it expires.
type answer struct {
	body    []byte
	tag     string        // the ETag
	cost    time.Duration // the CPU time that it took
	expires time.Time
}

// nextAge returns how long the answer after a is reused. It takes the lower of their two costs,
// because one answer may be slow only for filling caches. The very first answer is therefore reused for minAnswerAge.
func (a answer) nextAge(cost time.Duration) time.Duration {
	return min(max(costFactor*min(cost, a.cost), minAnswerAge), maxAnswerAge)
}

// A query returns a value for JSON.
type query func(url.Values) (any, error)

// shared runs one query at a time, and gives its answer to all who send the same URL.
func (c *console) shared(run query) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := c.reading.Acquire(r.Context(), 1); err != nil {
			return // The client has left.
		}
		a, err := c.cachedAnswer(r.URL, run)
		if err != nil {
			writeError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("ETag", a.tag) // Viewers poll, and a large list is costly to send.
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(a.body))
	}
}

// cachedAnswer returns the last answer for the URL, or runs the query if that has expired. The caller holds c.reading.
// It is released here, before the answer is sent, so that a slow viewer does not delay the others.
func (c *console) cachedAnswer(u *url.URL, run query) (a answer, err error) {
	defer c.reading.Release(1)
	key := u.Path + "?" + u.Query().Encode()
	last, _ := c.answers.Get(key)
	if time.Now().Before(last.expires) {
		return last, nil
	}
	a.cost = cpuTime(func() {
		var value any
		value, err = run(u.Query())
		if err != nil {
			return
		}
		a.body, err = json.Marshal(value)
		a.tag = tagOf(a.body)
	})
	if err == nil {
		a.expires = time.Now().Add(last.nextAge(a.cost))
		c.answers.Add(key, a)
	}
	return a, err
}

// cpuTime runs f, and returns the CPU time that it took.
func cpuTime(f func()) time.Duration {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	began := threadTime()
	f()
	return threadTime() - began
}

func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // Linux always has this clock.
	return time.Duration(t.Nano())
}

// isIn reports whether a recording or a day belongs to one of the channels. No channels means all of them.
func isIn(channels []string, v interface{ InChannel(string) bool }) bool {
	return len(channels) == 0 || slices.ContainsFunc(channels, v.InChannel)
}

// recordings answers /recordings: the list, the disk and its forecast, and the signed statements for auditors.
func (c *console) recordings(query url.Values) (any, error) {
	// A cached description is enough for most recordings. The forecast needs the recent ones loaded as Views, and the
	// filter by channel needs all of them.
	hidesChannels := len(c.Channels) > 0
	needsView := func(x *store.CachedInfo) bool { return hidesChannels || report.ForecastNeeds(x, time.Now()) }
	all, err := c.Archive.Load(store.Query{NeedsView: needsView})
	if err != nil {
		return nil, refusal{err, http.StatusServiceUnavailable}
	}
	type recording struct {
		Name string `json:"name"`
		store.Info
		Evidence *listing `json:"evidence,omitempty"`
		Tone     string   `json:"tone"`
		Findings []string `json:"findings"`
	}
	signed := c.Evidence.Status(c.Archive)
	list := []recording{}
	shown := slices.DeleteFunc(all.Infos(), func(i store.Info) bool { return hidesChannels && !isIn(c.Channels, all.View(i.Ref())) })
	slices.SortStableFunc(shown, func(a, b store.Info) int {
		return moldcast.TimeOrZero(a.LastTime).Compare(moldcast.TimeOrZero(b.LastTime))
	})
	counted := tallyOf(shown)
	var omitted Omitted
	if !query.Has("all") {
		// The limit applies to each class, so that many good recordings cannot push an older fault off the list.
		const maxOfClass = 500
		shown = shorten(shown, maxOfClass, storedClass, &omitted)
	}
	slices.SortFunc(shown, func(a, b store.Info) int { return a.Ref().Compare(b.Ref()) })
	for _, info := range shown {
		list = append(list, recording{info.Ref().String(), info, listingOf(signed, info), meanings[verify.State(info.Verdict)].Tone, explain.Findings(info)})
	}
	space := c.Archive.Space()
	limits := report.Limits{Retention: c.Retention, KeepLocal: bucket.KeepLocal(c.Archive)}
	forecast := report.ForecastOf(c.Archive, all, space, limits) // Hidden channels fill the disk too.
	return map[string]any{
		"archive": c.archiveName(), "recordings": list, "omitted": omitted, "tally": counted,
		"disk": space, "forecast": forecast, "evidence": statementsOf(signed),
	}, nil
}

// archiveName returns a value for --archive that works in any directory.
func (c *console) archiveName() string {
	name := c.Archive.Dir()
	if path, err := filepath.Abs(name); err == nil && !bucket.IsURL(name) {
		return path
	}
	return name
}

// commander writes the command lines that the page offers for this archive.
func (c *console) commander() moment.Commander { return term.Commander("--archive", c.archiveName()) }

func storedClass(i store.Info) listClass {
	if i.Hold != nil && i.Verdict.Sound() { // A flawed recording is listed as flawed, even under a legal hold.
		return classHeld
	}
	return classOf(i.IsPruned(), i.Verdict, i.State)
}

// audit answers /audit with the newest entries of the audit log.
func (c *console) audit(url.Values) (any, error) {
	log, err := report.ReadBriefAudit(c.Archive)
	if err != nil {
		return nil, refusal{fmt.Errorf("the audit log cannot be read: %w", err), http.StatusServiceUnavailable}
	}
	if hidesChannels := len(c.Channels) > 0; hidesChannels {
		shown := map[string]bool{}
		for _, v := range c.Archive.Resident().Views() {
			shown[v.Ref().String()] = isIn(c.Channels, v)
		}
		// This also drops the entries without a recording, because their reason may name hidden ones.
		log.Entries = slices.DeleteFunc(log.Entries, func(e store.AuditEntry) bool { return !shown[e.Session] })
	}
	return log.Recent(), nil
}

// spanOf returns the messages that the parameter "recording" names. CHANNEL/DATE may name several recordings, for example
// after the venue has restarted its numbers. Then it chooses the last one that has begun by the time in the parameter "at".
func (c *console) spanOf(query url.Values) (s span.Span, err error) {
	name := query.Get("recording")
	ref, valid := store.ParseRef(name)
	if !valid {
		return s, badQueryf("recording %q: want CHANNEL/SESSION[@TAKE]", name)
	}
	if !store.MeansTime(name) { // It is neither a date nor "latest".
		name = ref.Exact() // With its @TAKE, a name matches only one of the recordings of a session.
	}
	// A span is a range of messages in one recording. FilesOnly saves the comparison with the audit log.
	spans, err := span.Named(c.Archive, span.Request{Names: []string{name}, Now: time.Now().In(c.Zone), Check: store.FilesOnly})
	spans = slices.DeleteFunc(spans, func(s span.Span) bool { return s.Channel() != ref.Channel || !isIn(c.Channels, s.View) })
	switch {
	case err != nil && !errors.Is(err, store.ErrNotFound):
		return s, refusal{err, http.StatusServiceUnavailable}
	case len(spans) == 0: // err is not passed on, because its text may list hidden recordings.
		return s, refusal{fmt.Errorf("there is no recording %v; /recordings lists the names", ref), http.StatusNotFound}
	}
	at, _ := span.ParseTime(query.Get("at"))
	if len(spans) > 1 && !at.IsSet() {
		return s, refusal{span.Ambiguous(name, spans), http.StatusBadRequest}
	}
	s = spans[0]
	for _, later := range spans[1:] {
		frame := later.Frame() // the times of its first and last message
		hasBegun := !frame.First.After(later.Instant(at, frame))
		if hasBegun {
			s = later
		}
	}
	return s, nil
}
