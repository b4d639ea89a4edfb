package cli

import (
	"context"
	"io"
	"net"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
)

// ConsoleFlags are the flags that console and demo share. Their --http does not default to the configuration key http, because
// a running node may be using that port.
type ConsoleFlags struct {
	HTTP config.Address `name:"http" default:"127.0.0.1:0" help:"Listen here. Other hosts need --allow, or the key http_config."`
}

// consoleCommand serves the web console for an archive, or for capture files, without recording anything.
type consoleCommand struct {
	*env
	ConsoleFlags
}

func newConsoleCommand(e *env) command {
	c := &consoleCommand{env: e}
	return command{
		use:     "console [FILE...]",
		short:   "Show the archive, or capture files, in a browser.",
		long:    "It prints the address, and runs until Ctrl-C. Files are read into a temporary archive in $TMPDIR,\nand the page shows the progress meanwhile. Behind a proxy, add --set http_hosts=NAME.",
		example: "moldtape console day.pcap.zst --tz America/New_York\nmoldtape console --archive /var/lib/moldtape --http 0.0.0.0:8081 --allow 10.20.0.0/16",
		groups:  []string{"Flags: http allow schema allow-holes", fileGroup},
		isNode:  true,
		flags:   c,
		run:     c.run,
	}
}

func (c *consoleCommand) run(ctx context.Context, files []string) error {
	if i := slices.IndexFunc(files, func(name string) bool { return !isFile(name) }); i >= 0 {
		const readsFiles = true
		if what := whatIs(files[i], readsFiles); what != nil {
			return usagef("%v", what)
		}
		return usagef("%s is no capture file; check the name, or leave it out to see all recordings of the archive", files[i])
	}
	if len(files) > 0 {
		return c.showFiles(ctx, files)
	}
	return c.withSource(ctx, sourceNames{}, func(a *store.Archive, _ []string) error { return c.serveConsole(ctx, c.env, a, nil) })
}

// showFiles serves a page with the progress while it reads capture files, and then their console at the same address.
func (c *consoleCommand) showFiles(ctx context.Context, files []string) error {
	c.configure(c.env)
	progress := &httpd.Progress{Files: term.Some(files)}
	var handOver func() net.Listener
	defer func() {
		if handOver != nil {
			handOver().Close()
		}
	}()
	listen := func() (err error) {
		var address node.Ready
		handOver, err = node.ServeEarly(c.nodeOptions(), progress.Handler(), &address)
		if err == nil {
			c.noteConsole(address)
		}
		return err
	}
	source := sourceNames{names: files, showsStorage: true, begin: listen, progress: progress.Update}
	return c.withSource(ctx, source, func(a *store.Archive, names []string) error {
		// If there are many recordings, the server loads and judges only the recent ones. The user wants to see all recordings
		// of the files, so they are loaded here.
		if _, err := a.Load(store.Query{Check: store.FilesOnly}); err != nil {
			return err
		}
		if err := c.judgeFiles(ctx, a, names, progress.UpdateVerified); err != nil {
			return err
		}
		return c.serveConsole(ctx, c.env, a, handOver())
	})
}

func (e *env) noteConsole(r node.Ready) {
	e.notef("Open %s in a browser. Ctrl-C stops the console.", consoleURL(r))
	if bound, err := netip.ParseAddrPort(r.HTTP); err == nil && bound.Addr().IsUnspecified() {
		e.notef("In place of localhost, use the address at which the allowed networks reach this host.")
	}
}

func (f ConsoleFlags) check() error {
	if f.HTTP == "" {
		return usagef("--http: want HOST:PORT, such as 127.0.0.1:8081")
	}
	return nil
}

// configure enters the address in the configuration, whose keys then protect the port as they protect that of a node.
func (f ConsoleFlags) configure(e *env) {
	e.cfg.SetHTTP(f.HTTP)
	// The key allow of a node's file lists the networks of its clients. On loopback, it could only lock this host out.
	if f.HTTP.IsLoopback() && !e.hasOverride("allow") {
		e.cfg.Allow = nil
	}
}

// serveConsole runs the server of "moldtape retransmit" with only its HTTP port, until ctx is done. socket is nil, unless
// the port is open already and the user knows its address.
func (f ConsoleFlags) serveConsole(ctx context.Context, e *env, a *store.Archive, socket net.Listener) error {
	f.configure(e)
	options := e.nodeOptions()
	options.HTTPSocket = socket
	options.Console = &e.files.subject
	n, err := node.OpenServer(options, a, node.Selection{})
	if err != nil {
		return err
	}
	ready := n.Ready()
	ready.Event = "ready"
	if err := e.printEvent(ready, func(io.Writer) {}); err != nil { // Only scripts get the event. People get the note below.
		return err
	}
	if socket == nil {
		e.noteConsole(ready)
	}
	n.Start(ctx)
	<-n.Ended()
	return nil
}
