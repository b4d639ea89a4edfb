package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// This file opens the ports that may need passwords and TLS: HTTP, and recovery streams, which send long ranges of messages
// over SoupBinTCP. It also has the event that lists all open addresses. The servers of requests and snapshots are in services.go.
//
// Services are servers that start and stop together. Opening one only binds its socket. Its work is left in s.Tasks, which run
// later, its address in s.ready, and in s.updates what a reload of the configuration must call. Config.Wrong turns an error
// into a fault of the named key.

// Ready is the event that a command prints when its sockets are open. Scripts wait for it, and learn from it which ports
// were chosen.
type Ready struct {
	Event      string         `json:"event"`
	Channels   []ReadyChannel `json:"channels,omitempty"`
	Retransmit string         `json:"retransmit,omitempty"`
	Snapshot   []string       `json:"snapshot,omitempty"` // in the order of their flags
	Recovery   string         `json:"recovery,omitempty"`
	HTTP       string         `json:"http,omitempty"`
	HTTPS      bool           `json:"https,omitempty"` // The port HTTP expects TLS.
	Ack        string         `json:"ack,omitempty"`
}

// ReadyChannel has the addresses of one channel.
type ReadyChannel struct {
	Channel    string   `json:"channel"`
	Lines      []string `json:"lines,omitempty"` // only of a capture
	Retransmit string   `json:"retransmit,omitempty"`
	Snapshot   []string `json:"snapshot,omitempty"`
	Recovery   string   `json:"recovery,omitempty"`
}

// add enters the addresses of another server.
func (r *Ready) add(other Ready) {
	r.Retransmit += other.Retransmit // Only one server has each kind of address, so one of the two texts is empty.
	r.Recovery += other.Recovery
	r.HTTP += other.HTTP
	r.HTTPS = r.HTTPS || other.HTTPS
	r.Snapshot = append(r.Snapshot, other.Snapshot...)
}

func (r *Ready) asChannel(name string) ReadyChannel {
	return ReadyChannel{Channel: name, Retransmit: r.Retransmit, Snapshot: r.Snapshot, Recovery: r.Recovery}
}

// RaiseProcs adds processors for threads that wait in system calls. Each of them
// holds a processor for a while after it blocks, and on few cores a receiver would
// have to wait for it. A GOMAXPROCS in the environment takes precedence.
func RaiseProcs(threads int) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + threads)
	}
}

// ListenRequests opens a MoldUDP64 server of an archive on a free port of the loopback. Its Run closes the socket.
func ListenRequests(keys config.Requests, archive *store.Archive, log *slog.Logger) (*retransmit.Server, error) {
	s := newServices(&config.Config{Requests: keys}, log)
	return s.listenMold(netip.MustParseAddrPort("127.0.0.1:0"), retransmit.Config{Sessions: retransmit.NewCatalog(archive, nil, log)})
}

// streamPart returns the server of recovery streams as a part of the node, which opens, fails and stops without the others. A
// reload replaces it if its settings change. keys.Streams, its address, must be set.
func streamPart(c *config.Config, keys config.Services, catalog *retransmit.Catalog) part {
	return part{
		channel: keys.Channel, name: "recovery_listen", kind: health.NotServing,
		settings: settingsOf(keys.Streams, c.RecoveryReaders, c.RecoveryUsers, c.RecoveryTLSCert, c.RecoveryTLSKey),
		open:     func(s *Services) error { return s.openStreams(keys.Streams, catalog) },
	}
}

// openStreams binds the server of recovery streams. It adds the server's task to s, and an update that a reload runs.
func (s *Services) openStreams(addr config.Address, catalog *retransmit.Catalog) (err error) {
	c, log := s.config, s.log
	cfg := retransmit.StreamConfig{Recordings: catalog, Allow: c.Allow, Readers: c.RecoveryReaders, Log: log}
	cfg.TLS, err = s.renewableTLS()
	if err != nil {
		return err
	}
	if c.RecoveryUsers != "" {
		cfg.Users, err = retransmit.ReadUsers(c.RecoveryUsers, log)
		if err != nil {
			return c.Wrong("recovery_users", err)
		}
	}
	cfg.Listener, err = s.listenTCP(addr)
	if err != nil {
		return fmt.Errorf("cannot serve recovery streams on %s: %w", addr, err)
	}
	if cfg.Users != nil && cfg.TLS == nil {
		log.Warn("passwords of recovery streams are sent in clear text; set recovery_tls_cert to encrypt them")
	}
	server := retransmit.NewStream(cfg)
	s.firstStream = cmp.Or(s.firstStream, server)
	server.ShareWork(s.firstStream) // All stream servers of the process share one limit on disk reads and CPU time.
	s.streams = append(s.streams, server)
	s.Tasks = append(s.Tasks, server.Run)
	s.updates = append(s.updates, func(c *config.Config) error {
		if err := server.Access.Review(c.Allow); err != nil {
			return c.Wrong("recovery_users", err)
		}
		return nil
	})
	s.ready.Recovery = server.Addr().String()
	return nil
}

// renewableTLS returns the TLS settings of recovery streams, or nil. Each update reads the
// certificate again. If that fails, the earlier one stays in use.
func (s *Services) renewableTLS() (*tls.Config, error) {
	var current atomic.Pointer[tls.Config]
	read := func(c *config.Config) error {
		renewed, err := retransmit.ServerTLS(c.RecoveryTLSCert, c.RecoveryTLSKey)
		if err != nil {
			return c.Wrong("recovery_tls_cert", err)
		}
		current.Store(renewed)
		return nil
	}
	if err := read(s.config); current.Load() == nil { // The certificate is unreadable, or none is configured and err is nil.
		return nil, err
	}
	s.updates = append(s.updates, read)
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return current.Load(), nil }}, nil
}

// ListenHTTP opens the port of --http, and enters it in ready.
func (s *Services) ListenHTTP(ready *Ready) (*httpd.Port, error) {
	security, err := httpd.ReadSecurity(s.config.HTTPConfig)
	if err != nil {
		return nil, s.config.Wrong("http_config", err)
	}
	return s.listenHTTP(nil, security, ready)
}

// listenHTTP opens the HTTP port, unless l is its socket already.
func (s *Services) listenHTTP(l net.Listener, security httpd.Security, ready *Ready) (_ *httpd.Port, err error) {
	c, log := s.config, s.log
	if l == nil {
		l, err = s.listenTCP(c.HTTP)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot serve HTTP on %s: %w", c.HTTP, err)
	}
	bound := l.Addr().(*net.TCPAddr).AddrPort().Addr()
	switch {
	case bound.IsLoopback():
		if !admit.Allowed(c.Allow, bound) {
			log.Warn("the HTTP port answers only /healthz; add its address to --allow", "http", l.Addr().String())
		}
	case security.HasPasswords && !security.HasTLS:
		log.Warn("passwords of the HTTP port are sent in clear text; add tls_server_config to the file http_config")
	}
	port := &httpd.Port{Listener: l, Security: security, Allow: c.Allow, Hosts: []string{string(c.HTTP)}, Log: log}
	// Other hosts see the content of messages only with a password, or if the key http_messages permits it.
	port.SharesMessages = c.HTTPMessages || security.HasPasswords
	port.IsLocal = bound.IsLoopback() && len(c.HTTPHosts) == 0 // With a DNS name, a proxy may pass on the requests of other hosts.
	for _, name := range c.HTTPHosts {
		port.Hosts = append(port.Hosts, string(name))
	}
	ready.HTTP = l.Addr().String()
	ready.HTTPS = security.HasTLS
	return port, nil
}

// CheckHost returns what would keep c from working on this host. To the faults of Config.CheckHost, it adds those in the
// protection of the HTTP port.
func CheckHost(ctx context.Context, c *config.Config) config.Faults {
	var ofHTTP error
	switch security, err := httpd.ReadSecurity(c.HTTPConfig); {
	case err != nil:
		ofHTTP = c.Wrong("http_config", err)
	case security.Warning() != "":
		ofHTTP = c.Wrong("http_config", errors.New(security.Warning()))
	case c.HTTP.IsLoopback() && len(c.Allow) > 0 && !slices.ContainsFunc(c.Allow, hasLoopback):
		ofHTTP = c.Wrong("http", errors.New("it answers only /healthz, so `moldtape status` fails; add 127.0.0.0/8 to allow"))
	}
	faults, _ := ofHTTP.(config.Faults)
	return append(c.CheckHost(ctx), faults...)
}

// LoopbackOnly returns a fault for each server that listens for other hosts, but serves only loopback; see Config.LoopbackOnly.
func LoopbackOnly(c *config.Config) config.Faults {
	return c.LoopbackOnly(httpd.DemandsPasswords(c.HTTPConfig))
}

// WarnOfLoopbackOnly logs the faults of LoopbackOnly, and returns them.
func WarnOfLoopbackOnly(c *config.Config, log *slog.Logger) config.Faults {
	faults := LoopbackOnly(c)
	for _, f := range faults {
		log.Warn(f.String())
	}
	return faults
}

func hasLoopback(network netip.Prefix) bool {
	return network.Overlaps(netip.MustParsePrefix("127.0.0.0/8")) || network.Contains(netip.IPv6Loopback())
}
