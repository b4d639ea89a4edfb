package httpd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/retention"
)

// maxViewers limits the event streams, and separately the requests that read the archive.
const maxViewers = 24

const (
	// An event is one status of the node, sent to the page through /events. A large or expensive status is sent less often.
	// maxEventAge must stay below silenceMillis in node.js, after which the page takes the node for lost.
	eventBytesPerSecond = 40_000
	maxEventAge         = 5 * time.Second

	eventTimeout  = 10 * time.Second // A viewer that accepts no data for this time is dropped.
	contentPolicy = "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'"
)

//go:embed static
var static embed.FS

// ConsoleConfig describes what a console shows.
type ConsoleConfig struct {
	Status    func(context.Context) (any, error) // returns what /status encodes
	Archive   *store.Archive                     // nil for a relay, which only passes on the live books of another node
	Channels  []string                           // whose recordings are shown; empty means all
	Retention *retention.Rules                   // nil if this process prunes nothing
	Evidence  *evidence.Watcher                  // reads the signed statements, and shares its cache with the metrics; may be nil

	Zone *time.Location // of all times that the page shows or reads; nil means the system's

	// Live serves /live. Without it the node has no /book either, and builds books only for /moment.
	Live http.Handler

	// Without Schemas, the console has neither /moment nor /pcap.
	Schemas SchemaSource
	Opener  *books.Opener
}

// A SchemaSource returns the schemas that may decode a recording, and notes those that it cannot use.
type SchemaSource func(v *store.View, note func(string)) ([]*fields.Schema, error)

// A console serves the web page, which is embedded from the folder static, and the JSON that the page requests.
// api.d.ts lists the fields that the page reads. The process may be capturing, so viewers must cost it little:
// their number is limited, they share their answers, and only one request at a time reads the archive.
type console struct {
	ConsoleConfig
	ctx     context.Context
	answers *lru.Cache[string, answer] // encoded responses by their URL, which all viewers share for a while
	reading *semaphore.Weighted        // held by the one request that reads the archive's lists and counts
	looking *semaphore.Weighted        // held by the one request that reads messages, which can take seconds

	eventMu sync.Mutex
	event   answer // the newest one
}

// ConsoleHandler serves the console, and passes all other requests to next.
// Viewers share every answer. Event streams end when ctx is done.
func ConsoleHandler(ctx context.Context, cfg ConsoleConfig, next http.Handler) http.Handler {
	c := &console{ConsoleConfig: cfg, ctx: ctx, reading: semaphore.NewWeighted(1), looking: semaphore.NewWeighted(1)}
	if c.Evidence == nil {
		c.Evidence = new(evidence.Watcher)
	}
	c.Zone = cmp.Or(c.Zone, time.Local)
	c.answers, _ = lru.New[string, answer](2 * maxViewers) // It fails only for sizes below 1.
	// These count the admitted requests, including the waiting ones: event streams, readers of lists, and readers of messages.
	viewers := semaphore.NewWeighted(maxViewers)
	readers := semaphore.NewWeighted(maxViewers)
	looks := semaphore.NewWeighted(maxLooks)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", serveFile)
	mux.HandleFunc("GET /static/{name}", serveFile)
	mux.HandleFunc("GET /static/zone.js", serveZone(c.Zone))
	mux.HandleFunc("GET /events", limit(viewers, c.serveEvents))
	mux.HandleFunc("GET /recordings", c.withArchive(limit(readers, c.shared(c.recordings))))
	mux.HandleFunc("GET /days", c.withArchive(limit(readers, c.serveDays)))
	mux.HandleFunc("GET /timeline", c.withArchive(limit(readers, c.serveTimeline(looks))))
	mux.HandleFunc("GET /audit", c.withArchive(limit(readers, c.shared(c.audit))))
	mux.HandleFunc("GET /book", c.withBooks(c.withArchive(limit(looks, c.withSpan(c.serveBook)))))
	mux.HandleFunc("GET /live", c.withBooks(func(w http.ResponseWriter, r *http.Request) { c.Live.ServeHTTP(w, r) }))
	if c.Schemas != nil {
		mux.HandleFunc("GET /moment", c.withArchive(limit(looks, c.withSpan(c.serveMoment))))
		mux.HandleFunc("GET /pcap", c.withArchive(limit(semaphore.NewWeighted(maxDownloads), c.withSpan(c.servePcap))))
	}
	mux.Handle("/", next)
	return withPageHeaders(mux)
}

// withPageHeaders keeps other sites from embedding our pages, and the browser from showing an old one.
func withPageHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Add("Content-Security-Policy", contentPolicy) // A policy from http_config applies too.
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		w.Header().Set("Cache-Control", "no-cache")
		next.ServeHTTP(w, r)
	})
}

func serveFile(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(r.PathValue("name"), "index.html")
	content, err := static.ReadFile("static/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("ETag", tagOf(content))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}

func tagOf(content []byte) string { return fmt.Sprintf(`"%x"`, sha256.Sum256(content)) }

// limit runs a request only if one of the places is free.
func limit(places *semaphore.Weighted, serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !places.TryAcquire(1) {
			http.Error(w, "the node has too many viewers; close one, or try again later", http.StatusServiceUnavailable)
			return
		}
		defer places.Release(1)
		serve(w, r)
	}
}

// withArchive refuses a request if the node is a relay.
func (c *console) withArchive(serve http.HandlerFunc) http.HandlerFunc {
	if c.Archive != nil {
		return serve
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "a relay has no archive; use the node that it relays", http.StatusNotFound)
	}
}

// withBooks refuses a request if the node has no books.
func (c *console) withBooks(serve http.HandlerFunc) http.HandlerFunc {
	if c.Live != nil {
		return serve
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this node builds no order books; set `serve: true`, or run `moldtape retransmit --http ADDR` on its archive", http.StatusNotFound)
	}
}

// serveEvents sends the status as server-sent events until the viewer leaves; a HEAD request gets only the headers.
// It always sends the current event, so a slow viewer skips some and nothing is queued.
func (c *console) serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // Otherwise nginx holds the events back.
	for control := http.NewResponseController(w); r.Method != http.MethodHead; {
		event := c.currentEvent()
		_ = control.SetWriteDeadline(time.Now().Add(eventTimeout)) // It replaces the timeout of the server.
		if _, err := w.Write(event.body); err != nil || control.Flush() != nil {
			return
		}
		select {
		case <-time.After(time.Until(event.expires)):
		case <-r.Context().Done():
			return
		case <-c.ctx.Done():
			return
		}
	}
}

// currentEvent lets the first viewer produce the event for all. Without viewers, nothing runs.
func (c *console) currentEvent() answer {
	c.eventMu.Lock()
	defer c.eventMu.Unlock()
	if time.Now().Before(c.event.expires) {
		return c.event
	}
	var body []byte
	cost := cpuTime(func() {
		status, err := c.Status(c.ctx)
		data, encodeErr := json.Marshal(status)
		body = fmt.Appendf(nil, "data: %s\n\n", data)
		if err := cmp.Or(err, encodeErr); err != nil {
			data, _ = json.Marshal(err.Error()) // Any string can be encoded.
			body = fmt.Appendf(nil, "event: problem\ndata: %s\n\n", data)
		}
	})
	ageForCPU := c.event.nextAge(cost)
	ageForSize := time.Duration(len(body)) * time.Second / eventBytesPerSecond
	age := max(ageForCPU, ageForSize)
	c.event = answer{body: body, cost: cost, expires: time.Now().Add(min(age, maxEventAge))}
	return c.event
}
