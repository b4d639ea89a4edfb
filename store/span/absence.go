package span

import (
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// An Absence is what a day may lack, although none of its recordings shows a loss.
// An archive cannot tell a holiday from a capture that was down, and not each hole has a time.
type Absence struct {
	Date      string
	Channels  []string    // have an earlier recording, but none on the day
	Losses    []store.Ref // are the last of their channel before the day, and end with a hole
	Strangers []string    // the recordings of strangers on the day
	Deleted   []string    // the recordings of the day that a user has deleted
	Redundant []string    // see moldcast.Provenance
}

// Absence describes a day that was selected with the check store.WholeLog.
func (day Day) Absence() Absence {
	absent := Absence{Date: day.Date}
	hasDay := map[string]bool{}
	before := map[string]dated{}
	for _, d := range only(day.infos, dated.hasTimes) {
		other, hasOther := before[d.Channel]
		switch {
		case d.Deleted && d.reaches(day.Date, day.Date):
			absent.Deleted = append(absent.Deleted, d.Ref().String())
		case d.Redundant && d.reaches(day.Date, day.Date):
			absent.Redundant = append(absent.Redundant, d.Ref().String())
		case d.UnknownSender && d.reaches(day.Date, day.Date):
			absent.Strangers = append(absent.Strangers, d.Ref().String())
		case isAside(d.Info, "") || d.first > day.Date:
		case d.last >= day.Date && !day.isSkippedBy(d):
			hasDay[d.Channel] = true
		case !hasOther || d.LastTime.After(*other.LastTime):
			before[d.Channel] = d
		}
	}
	for _, channel := range slices.Sorted(maps.Keys(before)) {
		if !hasDay[channel] {
			absent.Channels = append(absent.Channels, channel)
		}
		last := before[channel]
		v, _ := day.archive.LoadOne(last.Ref(), store.FilesOnly) // The selection has already reported an unreadable recording.
		if v == nil {
			continue
		}
		holes := v.Holes()
		if len(holes) > 0 && holes[len(holes)-1].Range.Next > last.HeadSeq {
			absent.Losses = append(absent.Losses, last.Ref())
		}
	}
	return absent
}

// isSkippedBy reports whether a recording is known to have messages only before and after the day.
// One wrong arrival time would otherwise let it stand for all days up to that time.
func (day Day) isSkippedBy(d dated) bool {
	if d.first == day.Date || d.last == day.Date || d.PrunedMessages > 0 {
		return false
	}
	v, err := day.archive.LoadOne(d.Ref(), store.FilesOnly)
	if err != nil {
		return false
	}
	seqs, err := SeqsOfDay(v, d.history.Day(day.Date))
	return err == nil && moldcast.CountIn(v.Coverage(), seqs) == 0
}
