package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
)

// A holdChange is an element of `hold DATE --json` and `release DATE --json`.
type holdChange struct {
	store.Info             // after the command
	Before     *store.Hold `json:"hold_before"`
	Error      string      `json:"error,omitempty"`
}

// changeDay holds or releases each recording of a day. A failure does not stop the others.
func (e *env) changeDay(ctx context.Context, a *store.Archive, name string, request holdRequest) error {
	refs, err := when.SelectDays(a, e.zone.Now(), name)
	if err != nil {
		return err
	}
	e.noteSelected(a, []string{name}, refs...)
	changes := make([]holdChange, len(refs))
	for i, ref := range refs {
		changes[i].Before = ownHold(a.Loaded(ref))
	}
	var errs []error
	if request.isRelease {
		errs = e.releaseAll(a, refs, request.reason)
	} else {
		errs = holdAll(a, refs, request.reason)
	}
	failed := 0
	for i, ref := range refs { // The uploads come last, so that a slow bucket delays no hold.
		if err := e.finishChange(ctx, a.Loaded(ref), request, errs[i]); err != nil {
			changes[i].Error = err.Error()
			failed++
		}
		changes[i].Info = a.Loaded(ref).Info()
	}
	if !request.isRelease && when.DateIn(name) >= e.zone.Now().Format(time.DateOnly) {
		e.notef("moldtape: %s is not over; repeat the command afterwards, for the recordings that begin later", when.DateIn(name))
	}
	err = e.printResult(changes, func(w io.Writer) {
		for _, c := range changes {
			term.Fprintln(w, c.describe())
		}
	})
	if failed > 0 {
		return cmp.Or(ctx.Err(), fmt.Errorf("%s: the command has failed for %d of %d recordings", name, failed, len(refs)))
	}
	return err
}

// ownHold ignores a hold that a recording has borrowed from another take.
func ownHold(v *store.View) *store.Hold {
	if p := v.Protection(); !p.Borrowed {
		return p.Hold
	}
	return nil
}

// holdAll returns an error or nil for each recording.
func holdAll(a *store.Archive, refs []store.Ref, reason string) []error {
	errs := make([]error, len(refs))
	for i, ref := range refs {
		// A hold that the audit log has lost is placed again, and must keep its reason.
		hold := cmp.Or(ownHold(a.Loaded(ref)), &store.Hold{Reason: reason})
		if err := a.Hold(ref, cmp.Or(hold.Reason, reason), who()); !errors.Is(err, store.ErrOnHold) {
			errs[i] = err
		}
		if errs[i] == nil && hold.Reason != reason {
			errs[i] = errors.New("a recording has only one hold, so note that your case needs this one too")
		}
	}
	return errs
}

// releaseAll returns an error or nil for each recording. A recording has only one hold,
// even if two cases need it. So a date ends no hold that may serve another day or case.
func (e *env) releaseAll(a *store.Archive, refs []store.Ref, reason string) []error {
	const advice = "release it by its name if no case needs it"
	reasons := map[string]bool{}
	for _, ref := range refs {
		v := a.Loaded(ref)
		if hold := ownHold(v); hold != nil && when.IsWithinOneDay(v.Info(), e.zone.Location) {
			reasons[hold.Reason] = true
		}
	}
	errs := make([]error, len(refs))
	for i, ref := range refs {
		switch v := a.Loaded(ref); {
		case ownHold(v) == nil:
		case !when.IsWithinOneDay(v.Info(), e.zone.Location):
			errs[i] = errors.New("it may have a part of another day; " + advice)
		case len(reasons) > 1:
			errs[i] = errors.New("the holds of this day have different reasons; " + advice)
		default:
			errs[i] = a.Release(ref, reason, who())
		}
	}
	return errs
}

// finishChange uploads a change that has succeeded. It also does so for one that was made
// earlier, because that attempt may have failed at the upload.
func (e *env) finishChange(ctx context.Context, v *store.View, request holdRequest, changeErr error) error {
	if changeErr != nil {
		return changeErr
	}
	if request.isRelease && v.Protection().Hold != nil {
		return errors.New("the hold belongs to another take, which may have the same messages")
	}
	if err := e.uploadHold(ctx, v); err != nil {
		return fmt.Errorf("its bucket does not show that: %w; %s", err, holdAdvice)
	}
	return nil
}

func (c holdChange) describe() string {
	var state string
	switch {
	case c.Hold != nil && c.Before != nil:
		state = fmt.Sprintf("stays on hold for %q", c.Hold.Reason)
	case c.Hold != nil:
		state = "is on hold"
	case c.Before != nil:
		state = fmt.Sprintf("is released from the hold for %q", c.Before.Reason)
	default:
		state = "is not on hold"
	}
	state += describePruned(c.Info)
	if c.Error != "" {
		state += ": " + c.Error
	}
	return fmt.Sprintf("%v %s", c.Ref(), state)
}
