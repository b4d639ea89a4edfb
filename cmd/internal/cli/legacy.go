package cli

// This file and the other legacy_*.go files keep the commands compiling that are
// not yet converted to the type command. They are deleted with the last of them.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	newconfig "github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/store"
)

type (
	ready        = node.Ready
	readyChannel = node.ReadyChannel
)

func faultf(format string, args ...any) error   { return fmt.Errorf(format, args...) }
func (e *env) addArchive(*cobra.Command)        {}
func (e *env) addJSON(*cobra.Command, string)   {}
func (e *env) printJSON(v any) error            { return writeJSON(e.stdout, v) }
func isTerminal(w any) bool                     { return term.IsTerminal(w) }
func direct(w io.Writer) io.Writer              { return w }
func holeText(h store.HoleInfo) string          { return h.String() }
func table(w io.Writer) *tabwriter.Writer       { return term.NewTable(w).Writer }
func row(t *tabwriter.Writer, cells ...any)     { term.Table{Writer: t}.Row(cells...) }
func shortTime(t *time.Time) string             { return term.Zone{Location: time.UTC}.Time(t) }
func fullTime(t *time.Time) string              { return term.Zone{Location: time.UTC}.Exact(t) }
func noArgs(c *cobra.Command, a []string) error { return checkArgs(c, a) }
func sessionArg(string) cobra.PositionalArgs    { return cobra.ExactArgs(1) }
func (e *env) openArchive() (*store.Archive, error) {
	return store.Open(e.archiveDir(), e.storeOptions(store.Options{}))
}
func (e *env) progressBar(name string) (func(store.Progress), func()) { return e.progress(name) }
func (e *env) statusLine(ctx context.Context, line func() string) {
	defer term.StatusLine(e.stderr, line)()
	<-ctx.Done()
}
func (e *env) listenHTTP(addr, _ string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	return node.ListenHTTP(newconfig.Address(addr), e.log)
}
func requestAddr(flag, s string) (netip.AddrPort, error) {
	a, ok := newconfig.ParseAddress(s)
	if !ok {
		return netip.AddrPort{}, usagef("%s %q: want host:port", flag, s)
	}
	return a.ResolveUDP()
}
func closeQuietly(log *slog.Logger, what string, closer func() error) {
	if err := closer(); err != nil {
		log.Warn("closing", "what", what, "error", err)
	}
}
func interrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return errInterrupted
	}
	return err
}

// multicastFlags are those of every command that joins or sends by multicast.
type multicastFlags struct {
	iface string
	ttl   *int // nil: as the interface asks for
}

func (m *multicastFlags) add(c *cobra.Command, send bool) {
	c.Flags().StringVar(&m.iface, "interface", "", "interface `NAME` for multicast (default: the system's choice)")
	if send {
		c.Flags().Var(ttlValue{&m.ttl}, "ttl", "TTL of multicast, 0..255 (default 1; 0 where the interface is a loopback)")
	}
}

type ttlValue struct{ n **int }

func (v ttlValue) String() string {
	if v.n == nil || *v.n == nil {
		return ""
	}
	return strconv.Itoa(**v.n)
}
func (v ttlValue) Type() string { return "N" }
func (v ttlValue) Set(s string) error {
	n, err := strconv.ParseUint(s, 10, 8)
	if err != nil {
		return fmt.Errorf("%q is no TTL; want 0..255", s)
	}
	ttl := int(n)
	*v.n = &ttl
	return nil
}

// sendTo is the socket configuration for a group.
func (m *multicastFlags) sendTo(e *env, group netip.AddrPort) mcast.SendConfig {
	return mcast.SendConfig{Addr: group, Interface: m.iface, TTL: m.ttl, Log: e.log}
}

// raiseProcs makes room for threads that wait in system calls: each holds one
// of Go's processors for a while after it blocks, and on few cores an engine
// would have to wait for it. A GOMAXPROCS of the environment stands.
func raiseProcs(threads int) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + threads)
	}
}

// socketError tells a wrong interface or address (exit 2) from a system that
// refuses (exit 1).
func socketError(flag string, err error) error {
	if errors.Is(err, mcast.ErrInterface) {
		return usagef("--interface: %v", err)
	}
	if errors.Is(err, mcast.ErrAddress) {
		return usagef("%s: %v", flag, err)
	}
	return faultf("%s: %w", flag, err)
}

// freeGroup is a multicast group with a port that nobody uses at the moment.
func freeGroup() (netip.AddrPort, error) {
	c, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return netip.AddrPort{}, err
	}
	defer c.Close()
	port := c.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 255, 0, 1}), port), nil
}
