package cli

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
)

// reloadOnHangup also works under nohup. Signals that arrive during a reload cause one more.
func (e *env) reloadOnHangup() {
	signal.Ignore(syscall.SIGHUP) // This takes it from watchSignals.
	e.hangups = make(chan os.Signal, 1)
	signal.Notify(e.hangups, syscall.SIGHUP)
}

// A runningNode is a node of capture or retransmit.
type runningNode interface {
	Ended() <-chan struct{}
	Try(*config.Config) error
	Reject(error)
}

// awaitReload returns false when the node has ended. It returns true when a SIGHUP has made
// e.cfg a configuration with which the node can be reloaded.
func (e *env) awaitReload(command string, n runningNode) bool {
	for {
		select {
		case <-n.Ended():
			return false
		case <-e.hangups:
		}
		e.log.Info("SIGHUP: reloading the configuration", "file", e.configFile)
		cfg, err := e.load(command)
		if err == nil {
			err = cfg.CheckReload(e.cfg)
		}
		if err == nil {
			err = n.Try(cfg)
		}
		if err == nil {
			e.flushLog()
			e.use(cfg)
			return true
		}
		n.Reject(err)
	}
}

// printReloaded prints the ready event again. The reader of the first one may have left, which must not end the node.
func (e *env) printReloaded(ready node.Ready) {
	e.log.Info("the configuration is reloaded", "channels", len(e.cfg.Channels))
	signal.Ignore(syscall.SIGPIPE)
	_ = e.printReady(ready)
}
