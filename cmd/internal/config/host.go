package config

import (
	"log/slog"
	"os"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// A Host is the machine on which a command runs: the real one, or in tests a simulated one with its own network and disk.
// The files that a configuration names, such as logins, are read from the real file system even on a simulated Host.
type Host struct {
	mcast.Host
	Name string   // is recorded in the archive and its audit log; may be empty
	FS   store.FS // holds archives and backups; nil is the real file system

	// ClockState returns a function that tells how well the host's clock is synchronized. A capture stores its readings.
	ClockState func(*slog.Logger) func() store.Clock
}

// ThisHost returns the real machine, on which this process runs.
func ThisHost() Host {
	name, _ := os.Hostname() // The name is optional.
	return Host{Host: mcast.System{}, Name: name, ClockState: capture.HostClock}
}
