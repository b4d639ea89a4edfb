package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
)

// A holdCommand implements both hold and release. A hold protects a recording, or every recording of a date, from deletion,
// for example during a legal case.
//
// A prune of the bucket sees only the holds that the bucket has. So each change is made in the archive first, and then
// uploaded, and the command fails if the upload does.
type holdCommand struct {
	*env
	Reason reasonText `name:"reason" arg:"TEXT" help:"The reason, for the audit log."`

	isRelease bool
}

// holdAdvice tells the user how to make a change in the bucket itself.
const holdAdvice = "repeat the command with the URL of the bucket as --archive"

// complete adds to spec the flag and the call that hold and release share.
func (c *holdCommand) complete(spec command) command {
	spec.groups = []string{"Flags: reason"}
	spec.flags = c
	spec.run = c.run
	return spec
}

func (c *holdCommand) run(ctx context.Context, names []string) error {
	if slices.ContainsFunc(names, store.MeansTime) { // A name is a date or "latest".
		return c.withArchive(func(a *store.Archive) error { return c.changeDay(ctx, a, names) })
	}
	return c.withNamed(names, func(a *store.Archive) error {
		selection, err := c.loadRecordings(a, names)
		if err != nil {
			return err
		}
		return forEach(ctx, c.env, selection.Views, func(v *store.View) error { return c.changeOne(ctx, v) })
	})
}

// A reasonText is a user's reason for the audit log.
type reasonText string

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *reasonText) UnmarshalText(text []byte) error {
	if len(text) > store.MaxReason {
		return fmt.Errorf("want a text of 1 to %d bytes", store.MaxReason)
	}
	*r = reasonText(text)
	return nil
}

func (r reasonText) isSet() bool { return strings.TrimSpace(string(r)) != "" }

// changeOne holds or releases a recording that the user has named.
func (c *holdCommand) changeOne(ctx context.Context, v *store.View) error {
	a, ref := v.Archive(), v.Ref()
	change := a.Hold
	if c.isRelease {
		change = a.Release
	}
	// ErrOnHold means that the hold exists already. It is uploaded nevertheless, because the first attempt may have failed at
	// the upload.
	changeErr := change(ref, string(c.Reason), who())
	if changeErr != nil && !errors.Is(changeErr, store.ErrOnHold) {
		return changeErr
	}
	info := v.Info()
	state := "released"
	if info.Hold != nil {
		state = "on hold"
	}
	if info.Hold != nil && c.isRelease {
		state = fmt.Sprintf("still on hold for %q", info.Hold.Reason)
	}
	if err := c.uploadHold(ctx, v); err != nil {
		return fmt.Errorf("%v is %s in this archive, but not in its bucket: %w; %s", ref, state, err, holdAdvice)
	}
	if changeErr != nil {
		return changeErr
	}
	return c.printResult(info, func(io.Writer) { c.notef("%v is %s%s", ref, state, describePruned(info)) })
}

// describePruned says if a hold has come too late for some messages.
func describePruned(i store.Info) string {
	if i.Hold == nil || i.PrunedMessages == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s kept, %s pruned before the hold)", term.Count(i.Messages, "message"), term.Comma(i.PrunedMessages))
}

// uploadHold uploads a hold or a release, and fails unless the bucket is known to have it. In two cases it only prints a
// note: for a release when no bucket is configured, and for an archive that no longer uploads.
func (c *holdCommand) uploadHold(ctx context.Context, v *store.View) error {
	var err error
	isHeld, hasBucket := v.Protection().Hold != nil, c.cfg.URL != ""
	if isHeld || hasBucket {
		err = bucket.UploadHold(ctx, v)
	}
	wasUploaded := slices.ContainsFunc(v.Segments(), func(f store.File) bool {
		isOfThisDirectory := f.Rank == 0 // If the archive is a bucket, its nodes have the ranks from 1 on.
		return f.State == store.Uploaded && isOfThisDirectory
	})
	if err == nil && !hasBucket && (wasUploaded || v.Archive().Uploads()) {
		c.notef("moldtape: this command has no --config that names the bucket, so it has not changed the bucket; %s", holdAdvice)
	}
	return err
}

// A holdResult is an element of `hold DATE --json` and `release DATE --json`.
type holdResult struct {
	store.Info             // after the command
	Before     *store.Hold `json:"hold_before"`
	Error      string      `json:"error,omitempty"`
}

// changeDay holds or releases each recording of a day. A failure does not stop the others.
func (c *holdCommand) changeDay(ctx context.Context, a *store.Archive, names []string) error {
	// A hold covers all that the date has: also the raw copies of single lines (WithCopies), and the recordings that count for
	// no verdict (WithVoid). The date may have no recording yet (WithEmptyDays).
	selection, err := c.findRecordings(a, span.Request{Names: names, WithCopies: true, WithVoid: true, WithEmptyDays: true})
	if err != nil {
		return err
	}
	changes, err := c.changeSelected(a, selection)
	if err != nil {
		return err
	}
	const isList = true // With --json, even a single result is printed as a list.
	endList := c.collectResults(isList)
	defer endList()
	// The uploads come last, so that a slow bucket delays no hold.
	emptyErr := c.finishEmptyDays(ctx, a, selection.Days)
	err = forEach(ctx, c.env, selection.Views, func(v *store.View) error {
		return c.finishChange(ctx, v, changes[slices.Index(selection.Views, v)])
	})
	return cmp.Or(err, emptyErr)
}

// finishEmptyDays reports and uploads the change of the dates without a recording. In the bucket, another node may have one.
func (c *holdCommand) finishEmptyDays(ctx context.Context, a *store.Archive, days []span.Day) error {
	empty := slices.DeleteFunc(slices.Clone(days), func(d span.Day) bool { return d.HasRecordings })
	if len(empty) == 0 {
		return nil
	}
	state := "is on hold. It has no recording yet; the hold covers what is recorded, fetched or imported later."
	if c.isRelease {
		state = "is released. It has no recording."
	}
	for _, d := range empty {
		c.notef("%s %s", path.Join(d.Channel, d.Date), state)
	}
	if err := bucket.UploadLog(ctx, a); err != nil {
		return fmt.Errorf("this archive is changed, but its bucket is not: %w; %s", err, holdAdvice)
	}
	return nil
}

// changeSelected holds or releases the selected dates, and then their recordings. A date has a hold of its own, which covers
// the recordings that it gains later. That is changed first, because a writer may add one meanwhile. The result has one change
// for each of s.Views.
func (c *holdCommand) changeSelected(a *store.Archive, s span.Selection) ([]retention.HoldChange, error) {
	reason := string(c.Reason)
	if !c.isRelease {
		if err := retention.HoldDates(a, s, reason, who()); err != nil {
			return nil, err
		}
		return retention.HoldDay(a, s.Views, reason, who()), nil
	}
	kept, err := retention.ReleaseDates(a, s, reason, who())
	if err != nil {
		return nil, err
	}
	for _, h := range kept {
		c.notef("moldtape: %s stays on hold for %q, apart from the recordings that are released now", h.Name(), h.Reason)
	}
	return retention.ReleaseDay(a, s, reason, who()), nil
}

// finishChange uploads and prints the change of one recording of a day.
func (c *holdCommand) finishChange(ctx context.Context, v *store.View, change retention.HoldChange) error {
	if change.Err == nil {
		if err := c.uploadHold(ctx, v); err != nil {
			change.Err = fmt.Errorf("its bucket does not show that: %w; %s", err, holdAdvice)
		}
	}
	result := holdResult{Info: v.Info(), Before: change.Before}
	if change.Err != nil {
		result.Error = change.Err.Error()
	}
	_ = c.printResult(result, func(w io.Writer) { term.Fprintln(w, result) }) // Main reports a failed write.
	return change.Err
}

// String returns the line for people.
func (c holdResult) String() string {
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
