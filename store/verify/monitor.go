package verify

import (
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// A Monitor lets the status of a running node report the recent days that fail although no recording shows a fault. For
// example, both lines may have died before the close, so that no later packet has revealed a loss.
//
// Judging a day reads packets, and the status is computed often. So the Monitor keeps each result, and judges a day again only
// when its recordings change. The zero value is ready for one goroutine.
type Monitor struct{ judged map[resultKey]result }

// Unproved returns the days that have closed since some time, and whose hours are not covered. They
// are in the order of their dates. Time before a channel got its hours does not count.
//
// A day that cannot be read keeps its last result. So do the days that remain when ctx ends, and the next call
// continues with them. The end of ctx interrupts no day, because a large one would then never be finished.
func (m *Monitor) Unproved(ctx context.Context, a *store.Archive, all store.Recordings, since time.Time) (unproved []*Day) {
	// Load the trading hours without checking the whole audit log. The recordings report damage in that log as their fault.
	calendars, _ := a.Calendars(a.Now().UTC(), store.OwnLines)
	if len(calendars.Stored) == 0 {
		return nil
	}
	weekBefore := since.AddDate(0, 0, -7) // The recordings of that week show which units are expected.
	all.Cached = slices.DeleteFunc(slices.Clone(all.Cached), func(x *store.CachedInfo) bool { return latest(x.Info).Before(weekBefore) })
	p := newPlant(calendars, all.Infos()) // It knows all channels, and makes a subject (what one verdict is about) for each date.
	reader := newFactReader(a, all, nil)
	judged := map[resultKey]result{}
	first := since.Format(time.DateOnly)
	// The newest days come first, because older ones may have to be read from a bucket that does not answer.
	// The loop begins with tomorrow, because a venue in another time zone may be a date ahead.
	for date := hours.AddDays(p.Today(), 1); date >= first; date = hours.AddDays(date, -1) {
		for _, s := range p.subjectsOf(span.Day{Date: date, HasRecordings: true}, nil) {
			// The archive stores each change of a channel's hours with its time, the oldest first.
			changes := p.Stored[s.day.Base]
			hadHours := len(changes) > 0 && s.day.To.After(changes[0].Stored) // s.day.To is the close.
			hasClosed := s.day.To.After(since) && s.day.To.Before(p.Now)
			if !hadHours || !hasClosed {
				continue
			}
			last := m.judge(ctx, reader, s)
			judged[s.key()] = last
			if isUnproved(&last.Day, changes[0].Stored) {
				unproved = append(unproved, &last.Day)
			}
		}
	}
	m.judged = judged
	slices.SortFunc(unproved, (*Day).compare)
	return unproved
}

// isUnproved reports whether a day has no recording, or a time within its hours that no packets cover (d.Blind). A time in
// which the capture was down does not count if it began before the channel was configured.
func isUnproved(d *Day, configured time.Time) bool {
	counts := func(o store.Outage) bool { return o.Cause != store.Down || o.From.After(configured) }
	return d.Absence == NotRecorded || d.Verdict == store.Unverified && slices.ContainsFunc(d.Blind, counts)
}

// judge returns the result for a day. It reuses the last one if that was final and its basis (a hash of all that the verdict
// rests on) is unchanged, or if the day cannot be judged now.
func (m *Monitor) judge(ctx context.Context, reader *factReader, s *subject) result {
	const settling = moldcast.Stamp(2 * time.Minute) // After the close, a missing heartbeat is not overdue at once.
	a, last := reader.archive, m.judged[s.key()]
	isFinal := stampOf(last.Time) > s.facts.Hours.To+settling || last.Verdict == store.Complete
	// review computes the present basis without reading a message.
	if _, basis := s.review(reader.all, last); isFinal && basis == last.Basis {
		return last
	}
	// load adds the recordings of the day to reader.all, and reader.judge reads them and leaves the verdict in s.
	if ctx.Err() != nil || load(a, &reader.all, s) != nil || reader.judge(context.WithoutCancel(ctx), s) != nil {
		return last
	}
	return s.result(reader.all, nil) // The Monitor adds no faults of the archive as a whole.
}
