package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
)

// This file makes the HTTP port a part of the node, that is, a server that opens and fails on its own. Package httpd has the
// pages. The code here gives them the node's status, and keeps the port and its WebSocket clients open across a reload.
//
// Opening a part fills its Services, but starts nothing: s.Tasks gets the functions that will serve, and s.updates those that
// apply a reloaded configuration to the running server. A change of the part's settings text replaces the server instead.

// A site is what the HTTP port of a node shows.
type site struct {
	pages    httpd.Config    // Its Describe returns only the role and the channels; serveSite adds the rest of the status.
	books    func(*Services) // adds the server of live order books as Services.live; may be nil
	settings string          // If this text changes at a reload, the port is closed and opened again.
}

// liveBooksOf returns a site.books for the recordings of a catalog.
func (n *node) liveBooksOf(catalog *retransmit.Catalog) func(*Services) {
	return func(s *Services) {
		s.live = live.New(live.Config{Current: catalog.Current, Opener: s.opener, Images: s.books, Clients: s.config.LiveClients, Log: s.log})
		s.addJob(s.live.Run)
		n.awaitArchive(s) // The job must not start before the archive is loaded, or it would reject sessions that exist.
	}
}

// webParts returns the HTTP port, if it is configured. Only a start or a reload reads http_config,
// because a file that is being written may still lack its passwords.
func (n *node) webParts(c *config.Config, w site) []part {
	if c.HTTP == "" {
		return nil
	}
	security, securityErr := httpd.ReadSecurity(c.HTTPConfig)
	open := func(s *Services) error {
		if securityErr != nil {
			return fmt.Errorf("%w; this file is read again only at a reload", c.Wrong("http_config", securityErr))
		}
		port, err := s.listenHTTP(n.HTTPSocket, security, &s.ready)
		if err != nil {
			return err
		}
		n.serveSite(s, port, w)
		return nil
	}
	settings := settingsOf(c.HTTP, c.HTTPHosts, c.HTTPMessages, security.Digest, securityErr, c.LiveClients, c.BookChanges, w.settings)
	return []part{{name: "http", kind: health.NotServing, settings: settings, open: open}}
}

// ServeEarly opens the HTTP port of a node that cannot be opened yet, enters it in ready, and serves h there with the usual
// protection. handOver ends that, and returns the socket for Options.HTTPSocket. The socket stays open in between, so a
// browser is never refused. The caller must call handOver and close its result. Further calls return the same socket.
func ServeEarly(o Options, h http.Handler, ready *Ready) (handOver func() net.Listener, err error) {
	port, err := newServices(o.Config, o.Log).ListenHTTP(ready)
	if err != nil {
		return nil, err
	}
	socket, err := duplicate(port.Listener) // Serve closes the original.
	if err != nil {
		port.Listener.Close()
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() { _ = port.Serve(ctx, h) }) // The node meets the same error, and reports it.
	return func() net.Listener {
		stop()
		serving.Wait()
		return socket
	}, nil
}

func duplicate(l net.Listener) (net.Listener, error) {
	file, err := l.(*net.TCPListener).File()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return net.FileListener(file)
}

// serveSite adds the task that serves w on port to s, and the update that applies a new list of allowed networks.
func (n *node) serveSite(s *Services, port *httpd.Port, w site) {
	p := &pages{config: w.pages, current: &n.current}
	p.config.Port = port
	p.config.Archive = n.Archive
	p.config.Opener = s.opener
	p.config.Version = n.Version
	p.config.LogDropped = n.LogDropped
	p.config.CommandFlags = n.CommandFlags
	p.config.Describe = func(ctx context.Context) (httpd.Document, error) {
		d, err := w.pages.Describe(ctx)
		requests, streams, _ := n.servers()
		d.Problems = n.problems.list()
		d.Requests = requests.Report()
		d.Streams = streams.Report()
		if s.live != nil {
			d.Live = new(s.live.Stats())
		}
		return d, err
	}
	if w.books != nil {
		w.books(s)
		p.config.Live = s.live
		port.Clients = s.config.LiveClients
	}
	s.Tasks = append(s.Tasks, func(ctx context.Context) error { return p.serve(ctx, port) })
	s.updates = append(s.updates, func(c *config.Config) error { return port.Review(c.Allow) })
}

// pages is the HTTP handler of a node. Some keys, such as the time zone, change only what the pages show. When a reload
// changes those, pages builds a new handler, while the port and the clients of live books stay connected.
type pages struct {
	config  httpd.Config
	current *atomic.Pointer[config.Config]

	mu       sync.Mutex
	settings string // those with which handler was built
	handler  http.Handler
	stop     context.CancelFunc // of the handler
}

func (p *pages) serve(ctx context.Context, port *httpd.Port) error {
	p.stop = func() {}
	p.latest(ctx) // The handler is built now, so that it measures the disk before the first request.
	return port.Serve(ctx, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.latest(ctx).ServeHTTP(w, r) }))
}

// latest returns the handler for the current configuration.
func (p *pages) latest(ctx context.Context) http.Handler {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, cfg := p.current.Load(), p.config
	cfg.Zone = c.Zone.Location()
	cfg.Schemas = c.SchemasFor
	if cfg.Captures { // Only the node of "moldtape capture" uses these keys.
		cfg.Pprof = c.Pprof
		cfg.Signs = c.EvidenceKey != ""
		cfg.Stamps = c.EvidenceTSA != ""
		if rules, hasLimits := c.Retention(); hasLimits {
			cfg.Retention = &rules
		}
	}
	if settings := settingsOf(cfg.Zone, cfg.Pprof, cfg.Signs, cfg.Stamps, cfg.Retention); settings != p.settings {
		p.stop()
		ctx, p.stop = context.WithCancel(ctx)
		p.handler = httpd.Handler(ctx, cfg)
		p.settings = settings
	}
	return p.handler
}
