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

// A node consists of channels and parts. A configuration gives a list of parts, and the node makes the running
// ones match that list. A start, a reload and the retry of a part that has failed all use this one step.

// stopGrace is how long a part that hangs may delay a reload.
const stopGrace = 5 * time.Second

// A part is one server or one job. It opens, fails and stops without the others.
type part struct {
	channel, name string      // They identify it. The channel is empty for a part of the whole node.
	settings      string      // A running part is replaced if these change; see also Services.updates.
	kind          health.Kind // of the problem if the part fails

	// open adds sockets and tasks to s. For a server, it must change nothing else, because it may be a trial.
	open func(s *Services) error
}

func settingsOf(values ...any) string { return fmt.Sprintln(values...) }

// newJob returns a part that has no socket, and cannot fail.
func newJob(name, settings string, run func(context.Context)) part {
	return part{name: name, settings: settings, open: func(s *Services) error {
		s.addJob(run)
		return nil
	}}
}

func (p part) isServer() bool { return p.kind == health.NotServing }

func (p part) id() string { return p.channel + "/" + p.name }

func (p part) explain(err error) error {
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

// try opens and closes each server that would replace one that works. So a typing error closes no port.
func (n *node) try(ctx context.Context, c *config.Config, wanted []part) error {
	running := byID(n.parts())
	trial := n.shared.newServices(c, slog.New(slog.DiscardHandler), newResolver(ctx))
	defer trial.Close()
	for _, p := range running {
		trial.held = append(trial.held, p.named...)
	}
	for _, p := range wanted {
		if old := running[p.id()]; old != nil && p.isServer() && old.settings != p.settings {
			if err := p.open(trial); err != nil {
				return p.explain(err)
			}
		}
	}
	return nil
}

// adjust stops the parts that have failed, have changed or are not wanted, and opens those that are missing.
// It updates the others if isReload is set, or if their last update has failed. It returns the errors by part.
func (n *node) adjust(ctx context.Context, isReload bool) map[string]error {
	obsolete, kept := byID(n.parts()), map[string]*openPart{}
	faults := map[string]error{}
	for _, p := range n.wanted {
		old := obsolete[p.id()]
		if old == nil || old.settings != p.settings || old.failure() != nil {
			continue
		}
		kept[p.id()] = old
		delete(obsolete, p.id())
		if isReload || n.faults[p.id()] != nil {
			faults[p.id()] = p.explain(old.update(n.Config))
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
		return nil, p.explain(err)
	}
	return &openPart{part: p, Services: s, ended: make(chan struct{})}, nil
}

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

// report shows the errors of adjust in the status, and logs those that have begun or ended.
func (n *node) report(faults map[string]error) {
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
		if p.stop != nil {
			continue
		}
		var running context.Context
		running, p.stop = context.WithCancel(ctx)
		n.running.Go(func() {
			defer close(p.ended)
			p.err = p.Run(running)
			if p.err != nil {
				n.Log.Error("a server has stopped, and is opened again", "part", p.name, "err", p.explain(p.err))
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
