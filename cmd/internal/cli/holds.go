package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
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
	Reason reasonText `name:"reason" arg:"TEXT" help:"The reason, such as the name of the case. It tells holds apart, and goes into the audit log."`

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
	return c.withArchive(func(a *store.Archive) error { return c.change(ctx, a, names) })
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
	isHeld, hasBucket := v.Protection().IsHeld(), c.cfg.URL != ""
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

// A holdResult is `hold --json` and `release --json`, for one recording.
type holdResult struct {
	store.Info             // after the command
	Before     *store.Hold `json:"hold_before"`
	Ended      store.Holds `json:"holds_ended,omitempty"`
	Error      string      `json:"error,omitempty"`
}

// change holds or releases the named dates and recordings. A failure for one recording does not stop the others.
func (c *holdCommand) change(ctx context.Context, a *store.Archive, names []string) error {
	// A hold covers all that the date has: also the raw copies of single lines (WithCopies), and the recordings that count for
	// no verdict (WithVoid). The date may have no recording yet (WithEmptyDays).
	meansTime := slices.ContainsFunc(names, store.MeansTime)
	selection, err := c.findRecordings(a, span.Request{Names: names, WithCopies: meansTime, WithVoid: true, WithEmptyDays: true})
	if err != nil {
		return err
	}
	before, err := a.DateHolds()
	if err != nil {
		return err
	}
	apply := retention.Hold
	if c.isRelease {
		apply = retention.Release
	}
	changes, err := apply(a, selection, string(c.Reason), who())
	if err != nil {
		return err
	}
	endList := c.collectResults(meansTime) // With --json, a date gives a list even if it has only one recording.
	defer endList()
	// The uploads come last, so that a slow bucket delays no hold.
	emptyErr := c.finishEmptyDays(ctx, a, selection.Days)
	var views []*store.View
	for _, change := range changes {
		views = append(views, change.View)
	}
	err = forEach(ctx, c.env, views, func(v *store.View) error { return c.finishChange(ctx, changes[slices.Index(views, v)]) })
	if len(c.dates) > 0 && !c.json {
		err = errors.Join(err, c.printDates(a, selection, before))
	}
	return cmp.Or(err, emptyErr)
}

// printDates writes what protects each date of a range now, and which of the holds that were there before have ended.
func (c *holdCommand) printDates(a *store.Archive, s span.Selection, before []store.DateHold) error {
	placed, err := a.DateHolds()
	if err != nil {
		return err
	}
	c.dates.print(c.stdout, "RECORDINGS\tON HOLD FOR\tRELEASED FROM", func(date string) []any {
		name := s.Days[slices.IndexFunc(s.Days, func(d span.Day) bool { return d.Date == date })].Name()
		holds, refs := holdsOn(date, placed), s.RefsOn(date)
		ended := slices.DeleteFunc(holdsOn(date, before), holds.Has)
		var pruned strings.Builder
		for _, ref := range refs {
			info := s.Considered.View(ref).Info()
			holds = holds.With(info.Holds...)
			pruned.WriteString(describePruned(info))
		}
		text := holds.Describe(name)
		return []any{len(refs), cmp.Or(text, "-") + pruned.String(), cmp.Or(ended.Describe(name), "-")}
	})
	return nil
}

func holdsOn(date string, placed []store.DateHold) (holds store.Holds) {
	for _, h := range placed {
		if h.Date == date {
			holds = holds.With(h.Hold())
		}
	}
	return holds
}

// finishEmptyDays reports and uploads the change of the dates without a recording. In the bucket, another node may have one.
func (c *holdCommand) finishEmptyDays(ctx context.Context, a *store.Archive, days []span.Day) error {
	empty := slices.DeleteFunc(slices.Clone(days), func(d span.Day) bool { return d.HasRecordings })
	if len(empty) == 0 {
		return nil
	}
	dates, err := a.DateHolds()
	if err != nil {
		return err
	}
	for _, d := range empty {
		switch name, holds := d.Name(), holdsOn(d.Date, dates); {
		case d.IsOfRange: // It gets a row.
		case len(holds) == 0:
			c.notef("%s is released. It has no recording.", name)
		default:
			c.notef("%s is on hold for %s. It has no recording yet; a hold covers what is recorded, fetched or imported later.", name, holds.Describe(name))
		}
	}
	if err := bucket.UploadLog(ctx, a); err != nil {
		return fmt.Errorf("this archive is changed, but its bucket is not: %w; %s", err, holdAdvice)
	}
	return nil
}

// finishChange uploads and prints the change of one recording.
func (c *holdCommand) finishChange(ctx context.Context, change retention.HoldChange) error {
	if change.Err == nil {
		if err := c.uploadHold(ctx, change.View); err != nil {
			change.Err = fmt.Errorf("%v is changed in this archive, but not in its bucket: %w; %s", change.View.Ref(), err, holdAdvice)
		}
	}
	result := holdResult{Info: change.View.Info(), Before: change.Before.First()}
	result.Ended = slices.DeleteFunc(slices.Clone(change.Before), result.Holds.Has)
	if change.Err != nil {
		result.Error = change.Err.Error()
	}
	_ = c.printResult(result, func(w io.Writer) { // Main reports a failed write.
		if change.Err == nil && len(c.dates) == 0 { // After an error, this line would read as a success. A range gets a table.
			term.Fprintln(w, result)
		}
	})
	return change.Err
}

// String returns the line for people.
func (c holdResult) String() string {
	name := c.Ref().String()
	ended, left := c.Ended.Describe(name), c.Holds.Describe(name)+describePruned(c.Info)
	switch {
	case ended != "" && left != "":
		return fmt.Sprintf("%s is released from the hold for %s, and stays on hold for %s", name, ended, left)
	case ended != "":
		return fmt.Sprintf("%s is released from the hold for %s", name, ended)
	case left != "":
		return fmt.Sprintf("%s is on hold for %s", name, left)
	}
	return name + " is not on hold"
}
