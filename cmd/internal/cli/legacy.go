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
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	newconfig "github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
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
