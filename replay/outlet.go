package replay

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file is the sending half of the conductor, the main loop of a replay. For each stream it sends batches of packets,
// retries after errors, fills silence with heartbeats, and ends the session. A stream goes through these states:
//
//	playing     packets are sent, and a heartbeat after each Config.Heartbeat of silence
//	ending      the range is played, but an impaired line still holds delayed packets
//	lingering   End of Session is repeated for Config.Linger, so that receivers can request what they have lost
//
// A native stream is sent in the packets of a venue that does not use MoldUDP64. It sends the recorded heartbeats instead
// of generated ones, and an end only where one was recorded.
//
// An impaired line loses, delays or reorders packets on purpose. The conductor has an outlet for each stream, and two
// deadlines: c.beats says when the stream may need a heartbeat, and c.delays when a delayed packet is due. c.items are the
// recorded packets that come next, and c.schedule says when they are due. c.player is shared with other goroutines, which send
// commands and read the status through it.

const (
	batchSize = 64 // most datagrams of one Send

	// The pause after a failed Send doubles from firstRetry to lastRetry.
	firstRetry = moldcast.Instant(100 * time.Microsecond)
	lastRetry  = moldcast.Instant(100 * time.Millisecond)
)

// An outlet is the conductor's state of one stream.
type outlet struct {
	stream    int // the index in Config.Streams
	sender    Sender
	lines     *Impaired         // the same as sender if the stream has several lines or an impaired one; else nil
	socket    *mcast.InOrder    // the same as sender if that is one plain socket; such streams share their batches
	venue     *feed.Encoder     // nil unless the stream is native
	window    *RetransmitWindow // what the stream has published, for the request servers
	next      moldcast.Seq      // the number on the wire; unlike window.Published, it follows a seek backwards
	lastSent  moldcast.Instant
	afterSeek bool // no packet was sent since a seek

	ending      bool // End of Session waits for delayed packets
	lingerEnd   moldcast.Instant
	endSeq      moldcast.Seq // the sequence number that End of Session carries
	recordedEnd moldcast.Seq // where the venue has ended the session; a native stream sends no other end

	// After a restart of the recorded sender, several streams (takes) follow each other under one session name.
	earlier     []*RetransmitWindow // of the takes that must end before this stream sends heartbeats
	isContinued bool                // a later take follows, so this stream sends no End of Session

	// revealLostTail uses these to show receivers that they have lost the last packets.
	lastPacket []byte         // the last numbered packet
	lastRange  moldcast.Range // of lastPacket
	tailBeat   []byte         // the heartbeat that follows lastPacket, or nil
}

// send sends all of c.batch, which holds the datagrams of items. The first of them is of the stream o.
func (c *conductor) send(o *outlet, items []item) error {
	if o.lines != nil {
		o.lines.window = o.window
		o.lines.items = items
		o.lines.now = c.now
		defer c.scheduleLines(o)
	}
	c.noteSending(items)
	sent := 0
	return c.retry(o, func() error {
		began := c.clock.Now()
		n, err := c.sendFrom(o, sent)
		if n > 0 {
			c.account(items[sent:sent+n], c.dues[sent:], began) // It updates the report and the windows.
			sent += n
		}
		return err
	})
}

// sendFrom tries once to send the datagrams of c.batch from the i-th on.
func (c *conductor) sendFrom(o *outlet, i int) (int, error) {
	if o.socket != nil {
		return c.sockets[i:].Send(c.batch[i:])
	}
	return o.sender.Send(c.batch[i:])
}

// retry repeats try until it succeeds, or has sent no packet for Config.SendRetry.
func (c *conductor) retry(o *outlet, try func() error) error {
	var since, pause moldcast.Instant
	var packets uint64
	for err := try(); err != nil; err = try() {
		c.counts.SendErrors++
		now := c.clock.Now()
		isFirstFailure := pause == 0
		hasProgressed := c.counts.Packets > packets
		if isFirstFailure || hasProgressed {
			since = now
			pause = firstRetry
			packets = c.counts.Packets
			c.cfg.Log.Debug("sending failed, trying again", "session", o.window.session.String(), "err", err)
		}
		permanent := errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.EMSGSIZE)
		if permanent || now-since >= moldcast.Instant(c.cfg.SendRetry) {
			return fmt.Errorf("%w: session %s at %d: %w", ErrSend, o.window.session, o.window.Published(), err)
		}
		for c.clock.Now() < now+pause {
			if c.player.quit.Load() {
				return ErrInterrupted
			}
			c.clock.Until(now+pause, c.player.wake)
		}
		c.player.wakeUp() // The wait may have consumed the signal of a command.
		pause = min(2*pause, lastRetry)
	}
	return nil
}

// sendDelayed sends the packets that impaired lines have held back and that are now due. It also ends a stream that was
// waiting for them.
func (c *conductor) sendDelayed(now moldcast.Instant) error {
	// c.delays has a deadline for each stream. Time is the earliest of them, and Source its stream.
	for c.delays.Time() <= now {
		o := c.outlets[c.delays.Source()]
		if err := c.retry(o, func() error { return o.lines.advance(now) }); err != nil {
			return err
		}
		if o.ending {
			if err := c.end(o, o.endSeq); err != nil {
				return err
			}
		}
		c.scheduleLines(o)
	}
	return nil
}

// scheduleLines is called after impaired lines have sent. It notes when they must send next, and copies their counters for
// the status.
func (c *conductor) scheduleLines(o *outlet) {
	c.delays.Set(o.stream, o.lines.deadline())
	c.player.mu.Lock()
	o.lines.copyCounters()
	c.player.mu.Unlock()
}

// settleLines releases the packets that wait for reordering. The next sendDelayed continues with them.
func (c *conductor) settleLines(o *outlet) {
	o.lines.now = c.now
	o.lines.settle()
	c.delays.Set(o.stream, c.now)
}

// end sends the first End of Session of a stream, unless packets are still delayed.
func (c *conductor) end(o *outlet, seq moldcast.Seq) error {
	o.endSeq = seq
	if o.lines != nil {
		c.settleLines(o)
		o.ending = o.lines.deadline() != moldcast.Never
		if o.ending {
			return nil
		}
	}
	var linger time.Duration
	isLastMoldTake := o.venue == nil && !o.isContinued
	sendsEnd := isLastMoldTake || seq == o.recordedEnd
	if control := c.makeControl(o, seq, moldcast.EndCount); len(control) > 0 && sendsEnd {
		if err := c.retry(o, func() error { return c.sendControl(o, control) }); err != nil {
			return err
		}
		linger = c.cfg.Linger
	}
	now := c.clock.Now()
	o.lastSent = now
	c.lingerUntil(o, now.Add(linger))
	o.window.ended.Store(true)
	c.ended++
	c.status.Ended = c.ended == len(c.outlets)
	if c.status.Ended && c.cfg.Answers {
		c.lingerForRequests(now)
	}
	return nil
}

// lingerUntil makes a stream repeat its end, and keeps the replay running.
func (c *conductor) lingerUntil(o *outlet, end moldcast.Instant) {
	o.lingerEnd = end
	c.beats.Set(o.stream, c.now)
}

// lingered reports whether every stream has ended at least Config.Linger ago.
func (c *conductor) lingered() bool {
	return c.status.Ended && c.beats.Time() == moldcast.Never
}

// makeControl returns a MoldUDP64 heartbeat if count is 0, or End of Session. For a native stream it always returns the
// venue's end, which is empty if the feed has none.
func (c *conductor) makeControl(o *outlet, seq moldcast.Seq, count uint16) []byte {
	if o.venue != nil {
		c.controlPacket = o.venue.AppendControl(c.controlPacket[:0], moldcast.ControlPacket{Kind: moldcast.End, Next: seq})
	} else {
		c.controlPacket = moldcast.AppendHeader(c.controlPacket[:0], o.window.session, seq, count)
	}
	return c.controlPacket
}

// sendRecorded sends a venue's heartbeat. If Pace.MaxIdle shortens long pauses, a heartbeat must not count as the end of a
// pause. So it then does not move the schedule, and the heartbeats of a shortened pause are sent at its end.
func (c *conductor) sendRecorded(o *outlet, it *item) error {
	if err := c.retry(o, func() error { return c.sendControl(o, it.data) }); err != nil {
		return err
	}
	if c.cfg.Pace.MaxIdle == 0 {
		c.schedule.Sent(it.time, 0)
	}
	if c.firstTime == 0 {
		c.firstTime = it.time
	}
	c.status.SentHeartbeat = true
	c.counts.Heartbeats++
	return nil
}

// sendControl sends a packet without messages.
func (c *conductor) sendControl(o *outlet, control []byte) error {
	c.batch = append(c.batch[:0], control)
	if o.lines != nil {
		c.settleLines(o)
		return o.lines.emitControl(c.batch)
	}
	_, err := o.sender.Send(c.batch)
	return err
}

// heartbeat sends a heartbeat, or repeats End of Session. It does not retry,
// because another one follows.
func (c *conductor) heartbeat(o *outlet, seq moldcast.Seq, now moldcast.Instant) {
	var count uint16 // In a MoldUDP64 header, the message count 0 means a heartbeat.
	if o.window.Ended() {
		seq, count = o.endSeq, moldcast.EndCount
	}
	o.lastSent = now
	if slices.ContainsFunc(o.earlier, func(w *RetransmitWindow) bool { return !w.Ended() }) {
		return // An earlier take still sends under the same session name.
	}
	if c.answersAsVenue(o) { // A native stream lingers for its request server.
		c.beatTail(o) // The feed has no End of Session to repeat.
		return
	}
	if c.sendControl(o, c.makeControl(o, seq, count)) != nil {
		c.counts.SendErrors++
	} else if count == 0 {
		c.counts.Heartbeats++
	}
}

// beat sends the heartbeats that are due on silent streams. busy is the index of a stream that is about to send a packet
// and so needs none, or -1.
//
// Sending a packet does not update c.beats. Instead, each stream is visited about once in a heartbeat interval, and
// beatStream then checks when it last sent.
func (c *conductor) beat(now moldcast.Instant, busy int) {
	for c.beats.Time() <= now {
		stream := c.beats.Source()
		c.beats.Set(stream, c.beatStream(c.outlets[stream], now, stream == busy))
	}
}

// beatStream sends a heartbeat if one is due, and returns when the stream must be visited again, which is after now. A
// stream that has ended is visited until its linger is over. After that, the result is Never.
func (c *conductor) beatStream(o *outlet, now moldcast.Instant, isBusy bool) moldcast.Instant {
	interval := moldcast.Instant(c.cfg.Heartbeat)
	due, lastVisit := o.lastSent+interval, moldcast.Never
	if o.window.Ended() {
		lastVisit = o.lingerEnd
	} else if o.venue != nil {
		return moldcast.Never // A native stream sends the recorded heartbeats only.
	}
	switch recorded := c.recordedBeat(o.stream); {
	case due > min(now, lastVisit): // It has sent recently, or the linger ends first.
	case isBusy:
		due = now + interval
	case recorded <= now+interval/2:
		due = max(recorded, now) + interval/4 // A recorded heartbeat is due soon, and replaces the generated one.
	default:
		c.heartbeat(o, min(o.window.Published(), o.window.Position()), now) // After a seek backwards, a new receiver must see no gap.
		due = now + interval
	}
	if now >= lastVisit {
		return moldcast.Never
	}
	return min(max(due, now+1), lastVisit)
}

// recordedBeat returns the due time of a stream's next item if that is a recorded
// heartbeat near the front of the queue. Otherwise it returns Never.
func (c *conductor) recordedBeat(stream int) moldcast.Instant {
	near := c.items[:min(len(c.items), batchSize)]
	if i := slices.IndexFunc(near, func(it item) bool { return int(it.stream) == stream }); i >= 0 && near[i].kind == heartbeat {
		return c.schedule.Due(near[i].time)
	}
	return moldcast.Never
}
