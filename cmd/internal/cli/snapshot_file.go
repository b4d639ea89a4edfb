package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/store/snapshot"
)

// snapshotResult is the JSON of "snapshot put" and "snapshot get".
type snapshotResult struct {
	Session string `json:"session"`
	snapshot.Info
}

func (e *env) snapshotPut(ctx context.Context, c snapshotCall) error {
	input := e.stdin
	if name := c.args[1]; name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		input = file
	}
	info, err := snapshot.Put(c.view, c.Seq, cancelable(ctx, input), who())
	if err != nil {
		return err
	}
	return e.printResult(snapshotResult{c.view.Ref().String(), info}, func(io.Writer) {
		e.notef("%v: snapshot at %d stored, %s, SHA-256 %s", c.view.Ref(), info.Seq, term.Count(info.Bytes, "byte"), info.Sum)
	})
}

func (e *env) snapshotGet(ctx context.Context, c snapshotCall) error {
	if e.json && c.Output == "-" {
		return usagef("--json and -o - both use stdout: want -o FILE")
	}
	info, err := e.copySnapshot(ctx, c)
	if damaged, ok := errors.AsType[*snapshot.DamageError](err); ok {
		return fmt.Errorf("%w; --seq %d fetches the one before, and `moldtape repair --from` restores it from another archive", err, damaged.Seq-1)
	} else if err != nil {
		return err
	}
	return e.printResult(snapshotResult{c.view.Ref().String(), info}, func(io.Writer) {
		e.notef("%v: snapshot at %d, %s; continue with message %[2]d", c.view.Ref(), info.Seq, term.Count(info.Bytes, "byte"))
	})
}

func (e *env) copySnapshot(ctx context.Context, c snapshotCall) (info snapshot.Info, err error) {
	stored, err := snapshot.Open(c.view, c.Seq)
	if err != nil {
		return info, err
	}
	defer stored.Close()
	out, err := capfile.Create(c.Output, e.stdout)
	if err != nil {
		return info, err
	}
	defer out.Discard()
	defer context.AfterFunc(ctx, out.Discard)()
	if _, err := io.Copy(out, stored); err != nil || ctx.Err() != nil {
		return info, cmp.Or(ctx.Err(), err)
	}
	return stored.Info(), out.Commit()
}
