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
// replaces on its own. An offer says which recordings a group of servers answers from.

// archiveParts returns the servers of the top level, those of each channel, and the jobs that they need. At the top level,
// requests are answered from shared, and recovery streams from streamed.
func (n *node) archiveParts(c *config.Config, shared offer, streamed *retransmit.Catalog) ([]part, error) {
	roles := c.ReceivedGroups()
	parts, err := n.offerParts(c, roles, shared, streamed)
	if err != nil {
		return nil, err
	}
	for i, keys := range c.ChannelServices() {
		catalog := n.catalogOf(keys.Channel)
		if len(c.Channels[i].Lines) == 0 { // The file of a replay need not name the feed.
			keys.Feed = feedOf(catalog, keys.Feed)
		}
		own, err := n.offerParts(c, roles, n.offerOf(keys, catalog, ""), catalog)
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
		if !v.Feed().LineCopy {
			return v.Feed().Name
		}
	}
	return configured
}

// catalogOf returns the catalog of some channels, or of all.
func (n *node) catalogOf(channels ...string) *retransmit.Catalog {
	catalog := retransmit.NewCatalog(n.Archive, channels, n.Log)
	if n.recorder != nil {
		catalog.Captured = n.recorder.Names
	}
	return catalog
}

// offerOf offers the recordings of a catalog. session is SESSION[@TAKE] for a venue's protocol, or empty for the current
// one.
func (n *node) offerOf(keys config.Services, catalog *retransmit.Catalog, session string) offer {
	o := offer{keys: keys, checkPort: atMostOne}
	o.mold = retransmit.Config{Sessions: catalog, Cores: n.Archive.Workers()}
	o.venue.Recordings = venue.Stored(func() []*store.View { return catalog.OfFeed(keys.Feed, session) })
	if session == "" {
		o.venue.Older = catalog.Spelled
	}
	if n.recorder != nil {
		o.mold.Upstream = capture.Upstream{Node: n.recorder, Channel: keys.Channel}
		o.venue.MayBeEmpty = true
		o.checkPort = anyNumber // A unit that the venue has added must not close the port at the next start.
	}
	return o
}
