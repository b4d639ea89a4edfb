package writeloop

import (
	"sync"
	"time"
)

// StallLimit is how long the way to the disk may be blocked before that is reported.
const StallLimit = 1500 * time.Millisecond

// progress shows other goroutines whether the loop advances. Between two steps the loop waits
// only for its timer. So whatever delays a sync also makes a step long.
type progress struct {
	mu        sync.Mutex
	busySince time.Time // the beginning of the step, or the end of its last sync; zero between steps
	writes    uint64
}

func (p *progress) setBusy(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busySince = since
}

func (p *progress) countWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes++
}

// StalledSince returns since when the loop is blocked, or zero if that is less than StallLimit.
func (l *Loop) StalledSince() time.Time {
	p := &l.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.busySince) < StallLimit {
		return time.Time{}
	}
	return p.busySince
}

// Writes counts the finished writes and syncs. It distinguishes a slow disk from one that hangs.
func (l *Loop) Writes() uint64 {
	p := &l.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.writes
}
