package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

func (e *env) holdCommand() command {
	return e.changeHold((*store.Archive).Hold, command{
		use:     "hold RECORDING --reason TEXT",
		writes:  true,
		short:   "Protect a recording from prune and from the retention of a capture.",
		example: "moldtape hold itch/000007525B --reason 'case 2026-17'\nmoldtape hold itch/2026-12-23 --reason 'case 2026-18'",
	})
}

func (e *env) releaseCommand() command {
	return e.changeHold((*store.Archive).Release, command{
		use:     "release RECORDING --reason TEXT",
		writes:  true,
		short:   "End the hold of a recording.",
		example: "moldtape release itch/000007525B --reason 'case closed'\nmoldtape release itch/2026-12-23 --reason 'wrong day'",
	})
}

const holdAdvice = "repeat the command with the URL of the bucket as --archive"

// changeHold adds to c the flag and the call that hold and release share.
func (e *env) changeHold(change func(a *store.Archive, r store.Ref, reason, by string) error, c command) command {
	var f struct {
		Reason string `name:"reason" help:"The reason, for the audit log."`
	}
	c.groups = []string{"Flags: reason"}
	c.flags = &f
	c.run = func(ctx context.Context, args []string) error {
		if f.Reason == "" || len(f.Reason) > store.MaxReason {
			return usagef("--reason: want a text of 1 to %d bytes", store.MaxReason)
		}
		return e.withRecording(args[0], func(a *store.Archive, ref store.Ref) error {
			// A repeated hold is uploaded too, because the first attempt may have failed at that.
			changeErr := change(a, ref, f.Reason, who())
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
			return e.printResult(info, func(io.Writer) { e.notef("%v is %s", ref, state) })
		})
	}
	return c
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
