package httpd

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store"
)

// holesMatterFor limits the age of counted recordings, so that an alert about a
// hole that nobody can repair ends by itself.
const holesMatterFor = 7 * 24 * time.Hour

// A channelTally describes the recent recordings of one channel.
type channelTally struct {
	missing  uint64
	verdicts map[store.Verdict]int
}

// A survey counts the verdicts and the missing messages of each channel. It reads the archive,
// so the numbers survive a restart and include the repairs of other processes.
type survey struct {
	busy    atomic.Bool
	tallies atomic.Pointer[map[string]*channelTally]
}

// latest returns the result of the previous survey, or nil, and starts the next
// one. A hanging disk therefore blocks no scrape. No channels means all of them.
func (s *survey) latest(archive *store.Archive, channels []string) map[string]*channelTally {
	if archive != nil && s.busy.CompareAndSwap(false, true) {
		go func() {
			began := time.Now()
			s.tallies.Store(new(tally(archive, channels)))
			// The pause limits the work that frequent scrapes of a large archive cause.
			time.AfterFunc(min(20*time.Since(began), time.Minute), func() { s.busy.Store(false) })
		}()
	}
	if tallies := s.tallies.Load(); tallies != nil {
		return *tallies
	}
	return nil
}

func tally(archive *store.Archive, channels []string) map[string]*channelTally {
	_ = archive.TakeInventory() // After an error, the recordings keep their last known state.
	tallies := map[string]*channelTally{}
	for _, v := range archive.Views() {
		info := v.Info()
		isRecent := info.LastTime != nil && time.Since(*info.LastTime) < holesMatterFor
		isServed := len(channels) == 0 || slices.ContainsFunc(channels, v.InChannel)
		// A fault can be settled, and it may be all that is left of a recording.
		if !isRecent && info.Fault == "" || info.LineCopy || !isServed {
			continue
		}
		if tallies[info.Channel] == nil {
			tallies[info.Channel] = &channelTally{verdicts: map[store.Verdict]int{}}
		}
		tallies[info.Channel].missing += info.Missing - info.Awaited
		tallies[info.Channel].verdicts[info.Verdict]++
	}
	return tallies
}
