package node

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// This file plans the servers that answer from a node's archive. A configuration may name servers at its top level, which
// serve all channels, and below a channel, which serve only that one. Each becomes a part, which the node starts and
// replaces on its own. An offer says which recordings a group of servers answers from. "Keys" are the settings of the
// configuration, and a catalog finds the recordings of some channels by their session names.
//
// A node is the running process, with its Archive and, if it captures, a recorder. Its follower loads the archive in the
// background. The function open of a part adds sockets and tasks to a Services value, and starts nothing yet.

// archiveParts returns the servers of the top level, those of each channel, and the jobs that they need. The top level answers
// requests from the offer shared. Its recovery streams, which send long ranges over TCP, read the catalog streamed.
func (n *node) archiveParts(c *config.Config, shared offer, streamed *retransmit.Catalog) ([]part, error) {
	roles := c.ReceivedGroups() // the multicast groups in use; each offer adds its own, so that none is used twice
	parts, err := n.offerParts(c, roles, shared, streamed)
	if err != nil {
		return nil, err
	}
	for i, keys := range c.ChannelServices() {
		catalog := n.catalogOf(keys.Channel)
		if len(c.Channels[i].Lines) == 0 { // A channel without lines, as in the configuration of a replay, need not name its feed.
			keys.Feed = feedOf(catalog, keys.Feed)
		}
		own, err := n.offerParts(c, roles, n.offerOf(keys, catalog, currentSession), catalog)
		if err != nil {
			return nil, fmt.Errorf("channel %s: %w", keys.Channel, err)
		}
		parts = append(parts, own...)
	}
	if c.KeepsBooks() {
		parts = append(parts, part{name: "books", settings: settingsOf(c.BookChanges), open: n.keepBooks})
	}
	return append(parts, newJob("follow", "", n.followIfNeeded)), nil
}

// keepBooks adds the job that stores checkpoints of order books, for the channels with the key books.
func (n *node) keepBooks(s *Services) error {
	opener := s.opener
	wants := func(i store.Info) bool { return n.current.Load().KeepsBooksOf(i) }
	s.addJob(func(ctx context.Context) { books.Keep(ctx, opener, n.Archive, wants) })
	return nil
}

// offerParts checks the keys of an offer, and returns its servers. They answer only after the archive is loaded.
func (n *node) offerParts(c *config.Config, roles config.Roles, o offer, streamed *retransmit.Catalog) ([]part, error) {
	if err := c.CheckServices(o.keys, roles); err != nil {
		return nil, err
	}
	parts := o.parts(c)
	if o.keys.Streams != "" {
		parts = append(parts, streamPart(c, o.keys, streamed))
	}
	for i, p := range parts {
		parts[i].open = func(s *Services) error {
			defer n.awaitArchive(s)
			return p.open(s)
		}
	}
	return parts, nil
}

// awaitArchive makes the tasks that s has so far wait until the archive is loaded; otherwise they would reject sessions
// that exist. Meanwhile requests and logins wait in their socket, and the channels already receive.
func (n *node) awaitArchive(s *Services) {
	for i, run := range s.Tasks {
		s.Tasks[i] = func(ctx context.Context) error {
			n.startFollower()
			n.follower.WaitLoaded(ctx)
			return run(ctx)
		}
	}
}

// feedOf returns the feed of a channel's recordings, or the configured one if it has none.
func feedOf(catalog *retransmit.Catalog, configured string) string {
	for _, v := range catalog.Views() {
		if !v.Feed().LineCopy { // The raw copy of a line does not name the venue's feed.
			return v.Feed().Name
		}
	}
	return configured
}

// catalogOf returns the catalog of some channels, or of all.
func (n *node) catalogOf(channels ...string) *retransmit.Catalog {
	catalog := retransmit.NewCatalog(n.Archive, channels, n.Log)
	if n.recorder != nil {
		catalog.Captured = n.recorder.Names // the channels that this node records
	}
	return catalog
}

// currentSession makes an offer follow the current session of its channel.
const currentSession = ""

// offerOf offers the recordings of a catalog. A MoldUDP64 request names its session. For snapshots and a venue's own protocol,
// the argument session selects the recording: it is SESSION[@TAKE], or currentSession.
func (n *node) offerOf(keys config.Services, catalog *retransmit.Catalog, session string) offer {
	o := offer{keys: keys, checkPort: atMostOne}
	o.mold = retransmit.Config{Sessions: catalog, Cores: n.Archive.Workers()}
	o.venue.Recordings = venue.Stored(func() []*store.View { return catalog.OfFeed(keys.Feed, session) })
	if session == currentSession {
		o.venue.Older = catalog.Spelled // A client of IEX may also name an earlier session.
	}
	if isCapture := n.recorder != nil; isCapture {
		// If a client requests what the capture lacks, the capture requests it from its own sources.
		o.mold.Upstream = capture.Upstream{Node: n.recorder, Channel: keys.Channel}
		o.venue.MayBeEmpty = true // The first packet may still come, so a missing recording is worth no warning.
		// Each unit of a feed has its own recording. If the venue adds one, the snapshot port must still open at the next start.
		o.checkPort = anyNumber
	}
	return o
}
