package httpd

import (
	"context"
	"sync"
	"time"
)

const (
	coreShare = 6               // A budget gets one sixth of a core.
	maxSaved  = 3 * time.Second // It saves its share of this time, so normal clients never wait.
)

// A budget limits the CPU time of one kind of work. The work waits in lanes, and the
// lanes take turns. A full lane therefore delays another lane by only one piece of work.
// The limit of connections bounds the number of those who wait.
type budget struct {
	turn       chan struct{}
	spentUntil time.Time // The holder of turn owns it.

	mu    sync.Mutex
	lanes map[string]*lane
}

type lane struct {
	front   chan struct{} // Its holder waits for the turn.
	waiting int
}

func newBudget() *budget { return &budget{turn: make(chan struct{}, 1), lanes: map[string]*lane{}} }

// pay waits until the budget permits work of a known cost. It fails if ctx ends first.
func (b *budget) pay(ctx context.Context, name string, cost time.Duration) error {
	return b.spend(ctx, name, func() time.Duration { return cost })
}

// run is like pay, but does the work and measures it. Only one piece of work runs at a time.
func (b *budget) run(ctx context.Context, name string, work func()) error {
	return b.spend(ctx, name, func() time.Duration {
		began := time.Now()
		work()
		return time.Since(began)
	})
}

func (b *budget) spend(ctx context.Context, name string, work func() (cost time.Duration)) error {
	l := b.enter(name)
	defer b.leave(name, l)
	for _, place := range []chan struct{}{l.front, b.turn} {
		select {
		case place <- struct{}{}:
			defer func() { <-place }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := sleepUntil(ctx, b.spentUntil); err != nil {
		return err
	}
	if time.Since(b.spentUntil) > maxSaved {
		b.spentUntil = time.Now().Add(-maxSaved)
	}
	// The cap matters if the process was suspended during the work.
	b.spentUntil = b.spentUntil.Add(coreShare * min(work(), maxSaved))
	return nil
}

func (b *budget) enter(name string) *lane {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := b.lanes[name]
	if l == nil {
		l = &lane{front: make(chan struct{}, 1)}
		b.lanes[name] = l
	}
	l.waiting++
	return l
}

func (b *budget) leave(name string, l *lane) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l.waiting--
	if l.waiting == 0 {
		delete(b.lanes, name)
	}
}

func sleepUntil(ctx context.Context, t time.Time) error {
	if wait := time.Until(t); wait > 0 {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
