package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A node consists of channels, which record, and of parts: its servers and background jobs. A configuration gives
// the list of wanted parts, and reconcile makes the running ones match that list. The start, a reload and the retry
// of a failed part all use this one step.
//
// If a reload changes only the address of the HTTP port, only that part has other settings. It is stopped and opened
// again, while all other servers keep their clients.
//
// This file reads the list n.wanted, and keeps the parts whose sockets are open in n.open. n.faults has the errors of the last
// reconcile, and n.problems shows them in the status. Each open part has its own Services, which hold its sockets and the
// tasks that serve them. reconcile only opens the sockets, and startParts then runs the tasks.

// stopGrace is how long a part that hangs may delay a reload.
const stopGrace = 5 * time.Second

// A part is one server or one job. It opens, fails and stops without the others.
type part struct {
	channel, name string      // They identify it. The channel is empty for a part of the whole node.
	settings      string      // A running part is replaced if these change. Other changes are applied as an update.
	kind          health.Kind // of the problem if the part fails

	// open adds sockets and tasks to s. For a server it must change nothing else, because checkReplacements also calls it, and
	// discards the result.
	open func(s *Services) error
}

// settingsOf turns values into a text, so that the settings of two parts can be compared.
func settingsOf(values ...any) string { return fmt.Sprintln(values...) }

// newJob returns a part that has no socket, and cannot fail.
func newJob(name, settings string, run func(context.Context)) part {
	return part{name: name, settings: settings, open: func(s *Services) error {
		s.addJob(run)
		return nil
	}}
}

// isServer reports whether p listens or sends. Only the failure of a server is of the kind NotServing.
func (p part) isServer() bool { return p.kind == health.NotServing }

func (p part) id() string { return p.channel + "/" + p.name }

func (p part) withChannel(err error) error {
	if err == nil || p.channel == "" {
		return err
	}
	return fmt.Errorf("channel %s: %w", p.channel, err)
}

// An openPart is a part whose sockets are open.
type openPart struct {
	part
	*Services
	stop  context.CancelFunc // nil until it runs
	ended chan struct{}      // is closed when err is set
	err   error
}

// failure returns the error with which the tasks of p have ended, or nil.
func (p *openPart) failure() error {
	select {
	case <-p.ended:
		return p.err
	default:
		return nil
	}
}

// parts returns the open parts. Any goroutine may call it.
func (n *node) parts() []*openPart { return *n.open.Load() }

func byID(parts []*openPart) map[string]*openPart {
	all := map[string]*openPart{}
	for _, p := range parts {
		all[p.id()] = p
	}
	return all
}

// checkReplacements opens and closes each server that a reload would put in place of a working one. If that fails, the
// reload is rejected, so a typing error in the configuration cannot close a port.
func (n *node) checkReplacements(ctx context.Context, c *config.Config, wanted []part) error {
	running := byID(n.parts())
	probe := n.shared.newServices(c, slog.New(slog.DiscardHandler), newResolver(ctx))
	defer probe.Close()
	// The probe binds a free port in place of each address that a running server still occupies.
	for _, p := range running {
		probe.inUse = append(probe.inUse, p.named...)
	}
	for _, p := range wanted {
		if old := running[p.id()]; old != nil && p.isServer() && old.settings != p.settings {
			if err := p.open(probe); err != nil {
				return p.withChannel(err)
			}
		}
	}
	return nil
}

// An updateScope says which running parts reconcile updates. An update applies the settings that need no new socket, such as
// who may use a server.
type updateScope int

const (
	updateFailed updateScope = iota // only the parts whose last update has failed
	updateAll                       // after the configuration has changed
)

// reconcile stops the parts that have failed, have changed or are not wanted, and opens those that are missing.
// Of the others, it updates those in scope. It returns the errors by the ID of the part.
func (n *node) reconcile(ctx context.Context, scope updateScope) map[string]error {
	obsolete, kept := byID(n.parts()), map[string]*openPart{}
	faults := map[string]error{}
	for _, p := range n.wanted {
		old := obsolete[p.id()]
		if old == nil || old.settings != p.settings || old.failure() != nil {
			continue
		}
		kept[p.id()] = old
		delete(obsolete, p.id())
		if scope == updateAll || n.faults[p.id()] != nil {
			faults[p.id()] = p.withChannel(old.update(n.Config))
		}
	}
	n.stopParts(obsolete)
	var all []*openPart
	names := newResolver(ctx)
	for _, p := range n.wanted {
		opened := kept[p.id()]
		if opened == nil {
			opened, faults[p.id()] = n.openPart(p, names)
		}
		if opened != nil {
			all = append(all, opened)
		}
	}
	n.open.Store(&all)
	return faults
}

func (n *node) openPart(p part, names *resolver) (*openPart, error) {
	s := n.shared.newServices(n.Config, n.Log, names)
	if err := p.open(s); err != nil {
		s.Close()
		return nil, p.withChannel(err)
	}
	return &openPart{part: p, Services: s, ended: make(chan struct{})}, nil
}

// stopParts stops parts and waits for them. After stopGrace, it closes the sockets of those that hang.
func (n *node) stopParts(parts map[string]*openPart) {
	for _, p := range parts {
		p.stop()
	}
	waiting, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	for _, p := range parts {
		select {
		case <-p.ended:
		case <-waiting.Done():
			p.Close()
		}
	}
}

// reportFaults shows the errors of reconcile in the status, and logs those that have begun or ended.
func (n *node) reportFaults(faults map[string]error) {
	var problems []health.Problem
	for _, p := range n.wanted {
		err, earlier := faults[p.id()], n.faults[p.id()]
		switch {
		case err != nil && earlier == nil:
			n.Log.Error("a part of the node does not work, but the others do", "part", p.name, "err", err)
		case err == nil && earlier != nil:
			n.Log.Info("a part of the node works now", "part", p.name, "channel", p.channel)
		}
		if err != nil {
			problems = append(problems, health.Problem{Kind: p.kind, Cause: causeOf(p.name, mcast.MissingInterface(err)), Text: err.Error()})
		}
	}
	n.faults = faults
	n.problems.setAll("parts", problems)
}

// startParts runs the parts that have been opened since its last call, until ctx is done.
func (n *node) startParts(ctx context.Context) {
	for _, p := range n.parts() {
		if hasStarted := p.stop != nil; hasStarted {
			continue
		}
		var running context.Context
		running, p.stop = context.WithCancel(ctx)
		n.running.Go(func() {
			defer close(p.ended)
			p.err = p.Run(running)
			if p.err != nil {
				n.Log.Error("a server has stopped, and is opened again", "part", p.name, "err", p.withChannel(p.err))
			}
		})
	}
}

// closeParts closes the sockets of a node that has not started, or whose servers hang.
func (n *node) closeParts() {
	for _, p := range n.parts() {
		p.Close()
	}
}
