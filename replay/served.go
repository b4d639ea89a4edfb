package replay

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/late"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file connects the requests of receivers with the streams of a replay.
//
// A replay may have one set of request servers that all channels share, and further sets for single channels. Before the
// start, AssignServers gives each stream its set, and checks that no request can be ambiguous. During the replay, Served
// finds the RetransmitWindow that answers a request. That window is the part of one stream that receivers may request.
//
// Several streams may have the same channel and session name, because a restart of the recorded sender begins a new take.
// Then the one that has sent last answers.

// AssignServers sets Stream.Servers for each stream whose channel is among channels, which are those with servers of their
// own. The empty name stands for the shared servers. It fails if a request would not show which stream it means.
func AssignServers(streams []Stream, channels []string) error {
	for i := range streams {
		if place := streams[i].placeIn(channels); place >= 0 {
			streams[i].Servers = channels[place]
		}
	}
	for _, servers := range channels {
		if err := checkServers(streams, servers); err != nil {
			return err
		}
	}
	return nil
}

// placeIn returns the index of the stream's channel in channels, or -1. The recording of one unit or line, such as pitch.2,
// has the index of its base channel, pitch, unless it is listed itself.
func (s *Stream) placeIn(channels []string) int {
	if i := slices.Index(channels, s.View.Ref().Channel); i >= 0 {
		return i
	}
	return slices.Index(channels, s.View.Info().BaseChannel())
}

// Served is the part of a replay for which one set of servers answers. It is safe for concurrent use.
type Served struct {
	player  *Player
	servers string
}

// Served returns the streams that have this value in Stream.Servers.
func (p *Player) Served(servers string) Served { return Served{p, servers} }

// Streams returns the streams of s.
func (s Served) Streams() []Stream {
	return slices.DeleteFunc(slices.Clone(s.player.cfg.Streams), func(o Stream) bool { return o.Servers != s.servers })
}

// A windowIndex finds the windows for a request. It is not changed after indexWindows.
type windowIndex struct {
	bySession map[servedSession][]*RetransmitWindow
	byChannel map[servedChannel][]*RetransmitWindow
	channels  map[string][]servedChannel // by Stream.Servers, in the order of the streams
}

type servedSession struct {
	servers string
	session moldcast.Session
}

type servedChannel struct{ servers, channel string }

// indexWindows leaves out raw streams, such as a snapshot feed. They have no sequence numbers that could be requested.
func indexWindows(windows []*RetransmitWindow) *windowIndex {
	x := &windowIndex{
		bySession: map[servedSession][]*RetransmitWindow{},
		byChannel: map[servedChannel][]*RetransmitWindow{},
		channels:  map[string][]servedChannel{},
	}
	for _, w := range windows {
		if w.raw {
			continue
		}
		session := servedSession{w.servers, w.session}
		x.bySession[session] = append(x.bySession[session], w)
		channel := servedChannel{w.servers, w.channel}
		if x.byChannel[channel] == nil {
			x.channels[w.servers] = append(x.channels[w.servers], channel)
		}
		x.byChannel[channel] = append(x.byChannel[channel], w)
	}
	return x
}

// latestOf returns the window whose stream has sent last, or sends next after a seek. takes must not be empty.
func latestOf(takes []*RetransmitWindow) *RetransmitWindow {
	return slices.MaxFunc(takes, func(a, b *RetransmitWindow) int { return cmp.Compare(a.recency.Load(), b.recency.Load()) })
}

// Feed returns the feed in whose protocols the servers answer. It fails if moldtape has no such
// servers. The streams must have passed AssignServers.
func (s Served) Feed() (string, error) {
	numbered := slices.DeleteFunc(s.Streams(), Stream.isUnnumbered)
	if len(numbered) == 0 {
		return "", errors.New("a server has no numbered recording to answer for; remove it, or add --as moldudp64 for a raw feed")
	}
	first := numbered[0] // AssignServers has checked that all are sent in the same feed.
	name := first.sentFeed()
	if _, hasServer := recovery.Published(name); first.Native() && !hasServer {
		return "", fmt.Errorf("%v is of the feed %s, whose requests moldtape cannot answer; add --as moldudp64", first.View.Ref(), name)
	}
	return name, nil
}

// checkServers returns an error unless one set of servers can answer for all of its streams.
func checkServers(streams []Stream, servers string) error {
	served := slices.DeleteFunc(slices.Clone(streams), func(s Stream) bool { return s.Servers != servers || s.isUnnumbered() })
	for i, a := range served {
		for _, b := range served[i+1:] {
			if err := checkShared(a, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkShared returns an error unless one server can answer for two streams.
func checkShared(a, b Stream) error {
	sameName := a.Session == b.Session
	// A dated feed has no session names in its packets; moldtape names its sessions by their dates. So different names do
	// not tell its requests apart. A native stream is one that is sent in the packets of its own feed, not in MoldUDP64.
	sameNumbers := a.View.Feed() == b.View.Feed() && (sameName || feed.IsDated(a.View.Feed()))
	looksAlike := a.Native() && sameNumbers && a.View.Ref().Channel != b.View.Ref().Channel
	switch {
	case a.sentFeed() != b.sentFeed() || looksAlike:
		return fmt.Errorf("one server cannot answer for both %v and %v; give each channel its own in the file of --config", a.View.Ref(), b.View.Ref())
	case sameName && !a.Native() && !a.takesTurnsWith(&b): // Takes may share a name, because they are sent in turn.
		return fmt.Errorf("%v and %v would both be session %s at the request server; give each its own name with --as-session, or its own server with --config",
			a.View.Ref(), b.View.Ref(), a.Session)
	}
	return nil
}

// isUnnumbered reports whether s is sent in raw datagrams, which nobody can request.
func (s Stream) isUnnumbered() bool { return s.Native() && isRaw(s.View) }

// sentFeed returns the name of the feed in whose packets s is sent.
func (s *Stream) sentFeed() string {
	if s.Native() {
		return s.View.Feed().Name
	}
	return moldcast.DefaultFeed
}

// Current returns for each channel the RetransmitWindow that has sent last, or that sends next after a seek.
// The takes of a channel use the same numbers, and a venue's request names no take.
func (s Served) Current() (current []*RetransmitWindow) {
	index := s.player.index.Load()
	for _, channel := range index.channels[s.servers] {
		current = append(current, latestOf(index.byChannel[channel]))
	}
	return current
}

// RetransmitWindow finds the stream that answers under a session name, in this or the previous loop of the
// replay.
func (s Served) RetransmitWindow(session moldcast.Session) (latest *RetransmitWindow, found bool) {
	takes := s.player.index.Load().bySession[servedSession{s.servers, session}] // Several takes may share the name.
	if len(takes) == 0 {
		return nil, false
	}
	return latestOf(takes), true
}

// Requested is RetransmitWindow.Requested for the stream that answers under a session name.
func (s Served) Requested(session moldcast.Session, wanted, answered moldcast.Range) {
	if window, found := s.RetransmitWindow(session); found {
		window.Requested(wanted, answered)
	}
}

// LateHelp names the settings that prevent requests from coming too late.
const LateHelp = "raise the key request_window, or replay more slowly with --speed or --rate"

// CheckLate counts and logs an admitted request if its first message has left Config.RequestWindow.
func (s Served) CheckLate(client netip.Addr, session moldcast.Session, wanted, answered moldcast.Range) {
	if window, found := s.RetransmitWindow(session); found {
		s.player.late.Check(late.Request{Client: client, Session: session, Wanted: wanted, Answered: answered, Expired: window.expired()})
	}
}

// TooLate returns the number of requests that CheckLate has counted.
func (p *Player) TooLate() uint64 { return p.late.Total() }
