package retention

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file places and ends the holds of whole days, for `moldtape hold` and `moldtape release` with a date. A hold forbids
// any deletion, and there are two kinds. The hold of a recording protects one that exists (HoldDay, ReleaseDay). The hold of
// a date also covers the recordings that the date gains later (HoldDates, ReleaseDates).
//
// A deletion cannot be undone, so a release keeps each hold that another day or another legal case may need. The reason of a
// hold identifies its case.

// A HoldChange is what HoldDay or ReleaseDay has done to one recording.
type HoldChange struct {
	Ref    store.Ref
	Before *store.Hold // its own hold before the call
	Err    error       // nil if the recording is now as requested
}

// ownHold returns the hold of a recording, or nil. It ignores a borrowed hold. That belongs to another take (another
// recording of the same session), and protects this one too because it may have the same messages.
func ownHold(v *store.View) *store.Hold {
	if p := v.Protection(); !p.Borrowed {
		return p.Hold
	}
	return nil
}

// HoldDay holds the recordings of a day. An existing hold keeps its reason, and
// a failure does not stop the others.
func HoldDay(a *store.Archive, views []*store.View, reason, by string) (changes []HoldChange) {
	for _, v := range views {
		ref := v.Ref()
		c := HoldChange{Ref: ref, Before: ownHold(v)}
		// Hold is called even if a hold exists, so that it is placed again if the audit log has lost it.
		kept := reason
		if c.Before != nil {
			kept = c.Before.Reason
		}
		if err := a.Hold(ref, cmp.Or(kept, reason), by); err != nil && !errors.Is(err, store.ErrOnHold) {
			c.Err = err
		} else if kept != reason {
			c.Err = errors.New("a recording has only one hold, so note that your case needs this one too")
		}
		changes = append(changes, c)
	}
	return changes
}

// HoldDates makes the dates of a selection cover the recordings that they gain later.
// It refuses an unknown channel, because a mistyped one would protect nothing.
func HoldDates(a *store.Archive, s span.Selection, reason, by string) error {
	for _, d := range s.Days {
		if d.IsChannelUnknown {
			return fmt.Errorf("%w; to cover a new channel, hold the date without a channel", a.NotFound(d.Channel+"/"+d.Date))
		}
	}
	for _, d := range s.Days {
		if err := a.HoldDate(store.DateHold{Channel: d.Channel, Date: d.Date, Reason: reason}, s.Calendars.Now.Location(), by); err != nil {
			return err
		}
	}
	return nil
}

// ReleaseDates ends the holds of the selected dates themselves, so that they cover no further recordings.
// A date without a channel also ends those of single channels, unless the holds have different reasons.
// The result has the holds of these dates that stay. It changes nothing if a date has neither a recording nor a hold to end.
func ReleaseDates(a *store.Archive, s span.Selection, reason, by string) (kept []store.DateHold, err error) {
	all, err := a.DateHolds()
	if err != nil {
		return nil, err
	}
	var ending []store.DateHold
	for _, day := range s.Days {
		before := len(ending)
		holds := slices.DeleteFunc(slices.Clone(all), func(h store.DateHold) bool { return h.Date != day.Date })
		isOneCase := !slices.ContainsFunc(holds, func(h store.DateHold) bool { return h.Reason != holds[0].Reason })
		for _, h := range holds {
			isMeant := h.Channel == day.Channel || day.Channel == "" && isOneCase
			if isMeant {
				ending = append(ending, h)
			} else {
				kept = append(kept, h)
			}
		}
		endsNoHold := len(ending) == before
		if !day.HasRecordings && endsNoHold {
			return nil, fmt.Errorf("%s has no recording, and no hold under that name; `moldtape sessions` lists the dates on hold", path.Join(day.Channel, day.Date))
		}
	}
	for _, h := range ending {
		if err := a.ReleaseDate(h, reason, by); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// ReleaseDay releases the recordings of a day. A recording has only one hold, even
// if two cases need it. So it ends no hold that may serve another day or another case.
func ReleaseDay(a *store.Archive, day span.Selection, reason, by string) []HoldChange {
	const advice = "release it by its name if no case needs it"
	changes := make([]HoldChange, len(day.Views))
	var ofDay []*HoldChange
	reasons := map[string]bool{}
	for i, v := range day.Views {
		ref := v.Ref()
		c := &changes[i]
		*c = HoldChange{Ref: ref, Before: ownHold(v)}
		date := day.Calendars.OnlyDateOf(v.Info()) // It is "" if the recording may reach into several dates.
		isSelectedWhole := day.Dates[ref] == nil   // Dates has the dates by which the user has selected a recording.
		isNamed := isSelectedWhole || slices.Contains(day.Dates[ref], date)
		switch {
		case c.Before == nil: // There is no hold to end.
		case date != "" && isNamed:
			ofDay = append(ofDay, c)
			reasons[c.Before.Reason] = true
		default:
			c.Err = errors.New("it may have a part of another day; " + advice)
		}
	}
	for _, c := range ofDay {
		if len(reasons) > 1 {
			c.Err = errors.New("the holds of this day have different reasons; " + advice)
		} else {
			c.Err = a.Release(c.Ref, reason, by)
		}
	}
	// A recording that is still protected after its release must not be reported as released.
	for i, c := range changes {
		if c.Err == nil && day.Views[i].Protection().Hold != nil {
			changes[i].Err = errors.New("the hold belongs to another take, which may have the same messages, or to another case")
		}
	}
	return changes
}
