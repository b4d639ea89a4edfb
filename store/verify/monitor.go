package verify

import (
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
)

// A Monitor finds the recent days that fail although no recording shows a fault, such as one on which both
// lines died. It judges a day again only when its recordings change. The zero value is ready for one goroutine.
type Monitor struct{ judged map[resultKey]result }

// Unproved returns the days that have closed since some time, and whose hours are not covered. They
// are in the order of their dates. Time before a channel got its hours does not count.
// A day that cannot be read keeps its last result.
func (m *Monitor) Unproved(ctx context.Context, a *store.Archive, all store.Overview, since time.Time) (unproved []*Day) {
	calendars, _ := store.ReadCalendars(a, a.Options().Clock().UTC(), store.Indexed) // A damaged audit log is a fault of the recordings.
	if len(calendars.Stored) == 0 {
		return nil
	}
	weekBefore := since.AddDate(0, 0, -7) // It shows which units are expected.
	all.Outlines = slices.DeleteFunc(slices.Clone(all.Outlines), func(x *store.Outline) bool { return latest(x.Info).Before(weekBefore) })
	p := newPlant(calendars, all.Infos())
	reader := newFactReader(a, nil)
	judged := map[resultKey]result{}
	for date := since.Format(time.DateOnly); date <= hours.AddDays(p.Today(), 1); date = hours.AddDays(date, 1) {
		for _, s := range p.subjectsOf(store.Day{Date: date, HasRecordings: true}, nil) {
			if !p.mayBeUnproved(a, s, since) {
				continue
			}
			last := m.judge(ctx, reader, s)
			judged[s.key()] = last
			counts := func(o store.Outage) bool {
				return o.Cause != store.Down || o.From.After(p.Stored[s.day.Base][0].Stored)
			}
			if d := last.Day; d.Absence == NotRecorded || d.Verdict == store.Unverified && slices.ContainsFunc(d.Blind, counts) {
				unproved = append(unproved, &d)
			}
		}
	}
	m.judged = judged
	return unproved
}

// mayBeUnproved is false for an ordinary day, on which one take has messages before the open and after the close, by all clocks.
func (p *plant) mayBeUnproved(a *store.Archive, s *subject, since time.Time) bool {
	d, changes := &s.day, p.Stored[s.day.Base]
	hasClosed := len(changes) > 0 && d.To.After(changes[0].Stored) && d.To.After(since) && d.To.Before(p.Now)
	return hasClosed && !slices.ContainsFunc(p.recordings[s.day.Base], func(i store.Info) bool {
		margin := min(d.From.Sub(earliest(i)), latest(i).Sub(d.To))
		exceedsMargin := func(o judge.Offset) bool { return o.Ahead.Abs() >= margin }
		return i.Channel == d.Channel && margin > 0 && !slices.ContainsFunc(store.SourceOffsets(a.Loaded(i.Ref())), exceedsMargin)
	})
}

func (m *Monitor) judge(ctx context.Context, reader *factReader, s *subject) result {
	const settling = moldcast.Stamp(2 * time.Minute) // After the close, a missing heartbeat is not overdue at once.
	a, last := reader.archive, m.judged[s.key()]
	isFinal := stampOf(last.Time) > s.facts.Hours.To+settling || last.Verdict == store.Complete
	if _, basis := s.review(a, last); isFinal && basis == last.Basis {
		return last
	}
	if load(a, s) != nil || reader.judge(ctx, s) != nil {
		return last
	}
	return s.result(a, nil)
}
