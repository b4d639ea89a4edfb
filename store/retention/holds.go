package retention

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// A HoldChange is what Hold or Release has done to one recording.
type HoldChange struct {
	View   *store.View
	Before store.Holds // its holds before the call
	Err    error
}

// Hold places a hold on each date and each recording that a user has named. The hold of a date also goes to its recordings,
// now and when the date gains more. That of a session without a take goes to all its takes.
// A failure for one recording does not stop the others.
func Hold(a *store.Archive, s span.Selection, reason, by string) ([]HoldChange, error) {
	for _, d := range s.Days {
		if d.IsChannelUnknown { // A mistyped channel would protect nothing.
			return nil, fmt.Errorf("%w; to cover a new channel, hold the date without a channel", a.NotFound(d.Name()))
		}
	}
	changes := unchanged(s.Views)
	// The dates come first, because a writer may add a recording meanwhile.
	for _, d := range s.Days {
		if err := a.HoldDate(store.DateHold{Channel: d.Channel, Date: d.Date, Reason: reason}, s.Calendars.Now.Location(), by); err != nil {
			return nil, err
		}
	}
	place := func(c *HoldChange, name string) {
		if err := a.Hold(c.View.Ref(), store.Hold{Reason: reason, By: by, Of: name}); !errors.Is(err, store.ErrOnHold) {
			c.Err = errors.Join(c.Err, err)
		}
	}
	for i, v := range s.Views {
		for _, name := range namesOf(s, v) {
			place(&changes[i], name)
		}
		for _, ref := range s.LaterTakes[v.Ref()] {
			take, err := a.LoadOne(ref, store.OwnLines)
			if err != nil {
				changes[i].Err = errors.Join(changes[i].Err, err)
				continue
			}
			place(changeOf(&changes, take), v.Ref().String())
		}
	}
	return changes, nil
}

// changeOf finds the change of a recording, and adds one if there is none.
func changeOf(changes *[]HoldChange, v *store.View) *HoldChange {
	i := slices.IndexFunc(*changes, func(c HoldChange) bool { return c.View == v })
	if i < 0 {
		i = len(*changes)
		*changes = append(*changes, HoldChange{View: v, Before: v.Protection().Holds})
	}
	return &(*changes)[i]
}

func unchanged(views []*store.View) (changes []HoldChange) {
	for _, v := range views {
		changes = append(changes, HoldChange{View: v, Before: v.Protection().Holds})
	}
	return changes
}

// namesOf returns the dates by which a user has selected a recording, or else its own name.
func namesOf(s span.Selection, v *store.View) (names []string) {
	ref := v.Ref()
	for _, d := range s.Days {
		if slices.Contains(s.Dates[ref], d.Date) && ref.MayBeIn(d.Channel) {
			names = append(names, d.Name())
		}
	}
	if names == nil {
		return []string{ref.String()}
	}
	return names
}
