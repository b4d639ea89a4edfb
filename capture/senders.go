package capture

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/gate"
	"github.com/moldtape/moldtape/store"
)

// This file connects a channel with the gate that keeps strangers away.

const sendersEvery = 50 * time.Millisecond // between two looks at the senders of the gate

// senderFile follows the senders of the gate, and stores them in the background.
type senderFile struct {
	due     moldcast.Instant
	current []moldcast.LineSender // is reused
	seen    []moldcast.LineSender
	stale   bool       // the file differs from seen
	result  chan error // of the write in progress, or nil

	unaudited       []moldcast.LineSender
	takeoverWarning rate.Sometimes
	writeWarning    rate.Sometimes
	resentWarning   rate.Sometimes // once
}

// openGate begins to tell the venue from strangers. A raw feed keeps every datagram.
func (c *Channel) openGate(archive *store.Archive) {
	if c.feed.Counts == feed.CountsArrivals {
		return
	}
	stored, err := store.ReadSenders(archive, c.Name())
	if err != nil {
		c.log.Error("the known senders cannot be read, so the next one is trusted; name the venue with source=", "err", err)
	}
	c.senders.seen = stored
	c.senders.takeoverWarning = rate.Sometimes{First: len(c.cfg.Lines), Interval: warnEvery}
	c.senders.writeWarning = rate.Sometimes{Interval: time.Hour}
	c.strangers = newSink(c, c.feed)
	c.strangers.archive = archive
	cfg := gate.Config{Sink: c.strangers, Room: archive.Room, Senders: stored}
	cfg.HasRecordings = len(stored) > 0 || c.hasRecordings(archive)
	for _, line := range c.cfg.Lines {
		cfg.Named = append(cfg.Named, line.Sender)
	}
	c.receiver.Gate = gate.New(c.clock.Now(), c.receiver.Arbiter, cfg)
}

// hasRecordings reports whether the channel or one of its units may have a recording.
func (c *Channel) hasRecordings(archive *store.Archive) bool {
	refs, err := archive.Refs("")
	return err != nil || slices.ContainsFunc(refs, func(r store.Ref) bool { return strings.HasPrefix(r.Channel+".", c.Name()+".") })
}

// closeGate decides about the packets that wait, and closes the recordings of strangers.
func (c *Channel) closeGate() error {
	g := c.receiver.Gate
	if g == nil {
		return nil
	}
	c.sink.stopping = time.Now()
	c.strangers.stopping = time.Now()
	g.Close(c.clock.Now())
	c.watchStrangers(c.clock.Now())
	c.finishSenderWrite()
	c.storeSenders(c.clock.Now())
	c.finishSenderWrite()
	return c.strangers.close(g.Strangers)
}

// storeSenders reports new substitutes, and begins to write the file if it is stale.
func (c *Channel) storeSenders(now moldcast.Instant) {
	f := &c.senders
	f.due = now.Add(sendersEvery)
	if c.receiver.Arbiter.UnusedResent > 0 {
		f.resentWarning.Do(func() {
			c.log.Warn("a line looks like a retransmission group, and some of its messages fit no recording, so they are not stored",
				"help", "name such a group in answers= of --rerequest; another feed needs its own channel")
		})
	}
	if len(f.result) > 0 {
		c.finishSenderWrite()
		return
	}
	f.current = c.receiver.Gate.AppendSenders(f.current[:0])
	if !slices.Equal(f.current, f.seen) {
		c.noteSenders(slices.Clone(f.current))
	}
	if !f.stale || f.result != nil {
		return
	}
	list := f.seen
	takeovers := f.unaudited
	result := make(chan error, 1)
	f.unaudited = nil
	f.stale = false
	f.result = result
	go func() {
		err := store.WriteSenders(c.sink.archive, c.Name(), list)
		for _, s := range takeovers {
			if err := store.AuditTakeover(c.sink.archive, c.Name(), s); err != nil {
				c.log.Error("the audit log cannot be written", "err", err)
			}
		}
		result <- err
	}()
}

func (c *Channel) noteSenders(list []moldcast.LineSender) {
	f := &c.senders
	for _, s := range list {
		isSame := func(o moldcast.LineSender) bool { return o.Addr == s.Addr && o.Line == s.Line && o.Since == s.Since }
		if !s.IsSubstitute() || slices.ContainsFunc(f.seen, isSame) {
			continue
		}
		f.unaudited = append(f.unaudited, s)
		f.takeoverWarning.Do(func() {
			c.log.Warn("NEW SENDER: no known sender is alive on the line, so another address counts as the venue",
				"sender", s.Addr, "line", moldcast.LineName(s.Line), "do", "check that address, and name the venue with source=ADDR in each line")
		})
	}
	f.seen = list
	f.stale = true
}

// finishSenderWrite waits for the write in progress, if there is one.
func (c *Channel) finishSenderWrite() {
	f := &c.senders
	if f.result == nil {
		return
	}
	err := <-f.result
	f.result = nil
	if err != nil {
		f.stale = true
		f.due = c.clock.Now().Add(warnEvery)
		f.writeWarning.Do(func() { c.log.Warn("the known senders cannot be stored; it is tried again", "err", err) })
	}
}

// watchStrangers keeps the channel degraded for a while after each packet of a stranger.
func (c *Channel) watchStrangers(now moldcast.Instant) {
	h := &c.health
	if c.receiver.Gate == nil {
		return
	}
	last := c.receiver.Gate.LastStranger()
	if last != h.lastStranger {
		h.lastStranger = last
		h.strangerAt = now
	}
	if last.At == 0 { // It has taken over, so the next one is news.
		h.stranger.quietUntil = 0
	}
	isPresent := last.At != 0 && now.Sub(h.strangerAt) < warnEvery
	h.stranger.set(now, isPresent, now)
	if isPresent && now >= h.stranger.quietUntil {
		h.stranger.quietUntil = now.Add(strangerWarnEvery)
		c.log.Warn("degraded: "+c.describeStranger(), "reason", ReasonStranger)
	}
}

func (c *Channel) describeStranger() string {
	s := c.health.lastStranger
	return fmt.Sprintf("%v sends on line %s and is no known sender; name the venue with source=ADDR in each line", s.Addr, moldcast.LineName(s.Line))
}
