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

// A holeSurvey counts the missing messages of each channel. It reads the archive,
// so the numbers survive a restart and include the repairs of other processes.
type holeSurvey struct {
	busy    atomic.Bool
	missing atomic.Pointer[map[string]uint64]
}

// latest returns the result of the previous survey, or nil, and starts the next
// one. A hanging disk therefore blocks no scrape. No channels means all of them.
func (s *holeSurvey) latest(archive *store.Archive, channels []string) map[string]uint64 {
	if archive != nil && s.busy.CompareAndSwap(false, true) {
		go func() {
			began := time.Now()
			s.missing.Store(new(countMissing(archive, channels)))
			// The pause limits the work that frequent scrapes of a large archive cause.
			time.AfterFunc(min(20*time.Since(began), time.Minute), func() { s.busy.Store(false) })
		}()
	}
	if missing := s.missing.Load(); missing != nil {
		return *missing
	}
	return nil
}

func countMissing(archive *store.Archive, channels []string) map[string]uint64 {
	_ = archive.Refresh() // After an error, the recordings keep their last known holes.
	missing := map[string]uint64{}
	for _, v := range archive.Views() {
		info := v.Info()
		recent := info.LastTime != nil && time.Since(*info.LastTime) < holesMatterFor
		served := len(channels) == 0 || slices.Contains(channels, info.Channel)
		if !recent || info.LineCopy || !served {
			continue
		}
		n, writing := uint64(0), v.Activity().Writing
		for _, h := range v.Holes() {
			// Above the durable watermark, a capture is still repairing its gaps.
			if !writing || h.Range.First < info.DurableSeq {
				n += h.Range.Len()
			}
		}
		missing[info.Channel] += n
	}
	return missing
}
