package httpd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/verify"
)

// holesMatterFor limits the age of counted recordings, so that an alert about a
// hole that nobody can repair ends by itself.
const holesMatterFor = 7 * 24 * time.Hour

const (
	surveyWait  = 500 * time.Millisecond
	surveyEvery = time.Minute // without requests

	// judgingTime limits how long one survey reads closed days, for example from a slow bucket. The next survey continues.
	judgingTime = time.Minute
)

// A channelTally describes the recent recordings of one channel.
type channelTally struct {
	missing  uint64
	verdicts map[store.Verdict]int
}

// findings are the result of a survey. The zero value reports nothing.
type findings struct {
	tallies     map[string]*channelTally      // by channel
	recordings  map[string][]health.Recording // by the channel without its unit
	days        map[string][]health.Problem   // likewise
	statements  *evidence.Status
	brokenChain string
}

// A survey counts the verdicts and the missing messages of each channel, and follows the statements.
// It reads the archive, so the numbers survive a restart and include the work of other processes.
type survey struct {
	busy     atomic.Bool
	found    atomic.Pointer[findings]
	evidence evidence.Watcher
	days     *verify.Monitor // nil unless the node captures, because no other status shows these problems
}

// latest starts a survey, and waits briefly for it. Otherwise it returns the previous result, so
// that a hanging disk blocks no request. No channels means all of them.
func (s *survey) latest(archive *store.Archive, channels []string) findings {
	if archive != nil && s.busy.CompareAndSwap(false, true) {
		waiting, done := context.WithTimeout(context.Background(), surveyWait)
		go func() {
			defer done()
			began := time.Now()
			s.run(archive, channels)
			// The pause limits the work that frequent scrapes of a large archive cause.
			time.AfterFunc(min(20*time.Since(began), time.Minute), func() { s.busy.Store(false) })
		}()
		<-waiting.Done()
	}
	return s.published()
}

func (s *survey) published() findings {
	if found := s.found.Load(); found != nil {
		return *found
	}
	return findings{}
}

// run publishes twice, because a week of 200 channels takes many seconds to judge after a start. The other findings do not wait for that.
func (s *survey) run(archive *store.Archive, channels []string) {
	// After an error, the recordings keep their last known state.
	all, _ := archive.Load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return isRecent(x.Info) }})
	found := tally(all, channels)
	found.statements = new(s.evidence.Status(archive))
	found.brokenChain = found.statements.Problem
	found.days = s.published().days
	s.found.Store(new(found))

	if s.days != nil {
		found.days = s.unprovedDays(archive, all)
		s.found.Store(&found)
	}
}

func isRecent(i store.Info) bool {
	return time.Since(moldcast.TimeOrZero(i.LastTime)) < holesMatterFor
}

func tally(all store.Recordings, channels []string) findings {
	tallies := map[string]*channelTally{}
	recordings := map[string][]health.Recording{}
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
		base := info.BaseChannel()
		recordings[base] = append(recordings[base], health.Recording{Name: v.Ref().String(), Verdict: info.Verdict, Fault: info.Fault, Lost: info.Missing - info.Awaited})
	}
	return findings{tallies: tallies, recordings: recordings}
}

// unprovedDays keeps an outage or a silence in the status after the close, like a hole.
func (s *survey) unprovedDays(archive *store.Archive, all store.Recordings) map[string][]health.Problem {
	ctx, cancel := context.WithTimeout(context.Background(), judgingTime)
	defer cancel()
	problems := map[string][]health.Problem{}
	for _, d := range s.days.Unproved(ctx, archive, all, time.Now().Add(-holesMatterFor)) {
		problems[d.Base] = append(problems[d.Base], health.Problem{Kind: health.Unproved, Channel: d.Base, Text: explain.DayLine(d, time.UTC)})
	}
	return problems
}
