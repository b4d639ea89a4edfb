package replay

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file helps the receivers of a replay to recover the very last packets.
//
// A receiver notices a loss when a higher sequence number arrives. With MoldUDP64, End of Session follows the last packet
// and is repeated for Config.Linger. A native stream, which is sent in the packets of another venue, may have no such
// packet. If the replay has a request server (Config.Answers), it therefore keeps running (lingers) all the same, and sends
// something that reveals the loss.
//
// The conductor is the main loop of the replay, and an outlet is its state of one stream.
// o.window shows the request servers what the stream has published, and which of its messages were dropped. o.venue is the
// encoder of a native stream, and else nil. Impaired lines lose packets on purpose, to test a receiver.

// answersAsVenue reports whether a stream is native, and the replay has a server for its requests.
func (c *conductor) answersAsVenue(o *outlet) bool { return c.cfg.Answers && o.venue != nil }

// noteSending shows the request servers where each stream stands after a batch. That must precede the batch, because a
// request can arrive before Send has returned; see RetransmitWindow.Await. If the lines may lose packets, it also keeps the last
// numbered one for revealLostTail.
func (c *conductor) noteSending(items []item) {
	for i := range items {
		it := &items[i]
		o := c.outlets[it.stream]
		if o.lines != nil && c.cfg.Answers && !it.Empty() {
			o.lastPacket = append(o.lastPacket[:0], it.data...)
			o.lastRange = it.Range
		}
		if endsRun := i+1 == len(items) || items[i+1].stream != it.stream; endsRun {
			o.window.sending.Store(uint64(it.Next))
			c.player.makeCurrent(o.window, it.Next) // From now on, this stream answers for its channel.
		}
	}
}

// lingerForRequests is called when all streams have ended. It keeps native streams alive for Config.Linger, even if their
// feed has no End of Session. Of the streams of one channel, only the one that now answers the requests lingers.
func (c *conductor) lingerForRequests(now moldcast.Instant) {
	for i, o := range c.outlets {
		isNative := o.venue != nil
		if c.streams[i].numbering.continues && !c.status.Over() {
			continue // The next loop reveals a lost end, and its requests are still answered then.
		}
		// Current returns one window for each channel: the one from which the servers of this stream now answer.
		if isNative && slices.Contains(c.player.Served(o.window.servers).Current(), o.window) {
			c.lingerUntil(o, now.Add(c.cfg.Linger))
			c.revealLostTail(o, c.streams[i].Cuts)
		}
	}
}

// beatAfterLast returns the heartbeat that would follow the last packet, or nil. CME has no such heartbeat, because each of
// its heartbeats uses up a sequence number.
func (o *outlet) beatAfterLast() []byte {
	var p feed.Packet
	framing, _ := feed.Of(o.window.view.Feed()) // New has checked the feed.
	if framing.Parse(o.lastPacket, &p) != nil {
		return nil
	}
	return o.venue.AppendHeartbeat(nil, o.lastRange.Next, p.Header.After(len(p.Msgs.Framed())))
}

// beatTail sends the heartbeat that revealLostTail has prepared, and reports whether there is one.
func (c *conductor) beatTail(o *outlet) bool {
	if len(o.tailBeat) > 0 && c.sendControl(o, o.tailBeat) != nil {
		c.counts.SendErrors++
	}
	return len(o.tailBeat) > 0
}

// revealLostTail makes sure that the receivers of impaired lines do not miss the last packets without noticing. Usually it
// sends the last packet again, unimpaired. If the user has dropped those messages by number, they must stay lost, so it
// sends a heartbeat with the following number instead.
func (c *conductor) revealLostTail(o *outlet, drops impair.Script) {
	o.tailBeat = nil
	mayBeLost := len(o.lastPacket) > 0 && o.lines.hasLost()
	if !mayBeLost || c.cfg.Linger == 0 {
		return
	}
	dropsLast := func(f impair.Fault) bool { return f.Messages.Contains(o.lastRange.First) }
	if slices.ContainsFunc(drops, dropsLast) {
		o.tailBeat = o.beatAfterLast()
		if c.beatTail(o) {
			return
		}
		c.cfg.Log.Warn("the last packet is sent in spite of drop=, because no heartbeat of this feed could show its loss",
			"session", o.window.session.String(), "messages", o.lastRange.String())
	}
	if c.sendControl(o, o.lastPacket) != nil {
		c.counts.SendErrors++
		return
	}
	const passed = true
	o.window.offered(o.lastRange, passed) // The receivers no longer need to request these messages.
}
