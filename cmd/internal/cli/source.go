package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

var errNoFeed = errors.New("no packets of a known feed")

// A source is what the arguments of a reading command name.
type source struct {
	names   []string     // recordings, or else FILE and FILE/RECORDING
	needed  []string     // see withNamed
	framing feed.Framing // of the files; nil detects it
}

// readFiles describes the capture files that a command reads instead of an archive.
type readFiles struct {
	names  []string
	faults []importer.Fault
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
	var files, parts []string
	for _, name := range s.names {
		if file, part, ok := importer.CutCapture(name); ok {
			files = append(files, file)
			parts = append(parts, part)
		} else if isImportable(name) {
			return usagef("%s is no pcap or pcapng file; store it with `moldtape import`, and name its recording", name)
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
	all, err := importInto(ctx, e, dir, slices.Compact(files), s.framing)
	if err != nil {
		return err
	}
	if slices.Contains(parts, "") {
		parts = all
	}
	a, err := store.Open(dir, store.Options{Log: e.log, Hours: e.cfg.Hours})
	if err != nil {
		return err
	}
	defer a.Close()
	return use(a, parts)
}

// suggestImport adds advice to the error of a command that got a file in place of a recording.
func suggestImport(err error, names []string) error {
	isUnknown := errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrNotArchive)
	if isUnknown && slices.ContainsFunc(names, isImportable) {
		return fmt.Errorf("%w; this command reads a file only after `moldtape import`", err)
	}
	return err
}

func isImportable(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.IsDir() && capfile.InputFormatOf(name) != ""
}

// importInto returns the names of the new recordings.
func importInto(ctx context.Context, e *env, dir string, files []string, framing feed.Framing) (names []string, err error) {
	update, endBar := term.ByteBar(e.stderr, "read")
	named, lines := namedChannels(e.cfg)
	r, err := importer.Import(ctx, importer.Config{
		Feed: framing, Named: named, Lines: lines, Progress: update, Log: e.log, By: who(),
		Open: func() (*store.Archive, error) {
			return store.OpenWriter(dir, store.Options{Batch: true, MinFree: 1, Log: e.log})
		},
		Seal: func(a *store.Archive, _ []store.Ref) error { return a.Seal(ctx, func(store.Progress) {}) },
	}, files)
	endBar()
	if err != nil {
		return nil, err
	}
	printEach(e.stderr, "note: %v", r.Notes)
	noteFaults(e, r)
	e.files = readFiles{files, r.FaultList}
	for _, s := range r.Sessions {
		names = append(names, fmt.Sprintf("%s/%v@%d", s.Channel, s.Ref.Session, s.Take))
		if len(r.Sessions) <= fewRecordings {
			e.notef("Read %v: %s from number %d.", s.Ref, term.Count(s.Messages, "message"), s.FirstSeq)
		}
	}
	switch {
	case len(names) == 0:
		return nil, fmt.Errorf("%s has %w; `moldtape import` has flags for such a file", files[0], errNoFeed)
	case r.Faults > 0 && e.cfg.Strict:
		return nil, fmt.Errorf("--strict: %s in the capture files", term.Count(r.Faults, "fault"))
	}
	return names, nil
}
