package capture

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// Names returns the name of each channel.
func (cs Channels) Names() (names []string) {
	for _, c := range cs {
		names = append(names, c.Name())
	}
	return names
}

// Try finds out whether other channels could replace cs, which go on recording into archive.
// It opens them with sockets of their own, and returns them closed.
func (cs Channels) Try(archive *store.Archive, cfgs []Config) (Channels, error) {
	cfgs = slices.Clone(cfgs)
	for i := range cfgs {
		cfg := &cfgs[i]
		if !slices.Contains(cs.Names(), cfg.Channel) && store.IsCaptured(archive, cfg.Channel) {
			return nil, fmt.Errorf("%w: channel %s of %s is being captured already", store.ErrLocked, cfg.Channel, archive.Dir())
		}
		cfg.RingSize = mcast.MinRingSize
		cfg.Lines = slices.Clone(cfg.Lines)
		for j, l := range cfg.Lines {
			if cs.holdsAddrOf(l) {
				cfg.Lines[j].Addr = netip.AddrPortFrom(l.Addr.Addr(), 0)
			}
		}
	}
	trial, err := Open(cfgs...)
	Channels(trial).Close()
	return trial, err
}

// holdsAddrOf reports whether a line of cs has the address that l would bind for itself alone.
func (cs Channels) holdsAddrOf(l Line) bool {
	hasAddr := func(running Line) bool { return running.Addr == l.Addr }
	return l.IsUnicast() && slices.ContainsFunc(cs, func(c *Channel) bool { return slices.ContainsFunc(c.cfg.Lines, hasAddr) })
}

// slowLineWait is how long after a reset a stop waits for a slower line.
const slowLineWait = 4 * time.Second

// awaitSlowLines delays a stop while the lines of a channel are on both sides of a reset. All channels record meanwhile.
func (cs Channels) awaitSlowLines(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, slowLineWait)
	defer cancel()
	isSplit := func(c *Channel) bool {
		at := moldcast.Instant(c.splitAt.Load())
		return at != 0 && c.clock.Now().Sub(at) < slowLineWait
	}
	for slices.ContainsFunc(cs, isSplit) {
		if err := mcast.Sleep(ctx, 10*time.Millisecond); err != nil {
			return
		}
	}
}

// AwaitHandOver returns when a Run that ends has closed all lines. It does not wait for the disk.
func (cs Channels) AwaitHandOver() {
	for _, c := range cs {
		<-c.linesClosed
	}
}

// Continue lets each channel with unchanged lines continue the watch of its predecessor, so that a silence around
// the handover counts as no outage. The earlier channels must have stopped, and cs must not run yet.
func (cs Channels) Continue(earlier Channels) {
	byWatch := map[string]*Channel{}
	for _, c := range earlier {
		byWatch[c.watched()] = c
	}
	for _, c := range cs {
		if old := byWatch[c.watched()]; old != nil && old.final.State != StateFailed {
			c.started = old.started
			c.receiver.Arbiter.Continue(c.clock.Now(), old.handover)
		}
	}
}

// watched describes all that decides which packets a channel receives.
func (c *Channel) watched() string {
	r := &c.cfg.Receiver
	return fmt.Sprintln(c.Name(), c.feed.Name, c.cfg.Lines, c.cfg.Interface, r.Timestamps.Source, r.Arbiter.Sessions)
}
