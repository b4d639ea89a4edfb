// Package httpd serves the status, health and metrics of a node over HTTP.
//
//	GET /              the web console; see ConsoleHandler
//	GET /status        a Document as JSON; with ?all, it lists all recordings, and with ?channel=NAME one channel
//	GET /metrics       the main figures, for Prometheus
//	GET /healthz       200 if the process works, else 503
//	GET /debug/pprof/  Go profiles, if Config.Pprof is set
//
// Clients cannot slow a capture down. They share one status, which is renewed at
// most every 50 ms. Connections, headers and the time of a request are bounded.
//
// A Port decides who may send requests; see cmd/manual/12-security.md.
package httpd

import (
	"context"
	"errors"
	"net/http"
	_ "net/http/pprof" // It registers its handlers with http.DefaultServeMux.
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

const (
	maxAge          = 50 * time.Millisecond // of a status that is served
	describeTimeout = 5 * time.Second       // how long a request waits for a new status
	diskEvery       = 2 * time.Second       // how often the free space is measured
)

// Config describes a node.
type Config struct {
	// Describe returns the Role, Error, Upload, Requests, Streams, Live and channels of a Document.
	Describe func(context.Context) (Document, error)

	Port       *Port // for its counters
	Version    string
	Pprof      bool
	LogDropped func() uint64 // counts the log lines that were lost

	// CommandFlags select this node's archive, as in " --archive /data". The commands that problems recommend get them.
	CommandFlags string

	Live http.Handler // nil unless the node serves order books

	Archive   *store.Archive   // nil for a relay, which only passes on the live books of another node
	Channels  []string         // whose recordings are served; empty means all
	Retention *retention.Rules // nil if the node prunes nothing
	Captures  bool             // the node records, so its status also names past days on which an outage may hide messages

	// These are as in ConsoleConfig.
	Zone    *time.Location
	Schemas SchemaSource
	Opener  *books.Opener

	// Signs is set if the node is configured to sign statements, and Stamps if it gets timestamps for them.
	// The metrics then report even that there is none yet, so that an alert can notice it.
	Signs, Stamps bool
}

// A server builds the Document from which /status, /metrics, /healthz and the events of the console are all answered.
type server struct {
	Config
	disk    atomic.Pointer[store.Space]
	monitor archiveMonitor // scans the stored data for holes and faults; its results are the "findings"

	// The holder of turn owns last and expires. Unlike with a mutex, a request can stop waiting.
	turn    *semaphore.Weighted
	last    *Document
	expires time.Time
}

// Handler returns the handler of a node. It measures the free disk space until ctx is done.
func Handler(ctx context.Context, cfg Config) http.Handler {
	s := &server{Config: cfg, turn: semaphore.NewWeighted(1), last: new(Document)}
	if cfg.Captures {
		s.monitor.days = new(verify.Monitor)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", s.statusPage())
	mux.HandleFunc("GET /metrics", s.page(metricsType, s.metrics))
	mux.HandleFunc("GET /healthz", s.healthz)
	if cfg.Archive != nil {
		go s.watchDisk(ctx)
		go s.keepScanning(ctx)
	}
	if cfg.Pprof {
		mux.Handle("GET /debug/pprof/", http.DefaultServeMux)
		mux.HandleFunc("GET /debug/pprof/cmdline", http.NotFound) // A URL on the command line may have a password.
	}
	return ConsoleHandler(ctx, ConsoleConfig{
		Status: s.event, Archive: cfg.Archive, Channels: cfg.Channels, Retention: cfg.Retention, Live: cfg.Live,
		Evidence: &s.monitor.evidence, Zone: cfg.Zone, Schemas: cfg.Schemas, Opener: cfg.Opener,
	}, mux)
}

// processStart precedes every event that a node reports, although its server may start later.
var processStart = time.Now().UTC()

// watchDisk has its own goroutine, so that a hanging disk blocks no request.
func (s *server) watchDisk(ctx context.Context) {
	s.disk.Store(s.Archive.Space())
	for mcast.Sleep(ctx, diskEvery) == nil {
		s.disk.Store(s.Archive.Space())
	}
}

// keepScanning keeps the findings recent while nobody requests them. Otherwise, if a scan takes
// longer than a request waits, the first request after a long pause would get old findings.
func (s *server) keepScanning(ctx context.Context) {
	for mcast.Sleep(ctx, scanEvery) == nil {
		s.monitor.latest(s.Archive, s.Channels)
	}
}

// document returns a status that is at most maxAge old. The caller must not change it.
func (s *server) document(ctx context.Context) (*Document, error) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.turn.Release(1)
	if time.Now().Before(s.expires) {
		return s.last, nil
	}
	found := s.monitor.latest(s.Archive, s.Channels)
	d, err := s.Describe(ctx)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	d.State = d.worstState()
	d.Version = s.Version
	d.Started = processStart
	d.Time = now.UTC()
	d.Disk = s.disk.Load()
	d.found = found
	d.commandFlags = s.CommandFlags
	d.Judge()
	d.number = s.last.number + 1
	s.last = &d
	s.expires = now.Add(maxAge)
	return s.last, nil
}

// event returns the status for the console's event stream. It avoids Document.MarshalJSON, because the
// encoder would parse that result again.
func (s *server) event(ctx context.Context) (any, error) {
	d, err := s.document(ctx)
	if err != nil {
		return nil, err
	}
	return d.brief().jsonForm(), nil
}

// liveness is the answer of /healthz.
type liveness struct {
	Status   string          `json:"status"` // ok, degraded or stopping
	Error    string          `json:"error,omitempty"`
	Channels []channelHealth `json:"channels,omitempty"` // only those that have failed or cannot store
}

type channelHealth struct {
	Channel string          `json:"channel"`
	State   string          `json:"state"`
	Error   string          `json:"error,omitempty"`
	Storage capture.Storage `json:"storage"`
}

// health decides the answer of /healthz, on which a supervisor may restart the process. So it ignores gaps,
// silent lines, damaged recordings and uploads, which a restart does not fix.
func (s *server) health(ctx context.Context) (h liveness, code int) {
	ctx, cancel := context.WithTimeout(ctx, store.StallLimit)
	defer cancel()
	d, err := s.document(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return liveness{Status: "degraded", Error: "the node does not answer; it may wait for the disk: " + err.Error()}, http.StatusServiceUnavailable
	}
	if err != nil {
		return liveness{Status: "stopping", Error: err.Error()}, http.StatusServiceUnavailable
	}
	// An outage here is a problem that keeps the process from its job: an unreadable archive, a failed channel, or a disk
	// that is slow or stores nothing.
	for _, c := range d.Captured {
		if slices.ContainsFunc(c.Facts().Problems, health.Problem.IsOutage) {
			h.Channels = append(h.Channels, channelHealth{c.Channel, c.State, c.Error, c.Storage})
		}
	}
	isOutage := func(g health.Group) bool { return g.Cases[0].IsOutage() } // The first case is the most urgent one.
	if slices.ContainsFunc(d.Health.Problems, isOutage) {
		return liveness{"degraded", d.Error, h.Channels}, http.StatusServiceUnavailable
	}
	return liveness{Status: "ok"}, http.StatusOK
}

func (s *server) healthz(w http.ResponseWriter, r *http.Request) {
	h, code := s.health(r.Context())
	if isAnonymous(r) { // A probe without a login must not learn the names of channels, or errors.
		h = liveness{Status: h.Status}
	}
	WriteJSON(w, code, h)
}
