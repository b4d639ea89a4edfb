package node

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// Ready is the event that a command prints when its sockets are open.
type Ready struct {
	Event      string         `json:"event"`
	Channels   []ReadyChannel `json:"channels,omitempty"`
	Retransmit string         `json:"retransmit,omitempty"`
	Snapshot   []string       `json:"snapshot,omitempty"` // in the order of their flags
	Recovery   string         `json:"recovery,omitempty"`
	HTTP       string         `json:"http,omitempty"`
	HTTPS      bool           `json:"https,omitempty"` // HTTP needs TLS.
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

// listenStreams opens a server of recovery streams on addr.
func (s *Services) listenStreams(addr config.Address, catalog *retransmit.Catalog) (_ *retransmit.StreamServer, err error) {
	c, log := s.config, s.log
	cfg := retransmit.StreamConfig{Recordings: catalog, Allow: c.Allow, Readers: c.RecoveryReaders, Log: log}
	cfg.TLS, err = retransmit.ServerTLS(c.RecoveryTLSCert, c.RecoveryTLSKey)
	if err != nil {
		return nil, c.Wrong("recovery_tls_cert", err)
	}
	if c.RecoveryUsers != "" {
		cfg.Users, err = retransmit.ReadUsers(c.RecoveryUsers, log)
		if err != nil {
			return nil, c.Wrong("recovery_users", err)
		}
		if cfg.TLS == nil {
			log.Warn("passwords of recovery streams are sent in clear text; set recovery_tls_cert to encrypt them")
		}
	}
	cfg.Listener, err = s.listenTCP(addr)
	if err != nil {
		return nil, fmt.Errorf("cannot serve recovery streams on %s: %w", addr, err)
	}
	return retransmit.NewStream(cfg), nil
}

// ListenHTTP opens the port of --http, and enters it in ready.
func (s *Services) ListenHTTP(ready *Ready) (*httpd.Port, error) {
	c, log := s.config, s.log
	security, err := httpd.ReadSecurity(c.HTTPConfig)
	if err != nil {
		return nil, c.Wrong("http_config", err)
	}
	l, err := s.listenTCP(c.HTTP)
	if err != nil {
		return nil, fmt.Errorf("cannot serve HTTP on %s: %w", c.HTTP, err)
	}
	bound := l.Addr().(*net.TCPAddr).AddrPort().Addr()
	switch {
	case bound.IsLoopback():
		if !admit.Allowed(c.Allow, bound) {
			log.Warn("the HTTP port answers only /healthz; add its address to --allow", "http", l.Addr().String())
		}
	case !security.HasPasswords && c.Allow == nil:
		l.Close()
		return nil, c.Wrong("http", config.ErrExposed)
	case security.HasPasswords && !security.HasTLS:
		log.Warn("passwords of the HTTP port are sent in clear text; add tls_server_config to the file http_config")
	}
	port := &httpd.Port{Listener: l, Security: security, Allow: c.Allow, Hosts: []string{string(c.HTTP)}, Log: log}
	port.SharesMessages = c.HTTPMessages || security.HasPasswords
	port.IsLocal = bound.IsLoopback() && len(c.HTTPHosts) == 0 // A DNS name for loopback means a proxy.
	for _, name := range c.HTTPHosts {
		port.Hosts = append(port.Hosts, string(name))
	}
	ready.HTTP = l.Addr().String()
	ready.HTTPS = security.HasTLS
	return port, nil
}
