package live

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/gorilla/websocket"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// The defaults of Config.
const (
	DefaultClients = 2000
	DefaultLogins  = 500
)

const (
	maxSymbols     = 500                    // of one client
	maxSymbolBytes = 20                     // the longest symbols are CME's
	maxAllClients  = 16                     // clients of all symbols; each costs as much as hundreds of others
	maxRetryAfter  = 30 * time.Second       // the longest wait that a refused client is given
	parallelBuilds = 2                      // how many channels may build their books at one time
	stopTimeout    = 500 * time.Millisecond // for the clients to read why the node stops
)

var errStopping = errors.New("the node stops")

// Config configures a Server. It needs Log, and Current or Upstream.
type Config struct {
	Current  func(channel string) *store.View // returns the current recording; see retransmit.Catalog.Current
	Opener   *books.Opener
	Images   *books.Images // the source of the snapshot services, which then share the live books; may be nil
	Upstream *Upstream     // the node that a relay gets its books from, instead of an archive
	Clients  int           // the most clients at a time; 0 means DefaultClients
	Logins   int           // the most logins a second; 0 means DefaultLogins
	Log      *slog.Logger
}

// Stats are the counters of a Server.
type Stats struct {
	Clients    int64  `json:"clients"`     // connected book clients of /live
	Logins     uint64 `json:"logins"`      // logins of book clients
	Refused    uint64 `json:"refused"`     // logins that were refused with a Retry-After
	Frames     uint64 `json:"frames"`      // frames sent to book clients
	Bytes      uint64 `json:"bytes"`       // bytes of these frames
	Conflated  uint64 `json:"conflated"`   // times that a snapshot replaced the queued updates of a book
	ClosedSlow uint64 `json:"closed_slow"` // book clients disconnected because they could not keep up
	Restarts   uint64 `json:"restarts"`    // times that the input of a channel failed or changed

	LastRestart string `json:"last_restart,omitempty"` // the time and reason of the last restart, or of a failed TryUpstream
}

// Server serves the WebSocket endpoint /live. It checks each login against the limits, and hands the client to the hub of
// its channel, which is the goroutine that has the books. It is safe for concurrent use.
type Server struct {
	Config
	upgrader websocket.Upgrader // It refuses requests from the web pages of other sites.
	started  time.Time
	builders books.Builders
	running  sync.WaitGroup // hubs, feeders and clients

	// The server stops in two steps. When serving ends, the hubs tell their clients why.
	// When connected ends, the connections that remain are closed.
	serving    context.Context
	stop       func()
	connected  context.Context
	disconnect func()

	logins, refused, frames, bytes, conflated, closedSlow, restarts atomic.Uint64

	lastRestart atomic.Value // string

	mu                  sync.Mutex
	hubs                map[string]*hub // by channel
	clients, allClients int             // all connected clients, and those of them that want all symbols
	admission           *rate.Limiter   // limits the logins a second
	lastRetryAt         time.Duration   // when the latest refused client may come back, counted from started
}

// New returns a Server that costs nothing until the first login.
func New(cfg Config) *Server {
	cfg.Clients = cmp.Or(cfg.Clients, DefaultClients)
	cfg.Logins = cmp.Or(cfg.Logins, DefaultLogins)
	if cfg.Images == nil {
		cfg.Images = books.NewImages(cfg.Opener, cfg.Log)
	}
	s := &Server{Config: cfg, started: time.Now(), builders: books.NewBuilders(parallelBuilds), hubs: map[string]*hub{}}
	s.admission = rate.NewLimiter(rate.Limit(cfg.Logins), cfg.Logins)
	s.upgrader = websocket.Upgrader{ReadBufferSize: 256, WriteBufferSize: 32 << 10, WriteBufferPool: new(sync.Pool)}
	s.serving, s.stop = context.WithCancel(context.Background())
	s.connected, s.disconnect = context.WithCancel(context.Background())
	return s
}

// Run waits until ctx is done, and then closes all clients.
func (s *Server) Run(ctx context.Context) {
	<-ctx.Done()
	s.mu.Lock()
	s.stop() // From now on, admit starts nothing.
	s.mu.Unlock()
	defer time.AfterFunc(stopTimeout, s.disconnect).Stop()
	s.running.Wait()
}

func (s *Server) noteFailure(cause error) {
	s.lastRestart.Store(fmt.Sprintf("%s: %.200v", time.Now().UTC().Format(time.RFC3339), cause))
}

// Stats returns the counters.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	lastRestart, _ := s.lastRestart.Load().(string)
	return Stats{
		Clients: int64(s.clients), Logins: s.logins.Load(), Refused: s.refused.Load(), Frames: s.frames.Load(),
		Bytes: s.bytes.Load(), Conflated: s.conflated.Load(), ClosedSlow: s.closedSlow.Load(), Restarts: s.restarts.Load(),
		LastRestart: lastRestart,
	}
}

// ServeHTTP serves one client.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	symbols, err := parseSymbols(r.URL.Query().Get("symbols"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	channel, err := s.channel(r.URL.Query().Get("channel"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	if !websocket.IsWebSocketUpgrade(r) { // It is checked last, so a plain request shows what else is wrong.
		http.Error(w, "/live needs a WebSocket client", http.StatusBadRequest)
		return
	}
	c := &client{server: s, symbols: symbols, frames: make(chan frame, maxUnanswered+1)} // The extra place is for the last frame.
	h, wait, err := s.admit(c, channel)
	if err != nil {
		s.refused.Add(1)
		seconds := int(wait/time.Second) + 1
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
		http.Error(w, fmt.Sprintf("%v; retry in %d s", err, seconds), http.StatusServiceUnavailable)
		return
	}
	defer s.release(c)
	c.conn, err = s.upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has answered.
	}
	s.logins.Add(1)
	defer c.conn.Close()
	defer context.AfterFunc(s.connected, func() { c.conn.Close() })()
	select {
	case h.joins <- c:
		c.run()
	case <-s.serving.Done():
	}
}

// parseSymbols reads a list with commas, and sorts it. It returns nil for *, which means all symbols.
func parseSymbols(list string) ([]string, error) {
	if list == "*" {
		return nil, nil
	}
	symbols := slices.Compact(slices.Sorted(strings.SplitSeq(strings.ToUpper(list), ","))) // The venues send only upper case.
	if len(symbols) > maxSymbols || slices.ContainsFunc(symbols, func(s string) bool { return s == "" || len(s) > maxSymbolBytes }) {
		return nil, fmt.Errorf("symbols: want 1 to %d names of at most %d characters, such as /live?symbols=AAPL,MSFT, or * for all", maxSymbols, maxSymbolBytes)
	}
	return symbols, nil
}

// channel returns the name of the hub for a login. A relay has only one.
func (s *Server) channel(name string) (string, error) {
	if s.Upstream != nil {
		if name != "" && name != s.Upstream.channel() {
			return "", errors.New("this relay serves only the channel of its --relay; leave out channel=")
		}
		return "", nil
	}
	switch v := s.Current(name); {
	case v != nil:
		return v.Ref().Channel, nil
	case name == "":
		return "", errors.New("the archive has no channel or several; add channel=NAME, with a name from /recordings")
	}
	return "", fmt.Errorf("channel %.64q has no recording; /recordings lists the names", name)
}

func (s *Server) loginInterval() time.Duration { return time.Second / time.Duration(s.Logins) }

// admit counts a client against the limits and returns its hub, which it starts if necessary. If it refuses the client, it
// returns how long that must wait.
func (s *Server) admit(c *client, channel string) (_ *hub, wait time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Since(s.started)
	switch {
	case s.serving.Err() != nil:
		err = errStopping
	case s.clients >= s.Clients:
		err = fmt.Errorf("the node has its limit of %s", english.Plural(s.Clients, "client", ""))
	case c.wantsAll() && s.allClients >= maxAllClients:
		err = fmt.Errorf("the node has its limit of %d clients for all symbols", maxAllClients)
	case !s.admission.Allow():
		err = fmt.Errorf("the node admits %d logins a second", s.Logins)
	}
	if err != nil { // Refused clients come back in their order, at the rate of logins.
		s.lastRetryAt = min(max(s.lastRetryAt, now)+s.loginInterval(), now+maxRetryAfter)
		return nil, s.lastRetryAt - now - 1, err // 1 ns less, because ServeHTTP rounds down and adds a second.
	}
	s.running.Add(1)
	s.clients++
	if c.wantsAll() {
		s.allClients++
	}
	if s.hubs[channel] == nil {
		h := &hub{server: s, joins: make(chan *client, s.Logins)}
		open := s.openArchive(channel)
		if s.Upstream != nil {
			open = openUpstream(s.Upstream)
		}
		s.hubs[channel] = h
		s.running.Go(func() { h.run(s.serving, open) })
	}
	return s.hubs[channel], 0, nil
}

// release undoes admit.
func (s *Server) release(c *client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients--
	if c.wantsAll() {
		s.allClients--
	}
	s.running.Done()
}
