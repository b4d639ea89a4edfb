package replay

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file has what the servers of a replay need from the player.

// Session returns the name under which the messages are published.
func (s *RetransmitWindow) Session() moldcast.Session { return s.session }

// View returns the recording.
func (s *RetransmitWindow) View() *store.View { return s.view }

// makeCurrent sets the position of a stream, and makes it the one that the servers of its channel serve.
func (p *Player) makeCurrent(s *RetransmitWindow, position moldcast.Seq) {
	s.at.Store(uint64(position))
	s.turn.Store(p.turns.Add(1))
}

func (c *conductor) answersAsVenue(o *outlet) bool { return c.cfg.Answers && o.venue != nil }

// announce tells the server of a batch before receivers can see it. It keeps the last
// numbered packet if the lines may lose it.
func (c *conductor) announce(o *outlet, items []item) {
	o.window.sending.Store(uint64(items[len(items)-1].Next))
	if o.lines == nil {
		return
	}
	for _, it := range slices.Backward(items) {
		if !it.Empty() {
			o.lastPacket = append(o.lastPacket[:0], it.data...)
			o.lastRange = it.Range
			return
		}
	}
}

// lingerForRequests keeps an ended replay running, although a feed has no End of Session.
func (c *conductor) lingerForRequests(now moldcast.Instant) {
	for i, o := range c.outlets {
		if o.venue != nil && slices.Contains(c.player.Served(o.window.servers).Current(), o.window) {
			c.lingerUntil(o, now.Add(c.cfg.Linger))
			c.revealLostTail(o, c.cfg.Streams[i].Cuts)
		}
	}
}

// beatAfterLast returns the heartbeat that would follow the last packet. CME has none,
// because its heartbeat uses a number.
func (o *outlet) beatAfterLast() []byte {
	var p feed.Packet
	framing, _ := feed.Of(o.window.view.Feed()) // New has checked the feed.
	if framing.Parse(o.lastPacket, &p) != nil {
		return nil
	}
	return o.venue.AppendHeartbeat(nil, o.lastRange.Next, p.Header.After(len(p.Msgs.Framed())))
}

// beatTail sends the heartbeat of revealLostTail, and reports whether there is one.
func (c *conductor) beatTail(o *outlet) bool {
	if len(o.tailBeat) > 0 && c.sendControl(o, o.tailBeat) != nil {
		c.rep.SendErrors++
	}
	return len(o.tailBeat) > 0
}

// revealLostTail shows the receivers of impaired lines that they have lost the last packets.
// It repeats the last one, or sends heartbeats if the user has dropped its messages by number.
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
		c.rep.SendErrors++
		return
	}
	o.window.offered(o.lastRange, true)
}
