package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// This file changes the channels of a running Node. A Channel cannot change its settings, so it is replaced by a successor.
// The order of the steps ensures that no packet is lost, and that a mistake in the configuration ends no recording:
//
//   1. open: the successors open their lines, and their inboxes begin to buffer packets.
//   2. admit: the change is refused if it would leave a channel without a working line. Nothing has stopped so far.
//   3. replace: the old channels stop and close their recordings, and the successors continue those.
//
// A line is one copy of a feed, such as A or B. The sockets belong to n.hub, which all channels share, so an unchanged line stays
// open throughout. The hub puts the packets into the inbox of each channel.

// Reload gives the node these channels. It replaces only those that have changed, have failed, have another route or are refused
// by their venue. Their unchanged lines lose no packet. It returns the last status of each channel that it has stopped.
//
// An error leaves all as it was. That happens if another capture has one of the channels, or
// if the node or a channel that receives would be left without a working line.
func (n *Node) Reload(cfgs []Config) (stopped []Status, err error) {
	stopped, err = n.change(cfgs, (*Channel).differsFrom)
	if err != nil {
		return nil, err
	}
	n.setDelay(cfgs[0].Delay)
	for i, c := range n.Channels() {
		if calendar := cfgs[i].Calendar; !calendar.Equal(*c.calendar.Load()) {
			c.calendar.Store(&calendar)
		}
		for _, remote := range c.cfg.Remotes {
			remote.Refresh()
		}
	}
	return stopped, nil
}

// Retry is Reload for unchanged settings, when the host may have changed. It replaces only the channels for which one of
// Config.Inputs is new or has changed, and those that report IsRerouted.
func (n *Node) Retry(cfgs []Config) (stopped []Status, err error) {
	return n.change(cfgs, func(c *Channel, cfg Config) bool { return c.isRunning() && c.lacksInputOf(cfg) || c.IsRerouted() })
}

// IsRerouted reports whether c runs, and a line that has not found its feed yet has got a route to another interface.
func (c *Channel) IsRerouted() bool { return c.isRunning() && c.inbox.IsRerouted(onlyUnusedLines) }

// These are the arguments of Inbox.IsRerouted. A line is unused until it has received a datagram.
const onlyUnusedLines, anyLine = false, true

// lacksInputOf reports whether cfg has a new or changed input, which is something that the host provides, such as a password
// from a file. It ignores an input that only c has, because a file that has become unreadable is no reason to stop using its
// content.
func (c *Channel) lacksInputOf(cfg Config) bool {
	for name, input := range cfg.Inputs {
		if c.cfg.Inputs[name] != input {
			return true
		}
	}
	return false
}

// differsFrom reports whether a reload must replace c.
func (c *Channel) differsFrom(cfg Config) bool {
	hasFailed := !c.isRunning() && c.err != nil
	isRefused := slices.ContainsFunc(c.receiver.Venues(), func(v receiver.VenueStatus) bool { return v.State == receiver.VenueRefused })
	hasChanged := c.cfg.Settings != cfg.Settings || c.lacksInputOf(cfg)
	if hasFailed || isRefused || hasChanged {
		return true
	}
	return c.isRunning() && c.inbox.IsRerouted(anyLine)
}

// change gives the node the channels of cfgs. It keeps each running one for which needsSuccessor is false.
func (n *Node) change(cfgs []Config, needsSuccessor func(*Channel, Config) bool) ([]Status, error) {
	unlock := n.lockChanges()
	defer unlock()
	if n.receiving.Err() != nil {
		return nil, errors.New("the node is stopping")
	}
	var kept Channels
	var wanted []Config
	for _, cfg := range cfgs {
		if c := n.Channels().Named(cfg.Channel); c != nil && !needsSuccessor(c, cfg) {
			kept = append(kept, c)
		} else {
			wanted = append(wanted, cfg)
		}
	}
	replaced := slices.DeleteFunc(slices.Clone(n.Channels()), func(c *Channel) bool { return slices.Contains(kept, c) })
	added, err := n.open(wanted, len(cfgs) > 1, replaced) // With several channels, an error names the one that has failed.
	if err != nil {
		return nil, err
	}
	defer n.unlockUnused(slices.Concat(added, replaced))
	if err := n.admit(added, kept); err != nil {
		n.hub.Remove(added.inboxes())
		added.Close()
		return nil, err
	}
	n.replace(replaced, added)
	all := make(Channels, len(cfgs))
	for i, cfg := range cfgs {
		all[i] = added.Named(cfg.Channel)
		if all[i] == nil {
			all[i] = kept.Named(cfg.Channel)
		}
	}
	n.use(all) // From now on, n.Channels returns the new list.
	return replaced.Status(context.Background())
}

// admit locks the new names, and refuses a change that would end a recording, as after a typing error in an interface.
func (n *Node) admit(added, kept Channels) (err error) {
	for _, c := range added {
		switch old := n.Channels().Named(c.Name()); {
		case old == nil:
			err = n.archive.LockChannel(c.Name())
		case c.waitsForPortOf(old): // It can be opened only after old has stopped.
		case old.receiveErr() == nil: // The successor must be at least as well off as old: it must receive,
			err = c.receiveErr()
		case old.openErr() == nil: // or at least have an open line.
			err = c.openErr()
		}
		if err != nil {
			return err
		}
	}
	// A renamed channel has no predecessor. So the rule of a start applies too: some line must open.
	all := slices.Concat(added, kept)
	opens := func(c *Channel) bool {
		return c.openErr() == nil || slices.ContainsFunc(n.Channels(), c.waitsForPortOf)
	}
	if len(added) > 0 && !slices.ContainsFunc(all, opens) {
		return added[0].openErr()
	}
	return nil
}

// receiveErr returns the faults of all lines, unless one of them is open and its interface is up.
func (c *Channel) receiveErr() error {
	var faults []string
	for i := range c.cfg.Lines {
		err := c.inbox.LineErr(i)
		if err == nil {
			err = c.inbox.LinkErr(i)
		}
		if err == nil {
			return nil
		}
		faults = append(faults, fmt.Sprintf("line %s/%s: %v", c.Name(), moldcast.LineName(i), err))
	}
	return errors.New(strings.Join(faults, "; "))
}

// waitsForPortOf reports whether the first line of c needs a unicast port that its predecessor is about to free.
func (c *Channel) waitsForPortOf(old *Channel) bool {
	hasPort := func(l Line) bool { return l.Addr.Port() == c.cfg.Lines[0].Addr.Port() }
	return errors.Is(c.openErr(), syscall.EADDRINUSE) && slices.ContainsFunc(old.cfg.Lines, hasPort)
}

// unlockUnused releases the archive's locks of those candidates whose names the node does not record now.
func (n *Node) unlockUnused(candidates Channels) {
	for _, name := range candidates.names() {
		if !slices.Contains(n.Names(), name) {
			n.archive.UnlockChannel(name)
		}
	}
}

// replace stops the replaced channels, and then starts the added ones, whose inboxes buffer the packets meanwhile.
func (n *Node) replace(replaced, added Channels) {
	replaced.awaitSlowLines()
	n.hub.Remove(replaced.inboxes())
	for _, c := range replaced {
		c.stop()
	}
	for _, c := range replaced {
		<-c.stopped
	}
	for _, c := range added {
		c.continueWatch(replaced.Named(c.Name()))
		n.start(c)
	}
}

// slowLineWait is how long after a reset a stop waits for a slower line.
const slowLineWait = 4 * time.Second

// awaitSlowLines delays a stop while one line of a channel has passed a sequence reset and another has not. A reset begins a new
// recording, and a successor loads only the newest one. So it would store the rest of the slower line as yet another recording.
// All channels keep receiving meanwhile.
func (cs Channels) awaitSlowLines() {
	ctx, cancel := context.WithTimeout(context.Background(), slowLineWait)
	defer cancel()
	isSplit := func(c *Channel) bool {
		at := moldcast.Instant(c.splitAt.Load()) // when the first line passed the reset; 0 if none lags
		return at != 0 && c.isRunning() && c.clock.Now().Sub(at) < slowLineWait
	}
	for slices.ContainsFunc(cs, isSplit) {
		if err := mcast.Sleep(ctx, 10*time.Millisecond); err != nil {
			return
		}
	}
}

// continueWatch lets a channel with unchanged lines continue the watch of its predecessor, which may be nil. The watch is the
// time in which the lines were received without interruption, so a silence around the handover then counts as no outage. The
// predecessor must have stopped, and c must not run yet.
func (c *Channel) continueWatch(old *Channel) {
	switch {
	case old == nil || !old.hasOpened || old.final.State == StateFailed: // There is no watch to continue.
	case old.watchKey() == c.watchKey():
		c.hasOpened = true
		c.watchStart.Store(int64(old.started()))
		c.receiver.Arbiter.Continue(c.clock.Now(), old.handover) // The handover has the sessions that were open at the stop.
	default: // A new watch begins. If the two overlapped, that would look like a clock that was set back.
		c.watchStart.Store(int64(max(old.watchEnd, c.started())))
	}
}

// watchKey describes all settings that decide which packets a channel receives.
func (c *Channel) watchKey() string {
	r := &c.cfg.Receiver
	return fmt.Sprintln(c.Name(), c.feed.Name, c.cfg.Lines, c.cfg.Interface, r.Timestamps.Source, r.Arbiter.Sessions)
}
