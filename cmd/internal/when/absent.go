package when

import (
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// Absent is what a day may lack, although none of its recordings shows a loss.
type Absent struct {
	Day       string
	Channels  []string    // have an earlier recording, but none on the day
	Losses    []store.Ref // are the last of their channel before the day, and end with a hole
	Strangers []string    // the recordings of strangers on the day; for "yesterday", also since then
}

// AbsentOn describes the day that a date or "yesterday" means. Other names give the zero value.
// An archive cannot tell a holiday from a capture that was down, and not each hole has a time.
func AbsentOn(a *store.Archive, now time.Time, name string) (Absent, error) {
	day, err := DayOf(a, now, name)
	if err != nil || day == "" {
		return Absent{}, err
	}
	s := selector{archive: a, now: now, wholeDays: true}
	infos, err := s.ofChannel(name)
	if err != nil {
		return Absent{}, err
	}
	absent := Absent{Day: day}
	hasDay := map[string]bool{}
	before := map[string]store.Info{}
	for _, info := range s.timed(infos, day) {
		other, hasOther := before[info.Channel]
		switch {
		case info.Stranger:
			beginsInTime := DateIn(name) == "" || dayIn(now.Location(), info.FirstTime) <= day
			if beginsInTime && dayIn(now.Location(), info.LastTime) >= day {
				absent.Strangers = append(absent.Strangers, info.Ref().String())
			}
		case info.LineCopy || dayIn(now.Location(), info.FirstTime) > day:
		case dayIn(now.Location(), info.LastTime) >= day && !skipsDay(a.Loaded(info.Ref()), day, now.Location()):
			hasDay[info.Channel] = true
		case !hasOther || info.LastTime.After(*other.LastTime):
			before[info.Channel] = info
		}
	}
	for _, channel := range slices.Sorted(maps.Keys(before)) {
		if !hasDay[channel] {
			absent.Channels = append(absent.Channels, channel)
		}
		last := before[channel]
		holes := a.Loaded(last.Ref()).Holes()
		if len(holes) > 0 && holes[len(holes)-1].Range.Next > last.HeadSeq {
			absent.Losses = append(absent.Losses, last.Ref())
		}
	}
	return absent, nil
}

// skipsDay reports whether a recording is known to have messages only before and after a day.
// One wrong arrival time would otherwise let it stand for all days up to that time.
func skipsDay(v *store.View, day string, zone *time.Location) bool {
	info := v.Info()
	isInner := info.Earliest != nil && dayIn(zone, info.Earliest) < day && day < dayIn(zone, info.Latest)
	if !isInner || info.PrunedMessages > 0 {
		return false
	}
	for f := range v.Files() {
		counts, err := v.Traffic(f)
		if err != nil {
			return false
		}
		for _, second := range counts.Seconds {
			if dayIn(zone, new(time.Unix(second.Unix, 0))) == day {
				return false
			}
		}
	}
	return true
}
