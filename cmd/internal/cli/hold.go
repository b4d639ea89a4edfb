package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

func newHoldCommand(e *env) command {
	return changeHold(e, holdRequest{}, command{
		use:     "hold RECORDING --reason TEXT",
		writes:  true,
		short:   "Protect a recording or a day from prune and from the retention of a capture.",
		long:    "A date selects every recording that has a part of that day. An existing hold keeps its reason.",
		example: "moldtape hold itch/000007525B --reason 'case 2026-17'\nmoldtape hold itch/2026-12-23 --reason 'case 2026-18'",
	})
}

func newReleaseCommand(e *env) command {
	return changeHold(e, holdRequest{isRelease: true}, command{
		use:    "release RECORDING --reason TEXT",
		writes: true,
		short:  "End the hold of a recording or a day.",
		long: `A date ends no hold of a recording that also has a part of another day, and none if the holds have different reasons.
Release those recordings by their names.`,
		example: "moldtape release itch/000007525B --reason 'case closed'\nmoldtape release itch/2026-12-23 --reason 'wrong day'",
	})
}

const holdAdvice = "repeat the command with the URL of the bucket as --archive"

// A holdRequest is what hold or release does to each recording.
type holdRequest struct {
	isRelease bool
	reason    string
}

// changeHold adds to c the flag and the call that hold and release share.
func changeHold(e *env, request holdRequest, c command) command {
	var f struct {
		Reason string `name:"reason" help:"The reason, for the audit log."`
	}
	c.groups = []string{"Flags: reason"}
	c.flags = &f
	c.run = func(ctx context.Context, args []string) error {
		if strings.TrimSpace(f.Reason) == "" || len(f.Reason) > store.MaxReason {
			return usagef("--reason: want a text of 1 to %d bytes", store.MaxReason)
		}
		request.reason = f.Reason
		return e.withNamed(args, func(a *store.Archive) error {
			if when.MeansTime(args[0]) {
				return changeDay(ctx, e, a, args[0], request)
			}
			ref, err := e.findRecording(a, args[0])
			if err != nil {
				return err
			}
			return changeOne(ctx, e, a, ref, request)
		})
	}
	return c
}

// changeOne holds or releases a recording that the user has named.
func changeOne(ctx context.Context, e *env, a *store.Archive, ref store.Ref, request holdRequest) error {
	change := a.Hold
	if request.isRelease {
		change = a.Release
	}
	// A repeated hold is uploaded too, because the first attempt may have failed at that.
	changeErr := change(ref, request.reason, who())
	if changeErr != nil && !errors.Is(changeErr, store.ErrOnHold) {
		return changeErr
	}
	info := a.Loaded(ref).Info()
	state := "released"
	if info.Hold != nil {
		state = "on hold"
	}
	if err := uploadHold(ctx, e, a.Loaded(ref)); err != nil {
		if changeErr != nil {
			state = "on hold already"
		}
		return fmt.Errorf("%v is %s in this archive, but not in its bucket: %w; %s", ref, state, err, holdAdvice)
	}
	if changeErr != nil {
		return changeErr
	}
	return e.printResult(info, func(io.Writer) { e.notef("%v is %s%s", ref, state, describePruned(info)) })
}

// describePruned says if a hold has come too late for some messages.
func describePruned(i store.Info) string {
	if i.Hold == nil || i.PrunedMessages == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s kept, %s pruned before the hold)", term.Count(i.Messages, "message"), term.Comma(i.PrunedMessages))
}

// uploadHold brings a hold or a release to the bucket. It fails unless that is known to be
// there. A note is enough for a release without a bucket, and for an archive that has stopped uploading.
func uploadHold(ctx context.Context, e *env, v *store.View) error {
	var err error
	if v.Protection().Hold != nil || e.cfg.URL != "" {
		err = bucket.UploadHold(ctx, v)
	}
	wasUploaded := slices.ContainsFunc(v.Segments(), func(f store.File) bool { return f.State == store.Uploaded && f.Rank == 0 })
	if err == nil && e.cfg.URL == "" && (wasUploaded || v.Archive().Uploads()) {
		e.notef("moldtape: this command has no --config that names the bucket, so it has not changed the bucket; %s", holdAdvice)
	}
	return err
}

// A holdChange is an element of `hold DATE --json` and `release DATE --json`.
type holdChange struct {
	store.Info             // after the command
	Before     *store.Hold `json:"hold_before"`
	Error      string      `json:"error,omitempty"`
}

// changeDay holds or releases each recording of a day. A failure does not stop the others.
func changeDay(ctx context.Context, e *env, a *store.Archive, name string, request holdRequest) error {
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
		errs = releaseAll(e, a, refs, request.reason)
	} else {
		errs = holdAll(a, refs, request.reason)
	}
	failed := 0
	for i, ref := range refs { // The uploads come last, so that a slow bucket delays no hold.
		if err := finishChange(ctx, e, a.Loaded(ref), request, errs[i]); err != nil {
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
func releaseAll(e *env, a *store.Archive, refs []store.Ref, reason string) []error {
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
func finishChange(ctx context.Context, e *env, v *store.View, request holdRequest, changeErr error) error {
	if changeErr != nil {
		return changeErr
	}
	if request.isRelease && v.Protection().Hold != nil {
		return errors.New("the hold belongs to another take, which may have the same messages")
	}
	if err := uploadHold(ctx, e, v); err != nil {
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
