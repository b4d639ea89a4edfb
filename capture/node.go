package capture

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
)

// Channels are the channels of one node. They write to one archive.
type Channels []*Channel

// Run runs all channels until each has ended; see Channel.Run. A channel that
// fails does not stop the others. For source, see calendar.StoreForCapture.
func (cs Channels) Run(ctx context.Context, archive *store.Archive, source string, log *slog.Logger) error {
	receiving, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() {
		cs.awaitSlowLines(receiving)
		stop()
	})()
	errs := make([]error, len(cs))
	var running sync.WaitGroup
	calendars := map[string]hours.Calendar{}
	// The heartbeats of the channels are up to a second apart, so they notice one cause at different times.
	problems := &health.Log{To: log, Gather: time.Duration(min(len(cs)-1, 4)) * reviewEvery}
	for i, c := range cs {
		c.health.log = problems
		calendars[c.Name()] = c.cfg.Calendar
		running.Go(func() {
			_, errs[i] = c.Run(receiving, archive)
			if errs[i] != nil && len(cs) > 1 && archive.Err() == nil {
				log.Error("a channel has stopped; the others continue", "channel", c.Name(), "err", errs[i])
			}
		})
	}
	if err := calendar.StoreForCapture(archive, calendars, source); err != nil {
		log.Warn("the trading hours may not be stored, so verify needs --config until the next start", "err", err)
	}
	running.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) > 1 {
		return fmt.Errorf("%d of %d channels failed: %w", len(errs), len(cs), errors.Join(errs...))
	}
	return errors.Join(errs...)
}

// StoreSchemas stores the schemas of all channels. A failure is only logged, because the
// messages matter more, and a full disk must not prevent a start.
func (cs Channels) StoreSchemas(archive *store.Archive, log *slog.Logger) {
	for _, c := range cs {
		if err := store.StoreSchemas(archive, c.Name(), c.feed.Feed(0).Venue().Name, c.cfg.Schemas); err != nil {
			log.Warn("a schema is not stored, so readers need --schema until the next start", "channel", c.Name(), "err", err)
		}
	}
}

// Close closes the sockets. It must not be called during Run.
func (cs Channels) Close() {
	for _, c := range cs {
		c.Close()
	}
}

// Status returns a snapshot of each channel. It fails if ctx ends first.
func (cs Channels) Status(ctx context.Context) ([]Status, error) {
	all := make([]Status, len(cs))
	for i, c := range cs {
		st, err := c.Status(ctx)
		if err != nil {
			return nil, err
		}
		all[i] = st
	}
	return all, nil
}

// Alive fails if ctx ends before the loop of each running channel has answered. A channel
// that waits for the disk is alive: a restart would not help, and would lose its queued packets.
func (cs Channels) Alive(ctx context.Context) error {
	for _, c := range cs {
		if !c.creating.Load() && !c.receiver.Do(ctx, func() {}) && ctx.Err() != nil {
			return fmt.Errorf("channel %s: %w", c.Name(), ctx.Err())
		}
	}
	return nil
}

// Want calls Channel.Want. Only the channels that record the session react.
func (cs Channels) Want(s moldcast.Session, r moldcast.Range) {
	for _, c := range cs {
		c.Want(s, r)
	}
}

// Acknowledge starts the acknowledgements in the name of the archive. The archive
// must first record this start. On a full disk, that is retried until ctx is done.
func (cs Channels) Acknowledge(ctx context.Context, archive *store.Archive, log *slog.Logger) {
	const retry = 10 * time.Second
	id, err := archive.Identify()
	for ; err != nil; id, err = archive.Identify() {
		log.Error("nothing is acknowledged until the archive can record this start", "err", err)
		if mcast.Sleep(ctx, retry) != nil {
			return
		}
	}
	node := &AckNode{ID: quorum.NodeID(id.ID), Place: placeOf(archive.Dir()), Epoch: id.Starts}
	for _, c := range cs {
		c.Acknowledge(node)
	}
	log.Info("acknowledgements to the publisher begin", "node", node.ID, "start", node.Epoch)
}

// placeOf identifies a directory on this machine. It is never 0. With it, a
// publisher can distinguish an archive from its copy.
func placeOf(dir string) uint64 {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	machine, _ := os.ReadFile("/etc/machine-id")
	host, _ := os.Hostname()
	sum := sha256.Sum256(fmt.Appendf(nil, "moldtape archive\x00%s\x00%s\x00%s\x00", machine, host, dir))
	return binary.BigEndian.Uint64(sum[:]) | 1
}
