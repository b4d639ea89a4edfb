package capture

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/bits"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

const (
	// The pause between two rounds doubles from firstRoundPause to longestRoundPause.
	firstRoundPause   = 3 * time.Second
	longestRoundPause = 30 * time.Second

	longestSkip = 4 // the most rounds from one attempt of a failing task to the next

	healTimeout = 3 * time.Second // A source that is silent for so long has failed.
	healWorkers = 4               // channels that are healed at the same time

	// A recording without a packet for so long may have stopped. That is three heartbeat intervals of CME.
	stoppedAfter = 90 * time.Second

	oneDay       = moldcast.Stamp(24 * time.Hour)
	longestReach = 7 * oneDay // how far back the lists of the peers and the searches reach
)

// A healer repairs the archive of a running node from its peers (other moldtape nodes) and request servers. The receiver
// requests only the gaps of the sessions that it receives now. The healer fetches the rest, such as a session that began and
// ended while this host was down.
//
// A search is costly, and on most days it finds nothing. So the healer works in rounds. Each round gets one brief list from
// each peer, and describes in a string what it and this node lack (stateOf). Only if that string has changed, or the last search has
// failed, does a repair.Sync search for the difference:
//
//	round    1        2       3                      4       5
//	state    A        A       B (a new hole)         B       B
//	search   works    -       fails                  works   -
type healer struct {
	archive *store.Archive
	dial    remote.Dialer
	by      string // the user, for the audit log

	query listing.Query // for the lists of the peers, in the latest round
	tasks map[*Channel][]*healTask
	peers map[string]*peerList // by their addresses and logins
}

// A healTask uses one source for one channel.
type healTask struct {
	addr   string
	source receiver.Config // names only this peer or request server
	peer   *peerList       // stays empty for a request server, which gives no list

	// synced is the time before which the peer has nothing new: the beginning of the last search that has
	// succeeded, or the end of an older recording that has changed since then. It is 0 after a start.
	synced moldcast.Stamp
	known  map[store.Ref]string // stateOfOne for each recording of the peer, in the last round

	feed repair.FeedCheck // remembers whether the peer records the same feed under the name of our channel

	state         string // the last result of stateOf
	pendingRounds uint   // the rounds since the state has changed; 0 once a search has succeeded
}

// A peerList is the latest brief list of a peer, for all its channels.
type peerList struct {
	site       repair.Site // the client for the peer
	recordings []*listing.Recording
	rejections uint  // rounds since it has first rejected the request for a list
	fault      error // of the last request
	failures   int   // requests in a row with a fault
}

// A sourceFault is a problem that the healer has with a peer or a request server.
// The channel keeps it, so that it outlasts the healer.
type sourceFault struct {
	kind health.Kind
	addr string
}

// setFault stores the text of a fault for the rules of the channel. It ends the fault if err is nil.
func (c *Channel) setFault(f sourceFault, err error) {
	if err == nil {
		c.health.sources.Delete(f)
	} else {
		c.health.sources.Store(f, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}

func (c *Channel) faultOf(f sourceFault) string {
	value, _ := c.health.sources.Load(f)
	text, _ := value.(string)
	return text
}

// isDue reports whether something that keeps failing is tried after so many rounds: 0, 1, 2, 4, 8, 12 and so on.
// So the pause doubles after each failure, up to longestSkip.
func isDue(rounds uint) bool { return bits.OnesCount(rounds) <= 1 || rounds%longestSkip == 0 }

// Heal fetches the difference from the peers and the MoldUDP64 servers, until ctx is done. Its first search covers
// a week, and each later one reaches a day before the last success or change. So it also covers an outage, a new disk,
// a peer that was unreachable for days, or one that has repaired an older day. It does not use the request servers of other
// protocols, because they allow only one login, which the receiver has.
func (cs Channels) Heal(ctx context.Context, archive *store.Archive, dial remote.Dialer, by string) {
	h := &healer{archive: archive, dial: dial, by: by, tasks: map[*Channel][]*healTask{}, peers: map[string]*peerList{}}
	for _, c := range cs {
		h.addTasks(c)
	}
	for rounds := 0; len(h.tasks) > 0; rounds++ {
		if h.pause(ctx, gap.Backoff(firstRoundPause, longestRoundPause, rounds-1)) != nil {
			return
		}
		h.round(ctx, cs[0].clock.Wall())
	}
}

// pause waits for the next round. Meanwhile it retries the peers that have a fault, so that a problem ends soon after its
// cause.
func (h *healer) pause(ctx context.Context, d time.Duration) error {
	end := time.Now().Add(d)
	for time.Until(end) > retryEvery && mcast.Sleep(ctx, retryEvery) == nil {
		h.updatePeers(ctx, func(p *peerList) bool { return p.fault != nil })
	}
	return mcast.Sleep(ctx, time.Until(end))
}

func (h *healer) addTasks(c *Channel) {
	var groups []string
	for _, line := range c.cfg.Lines {
		groups = append(groups, line.Addr.String())
	}
	all := c.cfg.Receiver
	for _, addr := range all.Peers.Addrs {
		source := receiver.Config{Peers: all.Peers, Host: all.Host}
		source.Peers.Addrs = []string{addr}
		key := fmt.Sprintln(addr, all.Peers.User, all.Peers.Password)
		if h.peers[key] == nil {
			h.peers[key] = &peerList{site: repair.PeerSite(source, healTimeout)}
		}
		h.tasks[c] = append(h.tasks[c], &healTask{addr: addr, source: source, peer: h.peers[key], feed: repair.FeedCheck{Groups: slices.Clone(groups)}})
	}
	for _, server := range all.Servers {
		if !server.IsAtSender() { // A server at the sender is left out, because only a live packet shows its address.
			source := receiver.Config{Servers: []receiver.Server{server}, Host: all.Host, Clock: all.Clock}
			source.Arbiter.Gap.Pace = all.Arbiter.Gap.Pace.Share()
			h.tasks[c] = append(h.tasks[c], &healTask{addr: server.String(), source: source, peer: new(peerList)})
		}
	}
}

// round runs the tasks that are due. If nothing has changed, it costs only one request to each peer.
func (h *healer) round(ctx context.Context, now moldcast.Stamp) {
	h.query = listing.Query{From: now - longestReach, To: now + oneDay, IsBrief: true}
	h.updatePeers(ctx, func(*peerList) bool { return true })
	recent := h.query
	recent.From = now - oneDay
	ours, _ := listing.Offered(ctx, h.archive, recent) // A task reports the error.
	var workers errgroup.Group
	workers.SetLimit(healWorkers)
	for c, tasks := range h.tasks {
		workers.Go(func() error {
			for _, t := range tasks {
				h.runIfDue(ctx, c, t, ofChannel(ours, c))
			}
			return nil
		})
	}
	_ = workers.Wait()
}

// updatePeers requests the lists of some peers, and reports their faults.
func (h *healer) updatePeers(ctx context.Context, selects func(*peerList) bool) {
	var updating sync.WaitGroup
	for _, p := range h.peers {
		if selects(p) {
			updating.Go(func() { p.update(ctx, h.query) })
		}
	}
	updating.Wait()
	if ctx.Err() != nil {
		return // The end of the healer is no fault of a peer.
	}
	for c, tasks := range h.tasks {
		for _, t := range tasks {
			t.reportPeer(c)
		}
	}
}

// update requests the list. A peer that works but rejects that request is asked less and less often.
func (p *peerList) update(ctx context.Context, q listing.Query) {
	if !isDue(p.rejections) {
		p.rejections++
		return
	}
	var err error
	p.recordings, err = p.site.List(ctx, q)
	switch {
	case err == nil:
		p.fault = nil
		p.failures = 0
		p.rejections = 0
	case receiver.IsPeerFault(err):
		p.fault = fmt.Errorf("%w; %s", err, peerAdvice(err))
		p.failures++
		p.rejections = 0
	default: // The venue's own server gives no list.
		p.fault = nil
		p.failures = 0
		p.rejections++
	}
}

func isRefusal(err error) bool { return errors.As(err, new(*soup.RejectedError)) }

// peerAdvice says what an operator can do. A peer gives an unknown client no reason for a refusal.
func peerAdvice(err error) string {
	failed, _ := errors.AsType[*net.OpError](err)
	switch {
	case isRefusal(err):
		return "it refuses our password or our address, so compare recovery_login with its keys recovery_users and allow"
	case failed != nil && failed.Op == "dial":
		return "check its address, the route, and that it runs"
	}
	return "check the TLS settings of both nodes, and the key allow and the log of the peer"
}

// reportPeer passes the state of the peer to the channel. A single failed connection is not reported, because the peer may only
// be restarting. A refused login is reported at once.
func (t *healTask) reportPeer(c *Channel) {
	p := t.peer
	if p.failures != 1 || isRefusal(p.fault) {
		c.setFault(sourceFault{health.Peer, t.addr}, p.fault)
	}
	if p.fault != nil {
		t.pendingRounds = min(t.pendingRounds, 1)               // A task that has failed runs as soon as the peer is back.
		c.setFault(sourceFault{health.NotFetched, t.addr}, nil) // The fault of the peer explains a failed search.
	}
}

func ofChannel(list []*listing.Recording, c *Channel) []*listing.Recording {
	return slices.DeleteFunc(slices.Clone(list), func(r *listing.Recording) bool { return r.Channel != c.feed.Channel(c.Name(), r.Feed.Unit) })
}

// runIfDue runs a task if the state of this node or of the source has changed, or if a failed task is due again.
func (h *healer) runIfDue(ctx context.Context, c *Channel, t *healTask, ours []*listing.Recording) {
	cannotStore := h.archive.Health().Err != nil
	if cannotStore || t.peer.fault != nil || c.isRecovering.Load() { // The receiver's own requests go first.
		return
	}
	theirs := ofChannel(t.peer.recordings, c)
	// A source without a list can only fill a recording that has a message to compare. And the receiver itself requests what
	// the open recordings lack.
	if len(theirs) == 0 {
		ours = slices.DeleteFunc(ours, func(r *listing.Recording) bool {
			isOpenHere := r.View.Activity().Local
			return isOpenHere || len(r.Held) == 0
		})
	}
	t.noteChanges(theirs, c.clock.Wall())
	if state := stateOf(c, ours, theirs); state != t.state {
		t.state = state
		t.pendingRounds = 0
	} else if t.pendingRounds == 0 {
		return // The last search has succeeded, and nothing has changed since.
	}
	t.pendingRounds++
	if !isDue(t.pendingRounds) {
		return
	}
	s := h.newSync(c)
	s.Feed = &t.feed
	err := t.run(ctx, s, c, ours)
	for ref, result := range s.Results {
		if result.Messages > 0 {
			c.log.Info("lost messages are fetched", "recording", ref, "messages", result.Messages, "supplier", result.Filled[0].Source)
		}
	}
	if ctx.Err() == nil {
		t.report(c, err)
	}
}

// report passes the result of a search to the channel. A peer that records another feed is a problem of its own kind.
func (t *healTask) report(c *Channel, err error) {
	if err == nil {
		t.pendingRounds = 0
	}
	var otherFeed error
	if refused, ok := errors.AsType[*repair.OtherFeedError](err); ok {
		otherFeed = refused
		err = nil
	}
	c.setFault(sourceFault{health.OtherFeed, t.addr}, otherFeed)
	if err == nil || t.pendingRounds >= longestSkip { // Most failures end by themselves.
		c.setFault(sourceFault{health.NotFetched, t.addr}, err)
	}
}

// noteChanges lets the next search reach back to each recording of the peer that is new or has changed.
func (t *healTask) noteChanges(theirs []*listing.Recording, now moldcast.Stamp) {
	known := map[store.Ref]string{}
	for _, r := range theirs {
		known[r.Ref()] = stateOfOne(r, now)
		if known[r.Ref()] != t.known[r.Ref()] {
			t.synced = min(t.synced, r.To)
		}
	}
	t.known = known
}

// stateOfOne describes what one recording lacks. The result stays the same while the recording grows without a loss. It includes
// the number of failovers (changes to another sender), because a possible restart may be recognized as one only later, when the
// recording shows the new address and that the capture was running.
func stateOfOne(r *listing.Recording, now moldcast.Stamp) string {
	state := fmt.Sprintln(r.Ref(), r.Extent.First, len(r.Held) > 0, r.Missing(), r.End, r.Doubts, len(r.Failovers), len(r.Restarts))

	// After the last packet, only the extent shows that a site lacks the end. Abs allows for a wrong clock.
	mayHaveStopped := time.Duration(now-r.To).Abs() > stoppedAfter
	if mayHaveStopped {
		state += fmt.Sprintln(r.Extent.Next)
	}
	return state
}

// stateOf describes what this node and the source lack, and the evidence that can settle their doubts (possible losses or
// restarts). The result is only compared with an earlier one. It must change whenever a search could find something new, and
// stay the same while both receive the feed.
func stateOf(c *Channel, ours, theirs []*listing.Recording) (state string) {
	const us, them = 0, 1
	var last [2]moldcast.Stamp // the time of the newest packet of each
	for site, list := range [][]*listing.Recording{us: ours, them: theirs} {
		for _, r := range list {
			state += stateOfOne(r, c.clock.Wall())
			// A witness says when a capture was running. Only the time before our start counts, because the rest grows all day.
			for _, w := range r.Witnesses() {
				if before := store.TimeSetOf(w.Watched).Within(store.Times{To: c.started()}); len(before) > 0 {
					state += fmt.Sprintln(before)
				}
			}
			last[site] = max(last[site], r.To)
		}
	}
	// The lead of the peer grows while only our lines are silent. It is truncated below, so that jitter does not change the state.
	lead := max(time.Duration(last[them]-last[us]), 0)
	// The peer can cover our last outage only when it has a packet from after our start, even if its clock is ahead.
	hasPassedStart := last[them] > c.started()+highestOffset(ours)
	// c.silences counts the silences of our lines that have ended. The peer may have what was sent during them.
	return fmt.Sprintln(state, lead.Truncate(moldcast.ClockSkew), c.silences.Load(), hasPassedStart)
}

// highestOffset returns how far the clock of any source has been ahead of ours.
func highestOffset(ours []*listing.Recording) (highest moldcast.Stamp) {
	for _, r := range ours {
		for _, w := range r.Relayed { // the evidence that earlier repairs have copied from other nodes
			if w.Offset != nil {
				highest = max(highest, *w.Offset)
			}
		}
	}
	return highest
}

func (h *healer) newSync(c *Channel) *repair.Sync {
	cfg := &c.cfg.Receiver
	s := repair.NewSync(h.archive, h.by, slog.New(slog.DiscardHandler))
	s.Dial = h.dial
	s.Sessions = cfg.Arbiter.Sessions
	startsLive := cfg.Arbiter.From == 0 // The user wants no messages from before the first received one.
	s.Beginning.IsUnwanted = startsLive
	s.Beginning.IsOptional = c.cfg.JoinsWithPeers
	s.HasOnlyPeers = c.hasOnlyPeers()
	return s
}

// hasOnlyPeers reports whether the channel has no request server.
func (c *Channel) hasOnlyPeers() bool {
	return len(c.cfg.Receiver.Servers)+len(c.cfg.Receiver.Venues) == 0
}

// run fetches the difference from the source of t. Without a list, it only fills the recordings that we have.
func (t *healTask) run(ctx context.Context, s *repair.Sync, c *Channel, ours []*listing.Recording) (err error) {
	if len(ofChannel(t.peer.recordings, c)) == 0 {
		for _, r := range ours {
			err = errors.Join(err, s.Unlisted(ctx, r.View, t.source, healTimeout))
		}
		return err
	}
	now := c.clock.Wall()
	// This reads the trading hours, without reading the whole audit log. If it fails, the evidence is only less exact.
	calendars, _ := s.Archive.Calendars(now.Time(), store.OwnLines)
	search := func(from moldcast.Stamp) error {
		return s.Channel(ctx, repair.PeerSite(t.source, healTimeout), calendars, c.Name(), store.Times{From: from, To: now + oneDay})
	}
	// The search begins a day before the last success or change, but at most a week ago.
	err = search(max(min(t.synced, now)-oneDay, now-longestReach))
	if err == nil {
		t.synced = now
	} else if ctx.Err() == nil && !errors.As(err, new(*repair.OtherFeedError)) {
		// An earlier day may be damaged, or lie in a bucket that is down. That must not keep today incomplete. The first error is reported.
		_ = search(now - oneDay)
	}
	return err
}
