package config

import (
	"log/slog"
	"os"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// A Host is the machine on which a command runs: this one, or one of the simulation.
// The files that a configuration names, such as logins, are always those of this machine.
type Host struct {
	mcast.Host
	Name string   // for seals and the audit log; may be empty
	FS   store.FS // holds archives and backups; nil is the file system of this machine

	// ClockState returns store.Options.HostClock.
	ClockState func(*slog.Logger) func() store.Clock
}

// ThisHost returns the machine of this process.
func ThisHost() Host {
	name, _ := os.Hostname() // Without a name, the seals name no node.
	return Host{Host: mcast.System{}, Name: name, ClockState: capture.HostClock}
}
