package span

import (
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// An Absence lists what a day may lack, although none of its recordings shows a loss. A channel whose capture was down all
// day has no recording that could show it, and an archive cannot tell that from a holiday. A hole (a range of missing
// messages) at the end of an earlier recording has no time, so it may reach into the day.
//
// A verification and an export of evidence report these cases.
type Absence struct {
	Date     string
	Channels []string    // these have an earlier recording, but none on the day
	Losses   []store.Ref // these are the last recordings of their channel before the day, and end with a hole

	// These recordings have a part of the day, but are void, which means that they count for no verdict.
	FromUnknownSenders []string
	Deleted            []string // by a user
	Redundant          []string // a repair has stored their messages in other recordings
}

// Absence returns what the day may lack. A Day is a date that a name has selected, and it keeps the recordings that the selection
// has considered. The selection must have used the check store.WholeLog, because only then are all earlier recordings among them.
func (day Day) Absence() Absence {
	absent := Absence{Date: day.Date}
	hasDay := map[string]bool{}
	before := map[string]*candidate{} // the last recording of each channel before the day
	// A candidate is one of those recordings, with its first and last date. Dates are YYYY-MM-DD, and compare as strings.
	for _, c := range filter(day.candidates, (*candidate).hasTimes) {
		other, hasOther := before[c.Channel]
		switch {
		case c.Deleted && c.reaches(day.Date, day.Date):
			absent.Deleted = append(absent.Deleted, c.Ref().String())
		case c.Redundant && c.reaches(day.Date, day.Date):
			absent.Redundant = append(absent.Redundant, c.Ref().String())
		case c.UnknownSender && c.reaches(day.Date, day.Date):
			absent.FromUnknownSenders = append(absent.FromUnknownSenders, c.Ref().String())
		case isSecondary(c.Info, "") || c.firstDate > day.Date: // Void recordings, raw copies of a line, and later days show nothing.
		case c.lastDate >= day.Date && !day.isSkippedBy(c):
			hasDay[c.Channel] = true
		case !hasOther || c.LastTime.After(*other.LastTime):
			before[c.Channel] = c
		}
	}
	for _, channel := range slices.Sorted(maps.Keys(before)) {
		if !hasDay[channel] {
			absent.Channels = append(absent.Channels, channel)
		}
		last := before[channel]
		// FilesOnly loads the recording without comparing it with the audit log.
		v, _ := day.archive.LoadOne(last.Ref(), store.FilesOnly) // The selection has already reported an unreadable recording.
		if v == nil {
			continue
		}
		holes := v.Holes()
		endsWithHole := len(holes) > 0 && holes[len(holes)-1].Range.Next > last.HeadSeq // HeadSeq follows the last stored message.
		if endsWithHole {
			absent.Losses = append(absent.Losses, last.Ref())
		}
	}
	return absent
}

// isSkippedBy reports whether a recording is known to have messages only before and after the day.
// One wrong arrival time would otherwise let it stand for all days up to that time.
func (day Day) isSkippedBy(c *candidate) bool {
	if c.firstDate == day.Date || c.lastDate == day.Date || c.PrunedMessages > 0 { // Pruned messages may have been of the day.
		return false
	}
	v, err := day.archive.LoadOne(c.Ref(), store.FilesOnly)
	if err != nil {
		return false
	}
	seqs, err := SeqsOfDay(v, c.history.Day(day.Date))
	return err == nil && moldcast.CountIn(v.Coverage(), seqs) == 0
}
