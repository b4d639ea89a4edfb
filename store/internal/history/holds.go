package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Hold is a user's order to delete nothing of a recording or a date, for example during a legal case. Each hold stands
// alone: its reason and the name on which it was placed identify it, and a release ends no other.
type Hold struct {
	Reason string    `json:"reason"`
	By     string    `json:"by,omitempty"`
	Time   time.Time `json:"time"`

	// Of is what the user has put on hold: this recording, one that it replaces, or a date such as itch/2026-12-23.
	// Older archives lack it.
	Of string `json:"of,omitempty"`
}

// Is reports whether both values describe one hold.
func (h Hold) Is(o Hold) bool { return h.Reason == o.Reason && h.Of == o.Of }

// Origin returns the name on which a hold of a recording was placed.
func (h Hold) Origin(recording string) string { return cmp.Or(h.Of, recording) }

// Holds are those of one recording, in the order in which they were placed. No method changes its receiver, so readers share
// a list without a lock.
type Holds []Hold

// Has reports whether the list has a hold.
func (l Holds) Has(h Hold) bool { return slices.ContainsFunc(l, h.Is) }

// First returns the oldest hold, or nil.
func (l Holds) First() *Hold {
	if len(l) == 0 {
		return nil
	}
	return &l[0]
}

// With adds the holds that the list lacks.
func (l Holds) With(more ...Hold) Holds {
	for _, h := range more {
		if !l.Has(h) {
			l = append(slices.Clip(l), h)
		}
	}
	return l
}

// Without removes a hold.
func (l Holds) Without(h Hold) Holds { return slices.DeleteFunc(slices.Clone(l), h.Is) }

// Describe lists the holds of a recording for people. It says where each one was placed, unless that is the recording itself.
func (l Holds) Describe(recording string) string {
	var parts []string
	for _, h := range l {
		if h.Of == "" && slices.ContainsFunc(l, func(o Hold) bool { return o.Of != "" && o.Reason == h.Reason }) {
			continue // The other entry describes this hold of an older archive better.
		}
		part := fmt.Sprintf("%q", h.Reason)
		if h.Origin(recording) != recording {
			part += " (a hold of " + h.Of + ")"
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, " and ")
}

// Hold returns the hold that an entry with the event AuditHold places.
func (e AuditEntry) Hold() Hold { return Hold{Reason: e.Reason, By: e.By, Time: e.Time, Of: e.Of} }

// Releases reports whether an entry ends a hold of the recording or date that it names. The releases of older archives do not
// say which hold they end, and end all.
func (e AuditEntry) Releases(h Hold) bool {
	isRelease := e.Event == AuditRelease || e.Event == AuditReleaseDate || e.Event == AuditHoldEnded
	return isRelease && (e.Ends == nil || e.Ends.Is(h))
}

// HoldsByName has the holds of each recording that has any.
type HoldsByName map[string]Holds

// Apply places or ends a hold of a name, if e is such an entry.
func (m HoldsByName) Apply(name string, e AuditEntry) {
	if e.Event == AuditHold {
		m[name] = m[name].With(e.Hold())
		return
	}
	m.End(name, e.Releases)
}

// End removes the holds of a name that have ended.
func (m HoldsByName) End(name string, hasEnded func(Hold) bool) {
	if left := slices.DeleteFunc(slices.Clone(m[name]), hasEnded); len(left) > 0 {
		m[name] = left
	} else {
		delete(m, name)
	}
}
