package capture

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// stallWithBacklog sends more messages than the write buffer holds, while the disk does not answer.
func (l *late) stallWithBacklog() (resume func()) {
	l.sendFor(time.Minute)
	stall := make(chan struct{})
	l.archive.disk.stall.Store(&stall)
	for range 5000 {
		l.offer(packet(l.head, l.head+40))
		l.head += 40
	}
	return func() { close(stall) }
}

func TestBacklogWaitsForASlowDisk(t *testing.T) {
	virtual(t, false, startLive, func(l *late) {
		resume := l.stallWithBacklog()
		l.sendFor(10 * time.Second)
		resume()
		if st := l.whole(time.Minute); st.QueueDropped+st.GapsOpened+st.Discontinuities > 0 {
			t.Errorf("%+v", st.Counters)
		}
		l.exactly(10001)
	})
}

func TestStopWithABacklogLeavesADoubt(t *testing.T) {
	virtual(t, false, startLive, func(l *late) {
		resume := l.stallWithBacklog()
		l.stop()
		time.Sleep(20 * time.Second)
		resume()
		info := l.status().Sessions[0].Summary()
		isLoss := func(d moldcast.Doubt) bool { return d.Reason == moldcast.Dropped && d.State == moldcast.Open }
		if !slices.ContainsFunc(info.Doubts, isLoss) {
			t.Errorf("%+v", info)
		}
	})
}

// A watchedClock counts the instants at which it is read.
type watchedClock struct {
	mcast.Clock
	last, instants atomic.Int64
}

func (c *watchedClock) Now() moldcast.Instant {
	now := c.Clock.Now()
	if c.last.Swap(int64(now)) != int64(now) {
		c.instants.Add(1)
	}
	return now
}

func TestIdleChannelRarelyWakes(t *testing.T) {
	clock := new(watchedClock)
	virtual(t, true, func(cfg *Config) {
		startLive(cfg)
		clock.Clock = mcast.NewClock()
		cfg.Receiver.Clock = clock
	}, func(l *late) {
		l.sendFor(5 * time.Second)
		clock.instants.Store(0)
		time.Sleep(time.Minute)
		if n := clock.instants.Load(); n > 5*60 {
			t.Errorf("%d wake-ups in a minute", n)
		}
	})
}
