package retransmit

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

const refreshEvery = 100 * time.Millisecond

// A Follower keeps a server's view of an archive up to date. Another process may capture, import or prune there, so the
// Follower loads the newest recordings, and looks for changes ten times a second. One Follower is enough for all catalogs
// of the archive.
type Follower struct {
	archive   *store.Archive
	log       *slog.Logger
	loaded    chan struct{} // closed after the first refresh
	lastError atomic.Value  // a string; empty after a successful refresh
}

// NewFollower returns a Follower that does nothing until Run.
func NewFollower(archive *store.Archive, log *slog.Logger) *Follower {
	return &Follower{archive: archive, log: log, loaded: make(chan struct{})}
}

// Run refreshes the archive until ctx is done. Call it once.
func (f *Follower) Run(ctx context.Context) {
	f.refresh()
	close(f.loaded)
	for mcast.Sleep(ctx, refreshEvery) == nil {
		f.refresh()
	}
}

func (f *Follower) refresh() {
	problem := ""
	if err := f.archive.Resident().Update(); err != nil {
		problem = err.Error()
	}
	hasChanged := f.lastError.Swap(problem) != problem // A lasting error is logged only once.
	if hasChanged && problem != "" {
		f.log.Error("archive cannot be read", "error", problem)
	}
}

// WaitLoaded returns after the first refresh, or when ctx is done. A server must
// wait for it, or it would reject sessions that the archive holds.
func (f *Follower) WaitLoaded(ctx context.Context) {
	select {
	case <-f.loaded:
	case <-ctx.Done():
	}
}

// Problem says why the last refresh failed. It is empty after a success.
func (f *Follower) Problem() string {
	problem, _ := f.lastError.Load().(string)
	return problem
}
