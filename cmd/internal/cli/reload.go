package cli

import (
	"os"
	"syscall"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
)

// With a configuration file, capture and retransmit read it again at SIGHUP. This file receives the signal and loads the
// file; package node applies it. A wrong file is reported, and the node continues with the earlier one.
// An env is the state that all commands share. e.load reads the file, and e.use makes the result e.cfg and adjusts the log to it.

// reloadOnHangup makes SIGHUP reload the configuration instead of stopping the command, also under nohup. The channel buffers
// one signal, so any number of them during a reload cause one more reload.
func (e *env) reloadOnHangup() {
	e.system.Ignore(syscall.SIGHUP) // This ends the earlier Notify of watchSignals, which would stop the command.
	e.hangups = make(chan os.Signal, 1)
	e.system.Notify(e.hangups, syscall.SIGHUP)
}

// A runningNode is a node of capture or retransmit.
type runningNode interface {
	Ended() <-chan struct{}
	Ready() node.Ready
	Reload(*config.Config) error
	Reject(error) // reports a configuration that was not applied
}

// reloadUntilEnd reloads a node at each SIGHUP, until it has ended.
func (e *env) reloadUntilEnd(command string, n runningNode) {
	for {
		select {
		case <-n.Ended():
			return
		case <-e.hangups:
		}
		e.log.Info("SIGHUP: reloading the configuration", "file", e.configFile)
		cfg, err := e.load(command)
		if err == nil {
			err = n.Reload(cfg)
		}
		if err != nil {
			n.Reject(err)
			continue
		}
		e.flushLog()
		e.use(cfg)
		e.printReloaded(n.Ready())
	}
}

// printReloaded prints the ready event again, which lists the addresses of the node. The process that has read the first one
// may have closed its pipe. That must not end the node, so SIGPIPE and the error of the write are ignored.
func (e *env) printReloaded(ready node.Ready) {
	e.log.Info("the configuration is reloaded", "channels", len(e.cfg.Channels))
	e.system.Ignore(syscall.SIGPIPE)
	_ = e.printReady(ready)
}
