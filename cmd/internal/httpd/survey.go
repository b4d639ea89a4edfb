package httpd

import (
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

// holesMatterFor limits the age of counted recordings, so that an alert about a
// hole that nobody can repair ends by itself.
const holesMatterFor = 7 * 24 * time.Hour

// A channelTally describes the recent recordings of one channel.
type channelTally struct {
	missing  uint64
	verdicts map[store.Verdict]int
}

// findings are the result of a survey. The zero value reports nothing.
type findings struct {
	tallies    map[string]*channelTally // by channel
	statements *evidence.Status
}

// A survey counts the verdicts and the missing messages of each channel, and follows the statements.
// It reads the archive, so the numbers survive a restart and include the work of other processes.
type survey struct {
	busy     atomic.Bool
	found    atomic.Pointer[findings]
	evidence evidence.Watcher
}

// latest returns the result of the previous survey, if any, and starts the next
// one. A hanging disk therefore blocks no scrape. No channels means all of them.
func (s *survey) latest(archive *store.Archive, channels []string) findings {
	if archive != nil && s.busy.CompareAndSwap(false, true) {
		go func() {
			began := time.Now()
			s.found.Store(&findings{tally(archive, channels), new(s.evidence.Status(archive))})
			// The pause limits the work that frequent scrapes of a large archive cause.
			time.AfterFunc(min(20*time.Since(began), time.Minute), func() { s.busy.Store(false) })
		}()
	}
	if found := s.found.Load(); found != nil {
		return *found
	}
	return findings{}
}

func tally(archive *store.Archive, channels []string) map[string]*channelTally {
	isRecent := func(i store.Info) bool { return time.Since(moldcast.TimeOrZero(i.LastTime)) < holesMatterFor }
	// After an error, the recordings keep their last known state.
	all, _ := store.Survey(archive, func(x *store.Outline) bool { return isRecent(x.Info) })
	tallies := map[string]*channelTally{}
	for _, v := range all.Views {
		info := v.Info()
		// A fault can be settled, and it may be all that is left of a recording.
		matters := isRecent(info) && !info.IsVoid()
		if !matters && info.Fault == "" || info.LineCopy || !isIn(channels, v) {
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
