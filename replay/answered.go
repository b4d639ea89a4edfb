package replay

import (
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/impair"
	"github.com/moldtape/moldtape/store"
)

// This file has what a replay needs whose requests are answered in a venue's protocol.

// RequestFeed returns the feed in whose protocol one server can answer for the streams.
// Raw streams, such as a snapshot feed, may accompany the others and get no answers.
func RequestFeed(streams []Stream) (string, error) {
	name := feed.Raw{}.Properties().Name
	numbered := slices.DeleteFunc(slices.Clone(streams), func(s Stream) bool { return s.sentFeed() == name })
	for i, a := range numbered {
		name = a.sentFeed()
		for _, b := range numbered[i+1:] {
			sameNumbers := a.Native() && a.View.Feed() == b.View.Feed() && (feed.IsDated(a.View.Feed()) || a.Session == b.Session)
			if b.sentFeed() != name || sameNumbers && a.View.Ref().Channel != b.View.Ref().Channel {
				return "", fmt.Errorf("one server cannot answer for both %v and %v; run a replay for each", a.View.Ref(), b.View.Ref())
			}
		}
	}
	return name, nil
}

func (s *Stream) sentFeed() string {
	if s.Native() {
		return s.View.Feed().Name
	}
	return moldcast.DefaultFeed
}

// Current returns for each channel the Space that has sent last, or else its first one.
// The takes of a channel use the same numbers, and a venue's request names no take.
// Raw streams are omitted.
func (p *Player) Current() (current []*Space) {
	for _, s := range *p.spaces.Load() {
		i := slices.IndexFunc(current, func(o *Space) bool { return o.view.Ref().Channel == s.view.Ref().Channel })
		switch {
		case isRaw(s.view):
		case i < 0:
			current = append(current, s)
		case s.turn.Load() > current[i].turn.Load():
			current[i] = s
		}
	}
	return current
}

// View returns the recording.
func (s *Space) View() *store.View { return s.view }

func (c *conductor) answersAsVenue(o *outlet) bool { return c.cfg.Answers && o.venue != nil }

// announce tells the server of a batch before receivers can see it. It keeps the last
// numbered packet if the lines may lose it.
func (c *conductor) announce(o *outlet, items []item) {
	o.space.turn.Store(c.rep.Packets + 1)
	o.space.sending.Store(uint64(items[len(items)-1].Next))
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

// lingerForRequests keeps an ended replay running, although its feed has no End of Session.
func (c *conductor) lingerForRequests(now moldcast.Instant) {
	current := c.player.Current()
	for i, o := range c.outlets {
		if slices.Contains(current, o.space) {
			o.lingerEnd = now.Add(c.cfg.Linger)
			c.revealLostTail(o, c.cfg.Streams[i].Cuts)
		}
	}
}

// beatAfterLast returns the heartbeat that would follow the last packet. CME has none,
// because its heartbeat uses a number.
func (o *outlet) beatAfterLast() []byte {
	var p feed.Packet
	framing, _ := feed.Of(o.space.view.Feed()) // New has checked the feed.
	if framing.Parse(o.lastPacket, &p) != nil {
		return nil
	}
	return o.venue.AppendHeartbeat(nil, o.lastRange.Next, p.Header.After(len(p.Msgs.Framed())))
}

// beatTail sends the heartbeat of revealLostTail, and reports whether there is one.
func (c *conductor) beatTail(o *outlet) bool {
	if len(o.tailBeat) > 0 && c.sendMark(o, o.tailBeat) != nil {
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
			"session", o.space.session.String(), "messages", o.lastRange.String())
	}
	if c.sendMark(o, o.lastPacket) != nil {
		c.rep.SendErrors++
		return
	}
	o.space.offered(o.lastRange, true)
}
