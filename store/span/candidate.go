package span

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// A candidate is a recording that a name such as "latest" or "2026-12-23" may mean. Its times are converted to dates once,
// because each channel has its own days: with trading hours, a date need not begin at midnight. All dates are YYYY-MM-DD, so
// they are compared as strings.
//
// Two kinds of recordings are usually not meant. A void one is deleted, redundant, or from an unknown sender. A line copy is a
// raw recording of one line (A or B), which has a channel name of its own, beside the recording of the merged lines.
//
// Lists hold pointers, because a candidate is large and a selection filters those of the whole archive several times.
type candidate struct {
	store.Info
	firstDate, lastDate string        // both are empty if the recording has no times
	history             hours.History // the trading hours of its channel
}

// candidatesOf returns the recordings of a channel, or of all channels for "". word is "latest", "yesterday" or a date. For
// "latest", their times are those of the stored messages. Otherwise they also include pruned and lost messages, which belong
// to their day too.
//
// A selector is the state of one call of Select. It embeds the Request, and has the trading hours of all channels.
func (s *selector) candidatesOf(all []store.Info, channel, word string) []*candidate {
	candidates := make([]*candidate, len(all))
	s.times = map[store.Ref]store.Times{}
	for i, info := range all {
		c := &candidate{Info: info, history: s.calendars.Of(info.BaseChannel())}
		if word != "latest" {
			c.FirstTime, c.LastTime = c.Earliest, c.Latest
		}
		if c.FirstTime != nil {
			c.firstDate = c.history.DayAt(*c.FirstTime).Date
			c.lastDate = max(c.firstDate, c.history.DayAt(*c.LastTime).Date)
		}
		// From s.times, loadNearDay picks the recordings just before and after the day. A void one must not take their place.
		if c.FirstTime != nil && !c.IsVoid() {
			s.times[c.Ref()] = store.Times{From: moldcast.StampOf(*c.FirstTime), To: moldcast.StampOf(*c.LastTime)}
		}
		candidates[i] = c
	}
	return filter(candidates, func(c *candidate) bool { return channel == "" || c.In(channel) })
}

func (c *candidate) hasTimes() bool { return c.firstDate != "" }

// reaches reports whether the recording has a part in the days from first to last.
func (c *candidate) reaches(first, last string) bool {
	return c.hasTimes() && c.firstDate <= last && first <= c.lastDate
}

// isCopyOf reports whether the line copy c was recorded beside o, in the same channel and at the same time.
func (c *candidate) isCopyOf(o *candidate) bool {
	overlaps := !c.FirstTime.After(*o.LastTime) && !o.FirstTime.After(*c.LastTime)
	return overlaps && !o.LineCopy && o.In(c.BaseChannel())
}

// filter returns a new list with the candidates that keep accepts.
func filter(candidates []*candidate, keep func(*candidate) bool) []*candidate {
	return slices.DeleteFunc(slices.Clone(candidates), func(c *candidate) bool { return !keep(c) })
}

// isSecondary reports whether a name with this channel passes over a recording: it is void, or it is a line copy whose own
// channel is not named.
func isSecondary(i store.Info, channel string) bool {
	return i.IsVoid() || i.LineCopy && i.Channel != channel
}

// primaryOf returns the candidates that decide what "latest" and the dates mean: those that have times and are not
// secondary. They are sorted by channel, unit and time. A unit is a numbered part of a divided feed, and unit 2 precedes unit 10.
func primaryOf(candidates []*candidate, channel string) []*candidate {
	primary := filter(candidates, func(c *candidate) bool { return c.hasTimes() && !isSecondary(c.Info, channel) })
	// A fixture repeats messages of the venue's feed, so beside real recordings it counts only if its channel is named.
	if ofVenue := filter(primary, func(c *candidate) bool { return !c.IsFixture }); len(ofVenue) > 0 {
		primary = ofVenue
	}
	// A recording with only the heartbeats of a night must not hide the recording of the day before.
	if busy := slices.DeleteFunc(slices.Clone(primary), (*candidate).IsIdle); len(busy) > 0 {
		primary = busy
	}
	slices.SortStableFunc(primary, func(a, b *candidate) int {
		byTime := a.FirstTime.Compare(*b.FirstTime)
		return cmp.Or(cmp.Compare(a.BaseChannel(), b.BaseChannel()), cmp.Compare(a.Unit, b.Unit), byTime)
	})
	return primary
}

// withoutVoid leaves out the void recordings, unless the request has WithVoid.
func (s *selector) withoutVoid(candidates []*candidate) []*candidate {
	return filter(candidates, func(c *candidate) bool { return s.WithVoid || !c.IsVoid() })
}

// addCopies adds the line copies that were recorded beside the selected recordings, if the request has WithCopies.
func (s *selector) addCopies(selected, candidates []*candidate) []*candidate {
	if !s.WithCopies {
		return selected
	}
	copies := filter(candidates, func(c *candidate) bool { return c.LineCopy && c.hasTimes() })
	return append(selected, filter(copies, func(c *candidate) bool { return slices.ContainsFunc(selected, c.isCopyOf) })...)
}
