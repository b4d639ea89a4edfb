package node

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// This file serves the archive of a capture or of retransmit.

// serveArchive binds the servers of the top level, which answer as offered, and then those of each channel.
func (n *node) serveArchive(shared offer, streamed *retransmit.Catalog) error {
	if wants, isUsed := n.Config.KeptBooks(); isUsed {
		n.addTask(func(ctx context.Context) { books.Keep(ctx, n.Config.Opener, n.Archive, wants) })
	}
	if len(n.Config.Channels) > 0 {
		n.services.images = newBackgroundImages(books.NewImages(n.Config.Opener, n.Log), &n.problems)
	}
	ready, err := n.serveOffer(shared, streamed)
	if err := n.omit(err); err != nil {
		return err
	}
	n.Ready.Retransmit = ready.Retransmit
	n.Ready.Snapshot = ready.Snapshot
	n.Ready.Recovery = ready.Recovery
	for i, keys := range n.Config.ChannelServices() {
		ready, err := n.serveChannel(i, keys)
		if err := n.omit(err); err != nil {
			return err
		}
		n.Ready.Channels = append(n.Ready.Channels, ready)
	}
	for _, task := range n.services.Tasks {
		n.addServer(task)
	}
	return nil
}

func (n *node) serveChannel(i int, keys config.Services) (ReadyChannel, error) {
	catalog := n.catalogOf(keys.Channel)
	if len(n.Config.Channels[i].Lines) == 0 { // The file of a replay need not name the feed.
		keys.Feed = feedOf(catalog, keys.Feed)
	}
	o := n.offerOf(keys, catalog, "")
	var lines []string
	if isCapture := len(n.channels) > 0; isCapture {
		lines = n.channels[i].Lines()
		o.mold.Upstream = n.channels[i : i+1]
		o.venue.MayBeEmpty = true
		o.checkPort = anyNumber // A unit that the venue has added must not prevent the next start.
	}
	ready, err := n.serveOffer(o, catalog)
	ready.Lines = lines
	if err != nil {
		err = fmt.Errorf("channel %s: %w", keys.Channel, err)
	}
	return ready, err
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
	catalog.Captured = n.channels.Names()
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
	return o
}

func (n *node) serveOffer(o offer, streamed *retransmit.Catalog) (ReadyChannel, error) {
	ready, err := n.services.serve(o)
	if err != nil || o.keys.Streams == "" {
		return ready, err
	}
	server, err := n.services.listenStreams(o.keys.Streams, streamed)
	if err != nil {
		return ready, err
	}
	n.streams = append(n.streams, server)
	server.ShareWork(n.streams[0])
	n.addServer(server.Run)
	ready.Recovery = server.Addr().String()
	return ready, nil
}

// serveBooks serves the live books of a catalog, if the node has an HTTP port.
func (n *node) serveBooks(catalog *retransmit.Catalog) {
	if n.Config.HTTP == "" {
		return
	}
	n.live = live.New(live.Config{Current: catalog.Current, Opener: n.Config.Opener, Images: booksOf(n.services.images), Clients: n.Config.LiveClients, Log: n.Log})
	n.addServer(func(ctx context.Context) error {
		n.live.Run(ctx)
		return nil
	})
}
