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

// This file serves the archive of a capture or of retransmit.

// archiveParts returns the servers of the top level, which answer as offered, then those of each channel, and the keeper of books.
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

func (n *node) keepBooks(s *Services) error {
	opener := s.opener
	wants := func(i store.Info) bool { return n.current.Load().KeepsBooksOf(i) }
	s.addJob(func(ctx context.Context) { books.Keep(ctx, opener, n.Archive, wants) })
	return nil
}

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

// awaitArchive lets the tasks that s has so far wait until the archive is loaded. Until
// then, requests and logins wait in their socket, and the channels already receive.
func (n *node) awaitArchive(s *Services) {
	for i, run := range s.Tasks {
		s.Tasks[i] = func(ctx context.Context) error {
			n.follow()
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

// offerOf offers the recordings of a catalog. For session, see Selection.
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
