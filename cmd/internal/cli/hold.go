package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

func (e *env) holdCommand() command {
	return e.changeHold(holdRequest{}, command{
		use:     "hold RECORDING --reason TEXT",
		writes:  true,
		short:   "Protect a recording or a day from prune and from the retention of a capture.",
		long:    "A date selects every recording that has a part of that day. An existing hold keeps its reason.",
		example: "moldtape hold itch/000007525B --reason 'case 2026-17'\nmoldtape hold itch/2026-12-23 --reason 'case 2026-18'",
	})
}

func (e *env) releaseCommand() command {
	return e.changeHold(holdRequest{isRelease: true}, command{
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
func (e *env) changeHold(request holdRequest, c command) command {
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
				return e.changeDay(ctx, a, args[0], request)
			}
			ref, err := e.findRecording(a, args[0])
			if err != nil {
				return err
			}
			return e.changeOne(ctx, a, ref, request)
		})
	}
	return c
}

// changeOne holds or releases a recording that the user has named.
func (e *env) changeOne(ctx context.Context, a *store.Archive, ref store.Ref, request holdRequest) error {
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
	if err := e.uploadHold(ctx, a.Loaded(ref)); err != nil {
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
func (e *env) uploadHold(ctx context.Context, v *store.View) error {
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
