package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

type retransmitFlags struct {
	listen    string
	channels  []string
	mtu       int
	allow     []string
	perClient config.Rate
	total     config.Rate
	stream    config.Streams
	http      string
}

func newRetransmitCmd(e *env) *cobra.Command {
	o := retransmitFlags{perClient: config.Rate{Requests: admit.DefaultClient}, total: config.Rate{Requests: admit.DefaultTotal}, stream: config.DefaultStreams()}
	c := &cobra.Command{
		Use:   "retransmit --listen ADDR | --recovery-listen ADDR",
		Short: "Answer retransmit requests (UDP) and serve recovery streams (TCP) from an archive",
		Long: `Answer MoldUDP64 requests from an archive, for any stored message. Each
request gets one packet, from the address that it was sent to.

A session that another process captures is served up to at most a second ago.
A session name means its current take. If several channels hold the name, one
that is being recorded answers, or else the one with the newest message.

A recovery stream (--recovery-listen, SoupBinTCP) sends a session from any
sequence on. A login names the session; with a blank name it is the one written
last, where only one channel is served.`,
		Example: "  moldtape retransmit --archive /var/lib/moldtape --listen 0.0.0.0:26477 --allow 10.20.0.0/16",
		Args:    noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			cfg, addr, err := o.config()
			if err != nil {
				return err
			}
			return e.retransmit(c.Context(), o, cfg, addr)
		},
	}
	f := c.Flags()
	f.SortFlags = false
	e.addArchive(c)
	f.StringVar(&o.listen, "listen", "", "`ADDR` (host:port) to receive requests on; port 0 asks the system for one; not needed with --recovery-listen")
	f.StringArrayVar(&o.channels, "channel", nil, "serve only the channel `NAME` (may repeat; default all)")
	f.IntVar(&o.mtu, "mtu", 1500, "largest IPv4 packet of an answer, in `BYTES`; a longer message goes alone in a larger one")
	f.StringArrayVar(&o.allow, "allow", nil, "answer only clients in this `CIDR` (may repeat; default loopback, private, shared and link-local addresses)")
	addStreams(f, &o.stream)
	f.Var(&o.perClient, "rate-per-client", "requests a second answered to one client, 0 for no limit (unless it is set, a client on this host gets ten times the default)")
	f.Var(&o.total, "rate-total", "requests a second answered in all, 0 for no limit")
	f.StringVar(&o.http, "http", "", "serve /status, /metrics, /healthz and /readyz on this TCP `HOST:PORT`, to whoever reaches it: there is no authentication")
	return c
}

// config checks the flags.
func (o *retransmitFlags) config() (retransmit.Config, netip.AddrPort, error) {
	fail := func(err error) (retransmit.Config, netip.AddrPort, error) {
		return retransmit.Config{}, netip.AddrPort{}, err
	}
	var addr netip.AddrPort
	var err error
	switch {
	case o.listen != "":
		if addr, err = requestAddr("--listen", o.listen); err != nil {
			return fail(err)
		}
	case o.stream.Listen == "":
		return fail(usagef("--listen is missing: want host:port, like 0.0.0.0:26477, or --recovery-listen"))
	}
	for _, name := range o.channels {
		if !store.ValidChannel(name) {
			return fail(usagef("--channel %q: want 1 to 64 of A-Z a-z 0-9 . _ : -", name))
		}
	}
	if o.mtu < 128 || o.mtu > 65535 {
		return fail(usagef("--mtu %d: want 128..65535", o.mtu))
	}
	if err := checkStreams(&o.stream); err != nil {
		return fail(err)
	}
	if o.http != "" {
		if err := parseHostPort("--http", o.http); err != nil {
			return fail(err)
		}
	}
	allow, err := config.ParseAllow(o.allow)
	if err != nil {
		return fail(usagef("--allow %v", err))
	}
	return retransmit.Config{MTU: o.mtu, Admit: config.Admission(allow, o.perClient, o.total)}, addr, nil
}

// requestAddr resolves a unicast IPv4 address to receive requests on.
func requestAddr(flag, s string) (netip.AddrPort, error) {
	if err := parseHostPort(flag, s); err != nil {
		return netip.AddrPort{}, err
	}
	a, err := net.ResolveUDPAddr("udp4", s)
	if err != nil {
		return netip.AddrPort{}, usagef("%s %q: no IPv4 address: %v", flag, s, err)
	}
	ip, ok := netip.AddrFromSlice(a.IP.To4())
	if !ok {
		ip = netip.IPv4Unspecified()
	}
	if ip.IsMulticast() {
		return netip.AddrPort{}, usagef("%s %q: want a unicast host:port", flag, s)
	}
	return netip.AddrPortFrom(ip, uint16(a.Port)), nil
}

// loadCatalog loads the archive, and warns of channels that it does not hold.
func (e *env) loadCatalog(archive *store.Archive, channels []string) (*retransmit.Catalog, error) {
	if err := archive.Refresh(); err != nil {
		return nil, err
	}
	for _, name := range channels {
		if !slices.ContainsFunc(archive.Views(), func(v *store.View) bool { return v.Ref().Channel == name }) {
			e.log.Warn("the archive holds nothing of a channel: it is served once there is something", "channel", name, "archive", e.archiveDir())
		}
	}
	return retransmit.NewCatalog(archive, channels, e.log), nil
}

func (e *env) retransmit(ctx context.Context, o retransmitFlags, cfg retransmit.Config, addr netip.AddrPort) (err error) {
	archive, err := e.openArchive()
	if err != nil {
		return err
	}
	defer closeQuietly(e.log, "archive", archive.Close)
	source, err := e.loadCatalog(archive, o.channels)
	if err != nil {
		return err
	}
	web, err := e.listenHTTP(o.http, readByAll)
	if err != nil {
		return err
	}
	if web != nil {
		defer web.Close()
	}
	cfg.Source, cfg.Clock, cfg.Log = source, mcast.NewClock(), e.log
	n := &servingNode{env: e, archive: archive, catalog: source, channels: o.channels, web: web}
	socket := func() (n mcast.Counters) { return n }
	if addr.IsValid() {
		conn, err := retransmit.Listen(addr, e.log)
		if err != nil {
			return fmt.Errorf("--listen: %w", err)
		}
		defer conn.Close()
		cfg.Conn, socket = conn, conn.Counters
		server, err := retransmit.New(cfg)
		if err != nil {
			return err
		}
		n.requests = append(n.requests, server)
	}
	stream, err := serveStreams(o.stream, source, cfg.Admit.Allow, e.log)
	if err != nil {
		return err
	}
	if stream != nil {
		n.streams = append(n.streams, stream)
	}
	if err := n.run(ctx); err != nil {
		return err
	}
	_, err = e.stdout.Write(stoppedRetransmit(n.requestStats(), socket(), stream))
	return err
}

// servingNode serves an archive without capturing. It has at most one server of each kind.
type servingNode struct {
	servers
	env      *env
	archive  *store.Archive
	catalog  *retransmit.Catalog
	channels []string
	web      net.Listener // nil without --http
}

// run prints the ready event and serves until ctx is done or a server fails.
func (n *servingNode) run(ctx context.Context) error {
	e, up := n.env, ready{Event: "ready"}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var tasks sync.WaitGroup
	var requestErr, streamErr error
	follower := retransmit.NewFollower(n.archive, e.log)
	tasks.Go(func() { follower.Run(ctx) })
	for _, srv := range n.requests {
		up.Retransmit = srv.Addr().String()
		tasks.Go(func() { requestErr = srv.Run(ctx); cancel() })
	}
	for _, srv := range n.streams {
		up.Recovery = srv.Addr().String()
		tasks.Go(func() { streamErr = srv.Run(ctx); cancel() })
	}
	if n.web != nil {
		up.HTTP = n.web.Addr().String()
		served := func(context.Context) ([]httpd.Served, string, error) {
			return httpd.Describe(n.catalog.Views()), follower.Problem(), nil
		}
		srv := httpd.New(n.httpConfig(httpd.Config{Served: served, Archive: e.archiveDir(), Version: version(), LogDropped: e.queue.dropped.Load, Log: e.log,
			Snapshots: &httpd.Snapshots{Archive: n.archive, Channels: n.channels}}))
		tasks.Go(func() {
			if err := srv.Serve(ctx, n.web); err != nil {
				e.log.Error("http server stopped; requests are still answered", "err", err)
			}
		})
	}
	e.log.Info("serving", "archive", e.archiveDir(), "listen", up.Retransmit, "sessions", len(n.catalog.Views()))
	err := e.printJSON(up)
	if err != nil {
		cancel()
	}
	tasks.Wait()
	return errors.Join(err, requestErr, streamErr)
}

// stoppedRetransmit is the event at the end: one object, event first, then
// the counters in their order.
func stoppedRetransmit(st retransmit.Stats, socket mcast.Counters, stream *retransmit.StreamServer) []byte {
	var b bytes.Buffer
	b.WriteString(`{"event":"stopped"`)
	for _, c := range st.Counters() {
		fmt.Fprintf(&b, ",%q:%d", c.Name, c.Value)
	}
	fmt.Fprintf(&b, ",\"kernel_dropped\":%d", socket.KernelDropped)
	if stream != nil {
		for _, c := range stream.Stats().Counters() {
			fmt.Fprintf(&b, ",%q:%d", "recovery_"+c.Name, c.Value)
		}
	}
	b.WriteString("}\n")
	return b.Bytes()
}

func closeQuietly(log *slog.Logger, what string, closer func() error) {
	if err := closer(); err != nil {
		log.Warn("closing", "what", what, "error", err)
	}
}
