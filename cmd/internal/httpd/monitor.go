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
	scanWait  = 500 * time.Millisecond // how long a request waits for the scan that it has started
	scanEvery = time.Minute            // how often a scan starts if there are no requests

	// After a scan, the next one waits this many times as long as it took, but at most a minute.
	pauseFactor = 20

	// judgingTime limits how long one scan reads closed days, for example from a slow bucket. The next scan continues.
	judgingTime = time.Minute
)

// verdictCounts describes the recent recordings of one channel.
type verdictCounts struct {
	missing  uint64 // messages in holes, without those that a capture still waits for
	verdicts map[store.Verdict]int
}

// findings are the result of a scan. The zero value reports nothing.
type findings struct {
	counts      map[string]*verdictCounts     // by channel
	recordings  map[string][]health.Recording // by base channel: "cboe" for its unit "cboe.3"
	days        map[string][]health.Problem   // the days on which an outage may hide messages, by base channel
	statements  *evidence.Status
	brokenChain string // why the chain of statements is broken, or ""
}

// An archiveMonitor scans the archive in the background, for the part of /status and /metrics that concerns stored data:
// the verdicts and the missing messages of each channel, the chain of signed statements, and the closed days that are not proved.
// A counter in memory would forget a hole at a restart, and would miss its repair by another process. A scan sees both.
//
// A scan may be slow, or hang on a broken disk. So at most one runs, and requests use the last published findings.
type archiveMonitor struct {
	busy     atomic.Bool // during a scan and the pause after it
	found    atomic.Pointer[findings]
	evidence evidence.Watcher
	days     *verify.Monitor // nil unless the node captures, because no other status shows these problems
}

// latest starts a scan unless one runs or has just ended, and waits up to scanWait for it. If the scan takes longer, it
// returns the previous findings, so that a hanging disk blocks no request. No channels means all of them.
func (s *archiveMonitor) latest(archive *store.Archive, channels []string) findings {
	if archive != nil && s.busy.CompareAndSwap(false, true) {
		waiting, done := context.WithTimeout(context.Background(), scanWait)
		go func() {
			defer done()
			began := time.Now()
			s.run(archive, channels)
			// The pause limits the work that frequent scrapes of a large archive cause.
			time.AfterFunc(min(pauseFactor*time.Since(began), time.Minute), func() { s.busy.Store(false) })
		}()
		<-waiting.Done()
	}
	return s.published()
}

func (s *archiveMonitor) published() findings {
	if found := s.found.Load(); found != nil {
		return *found
	}
	return findings{}
}

// run makes one scan. It publishes twice, because a week of 200 channels takes many seconds to judge after a start,
// and the other findings should not wait for that.
func (s *archiveMonitor) run(archive *store.Archive, channels []string) {
	// NeedsView spares a large archive the reading of old recordings, except those with a writer, a fault or a hold. After an
	// error, the recordings keep their last known state.
	all, _ := archive.Load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return isRecent(x.Info) }})
	found := findingsOf(all, channels)
	found.statements = new(s.evidence.Status(archive))
	found.brokenChain = found.statements.Problem
	found.days = s.published().days // Those of the last scan stay until the days are judged again.
	s.found.Store(new(found))

	if s.days != nil {
		found.days = s.unprovedDays(archive, all)
		s.found.Store(&found)
	}
}

func isRecent(i store.Info) bool {
	return time.Since(moldcast.TimeOrZero(i.LastTime)) < holesMatterFor
}

func findingsOf(all store.Recordings, channels []string) findings {
	counts := map[string]*verdictCounts{}
	recordings := map[string][]health.Recording{}
	for _, v := range all.Views {
		info := v.Info()
		// A fault counts at any age, because an operator can settle it, and it may be all that is left of a recording.
		// A void recording is from an unknown sender, deleted or redundant.
		matters := isRecent(info) && !info.IsVoid() || info.Fault != ""
		// A line copy has one line as it was received. Only the merged recording of all lines shows what is lost.
		if !matters || info.LineCopy || !isIn(channels, v) {
			continue
		}
		if counts[info.Channel] == nil {
			counts[info.Channel] = &verdictCounts{verdicts: map[store.Verdict]int{}}
		}
		lost := info.Missing - info.Awaited
		counts[info.Channel].missing += lost
		counts[info.Channel].verdicts[info.Verdict]++
		base := info.BaseChannel()
		recordings[base] = append(recordings[base], health.Recording{Name: v.Ref().String(), Verdict: info.Verdict, Fault: info.Fault, Lost: lost})
	}
	return findings{counts: counts, recordings: recordings}
}

// unprovedDays returns the recent closed days on which an outage or a silence may hide messages, by channel.
// Such a day has no hole, so without this the problem would vanish from the status when the trading hours end.
func (s *archiveMonitor) unprovedDays(archive *store.Archive, all store.Recordings) map[string][]health.Problem {
	ctx, cancel := context.WithTimeout(context.Background(), judgingTime)
	defer cancel()
	problems := map[string][]health.Problem{}
	for _, d := range s.days.Unproved(ctx, archive, all, time.Now().Add(-holesMatterFor)) {
		p := health.Problem{Kind: health.Unproved, Channel: d.Base, Date: d.Date, Text: explain.DayLine(d, time.UTC)}
		problems[d.Base] = append(problems[d.Base], p)
	}
	return problems
}
