package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

var errNoFeed = errors.New("no packets of a known feed")

// A source is what the arguments of a reading command name.
type source struct {
	names  []string // recordings, or else FILE and FILE/RECORDING
	needed []string // see withNamed
}

// fileFlags are those of each command that reads capture files in place of recordings.
type fileFlags struct {
	Feed string `name:"feed" arg:"NAME" help:"The framing of the files. Default: detected."`
}

// fileGroup is the entry of command.groups that adds the fileFlags.
const fileGroup = "Capture files: feed"

// readFiles describes the capture files that a command reads instead of an archive.
type readFiles struct {
	names  []string
	faults []importer.Fault
	unread []string // see importer.Report; nil if the arguments name only single recordings
}

// unreadClause ends the line with a verdict.
func unreadClause(unread []string) string {
	return explain.ShortClause("not read, although it may be a feed", unread)
}

// errUnread is the error for what may be a feed, and was not read.
func errUnread(unread []string) error {
	return fmt.Errorf("%s may be a feed, but was not read; give each group its feed in --config, or select groups with `moldtape import --filter G:P`", term.Some(unread))
}

// checkFiles follows the output of a command, which lacks what a capture file has not given.
func (e *env) checkFiles() error {
	if len(e.files.faults) > 0 {
		return fmt.Errorf("%w, because a capture file has a fault", inspect.ErrIncomplete)
	}
	return nil
}

// withSource is withNamed, but it imports capture files into a temporary archive. The
// function use gets the names of recordings.
func withSource(ctx context.Context, e *env, s source, use func(a *store.Archive, names []string) error) error {
	framing, err := framingOfFiles(e.cfg, e.fileFlags.Feed)
	if err != nil {
		return err
	}
	var files, parts []string
	for _, name := range s.names {
		if file, part, ok := importer.CutFile(name); ok {
			files = append(files, file)
			parts = append(parts, part)
		}
	}
	if len(files) == 0 {
		return e.withNamed(s.needed, func(a *store.Archive) error { return use(a, s.names) })
	}
	if len(files) < len(s.names) {
		return usagef("%s is a capture file; want only files or only recordings", files[0])
	}
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return err
	}
	defer remove()
	a, all, err := importInto(ctx, e, dir, slices.Compact(files), framing)
	if err != nil {
		return err
	}
	defer a.Close()
	if slices.Contains(parts, "") {
		parts = all
	} else if !slices.ContainsFunc(parts, store.MeansTime) {
		e.files.unread = nil
	}
	if len(e.files.unread) > 0 && e.cfg.Strict {
		return fmt.Errorf("--strict: %w", errUnread(e.files.unread))
	}
	return use(a, parts)
}

// suggestImport adds advice to the error of a command that got a file in place of a recording.
func suggestImport(err error, names []string) error {
	isUnknown := errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrNotArchive)
	if isUnknown && slices.ContainsFunc(names, isFile) {
		return fmt.Errorf("%w; this command reads a file only after `moldtape import`", err)
	}
	return err
}

func isFile(name string) bool {
	_, part, ok := importer.CutFile(name)
	return ok && part == ""
}

// importInto returns the new archive, and the names of its recordings.
func importInto(ctx context.Context, e *env, dir string, files []string, framing feed.Framing) (a *store.Archive, names []string, err error) {
	update, endBar := term.ByteBar(e.stderr, "read")
	named, lines := namedChannels(e.cfg)
	r, err := importer.Import(ctx, importer.Config{
		Feed: framing, Named: named, Lines: lines, AssumesDate: true, Progress: update, Log: e.log, By: who(),
		Open: func() (*store.Archive, error) {
			return store.OpenWriter(dir, store.Options{Batch: true, MinFree: 1, Log: e.log})
		},
		Seal: func(a *store.Archive, _ []store.Ref) error { return a.Seal(ctx, func(store.Progress) {}) },
	}, files)
	endBar()
	if err != nil {
		return nil, nil, err
	}
	printEach(e.stderr, "note: %v", r.Notes)
	noteFaults(e, r)
	e.files = readFiles{files, r.FaultList, r.Unread}
	for i, s := range r.Sessions {
		names = append(names, s.Ref.Exact())
		if len(r.Sessions) <= fewRecordings {
			e.notef("Read %v: %s from number %d, as %s.", s.Ref, term.Count(s.Messages, "message"), s.FirstSeq, r.Recordings[i].Properties().Name)
		}
	}
	switch {
	case len(names) == 0:
		return nil, nil, fmt.Errorf("%s has %w; name its feed with --feed NAME, or see the flags of `moldtape import`", files[0], errNoFeed)
	case r.Faults > 0 && e.cfg.Strict:
		return nil, nil, fmt.Errorf("--strict: %s in the capture files", term.Count(r.Faults, "fault"))
	}
	a, err = store.Open(dir, store.Options{Log: e.log, Hours: e.cfg.Hours})
	return a, names, err
}
