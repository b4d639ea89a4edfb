package node

import (
	"errors"
	"log/slog"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
)

// A reload is a restart within the process. First a trial opens and closes all that the new
// configuration names, beside the running node. So a wrong file changes nothing.
// Then a new node takes the lines through an mcast.FDStore, as the next process would.

// reloadGrace is how long a server that hangs may delay a reload.
const reloadGrace = 5 * time.Second

// trialOf returns a node that is never started. The caller closes its services.
func (n *node) trialOf(c *config.Config) *node {
	trial := newNode(Options{Config: c, Log: slog.New(slog.DiscardHandler)}, n.Archive, never)
	trial.services.held = n.services.named
	return trial
}

// Reject reports that a reload has failed. The status shows it until one succeeds.
func (n *node) Reject(err error) {
	n.problems.set("", health.Reload, err)
	n.Log.Error("the reload has failed, so the earlier configuration stays in use", "err", err)
}

// Try returns the error with which Reload would fail.
func (n *Server) Try(c *config.Config) error {
	trial := &Server{n.trialOf(c), n.selection}
	defer trial.services.Close()
	return trial.serve()
}

// Reload stops n, and returns its successor. That is not started yet.
func (n *Server) Reload(o Options) (*Server, error) {
	n.stop()
	<-n.ended
	next := &Server{newNode(o, n.Archive, always), n.selection}
	return next, next.serve()
}

// Try returns the error with which Reload would fail. The recording continues meanwhile.
func (n *Capture) Try(c *config.Config) (err error) {
	n.tried, err = c.Capture()
	if err != nil {
		return err
	}
	trial := &Capture{node: n.trialOf(c)}
	defer trial.services.Close()
	trial.channels, err = n.channels.Try(n.Archive, n.tried)
	if err != nil {
		return err
	}
	return trial.serve()
}

// Reload closes n, and returns its successor. That is not started yet.
// The configuration must be that of the last Try.
func (n *Capture) Reload(o Options) (*Capture, error) {
	defer n.stopWatchdog()
	defer time.AfterFunc(reloadGrace, n.abandonServers).Stop()
	n.stop()

	// The successor buffers far more than the kernel. So it reads the lines while n still waits for the disk.
	n.channels.AwaitHandOver()
	next := &Capture{node: newNode(o, nil, always), openArchive: n.openArchive, kept: n.kept}
	linesErr := next.openLines(n.tried)
	runErr := n.Wait()
	closeErr := n.Close()
	if err := errors.Join(runErr, closeErr); err != nil {
		o.Log.Error("the capture had a failure before the reload", "err", err)
	}
	if linesErr != nil {
		return nil, linesErr
	}
	next.channels.Continue(n.channels)
	next.earlier = n.Stopped()
	return next, next.open()
}
