package cli

import (
	"cmp"
	"errors"
	"path"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
)

// withRecording opens the archive and finds the one recording that name means.
func (e *env) withRecording(name string, use func(*store.Archive, store.Ref) error) error {
	return e.withNamed([]string{name}, func(a *store.Archive) error {
		ref, err := e.findRecording(a, name)
		if err != nil {
			return err
		}
		return use(a, ref)
	})
}

// findRecording loads the one recording that name means.
func (e *env) findRecording(a *store.Archive, name string) (store.Ref, error) {
	ref, err := when.SelectOne(a, e.zone.Now(), name)
	if err != nil {
		return ref, err
	}
	if err := a.TakeInventory(ref); err != nil {
		return ref, err
	}
	e.noteSelected(a, []string{name}, ref)
	return ref, nil
}

// noteSelected says what a name such as "yesterday" has selected. It may be weeks old.
func (e *env) noteSelected(a *store.Archive, names []string, refs ...store.Ref) {
	for _, name := range names {
		if !when.MeansTime(name) {
			continue
		}
		if _, err := a.Find(name + "@1"); err == nil || errors.Is(err, store.ErrAmbiguous) {
			e.notef("%s means a time. For the session of that name, write %[1]s@1.", name)
		}
	}
	if !slices.ContainsFunc(names, func(name string) bool { return path.Base(name) == "yesterday" || path.Base(name) == "latest" }) {
		return
	}
	for _, ref := range refs {
		info := a.Loaded(ref).Info()
		e.notef("Using %v, which began at %s (%v).", ref, e.zone.Time(cmp.Or(info.FirstTime, info.Earliest)), e.zone)
	}
}

// noteAbsent says what a verdict on the recordings of a day cannot know. It also returns the
// recordings of strangers, which that verdict leaves out.
func (e *env) noteAbsent(a *store.Archive, names []string) (strangers, uncovered []string, err error) {
	for _, name := range names {
		absent, err := when.AbsentOn(a, e.zone.Now(), name)
		if err != nil {
			return nil, nil, err
		}
		strangers = append(strangers, absent.Strangers...)
		uncovered = append(uncovered, absent.Channels...)
		if len(absent.Channels) > 0 {
			e.notef("note: these channels have no recording on %s, so no verdict covers them: %s", absent.Day, term.Some(absent.Channels))
		}
		for _, ref := range absent.Losses {
			uncovered = append(uncovered, ref.String())
			e.notef("note: %v ends with a hole that may reach into %s; verify it by its name", ref, absent.Day)
		}
	}
	return strangers, uncovered, nil
}
