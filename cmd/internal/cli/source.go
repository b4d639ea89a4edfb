package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// A reading command accepts capture files in place of recordings, as in "moldtape cat day.pcap". This file imports the
// files into a temporary archive, so the commands themselves only ever read archives.
//
// An env is what all commands share: the configuration (e.cfg), the common flags and the output. The import leaves its faults
// and the feeds that it could not read in e.files, so that the command can report them with its own result.

var errNoFeed = errors.New("no packets of a known feed")

// sourceNames are the arguments of a reading command.
type sourceNames struct {
	names  []string // recordings, or else FILE and FILE/RECORDING
	needed []string // the recordings that a bucket must list, which saves listing the rest; nil for all
	fileOptions
}

// fileOptions say what a command needs if it reads capture files.
type fileOptions struct {
	showsStorage bool // It prints the size and the segments of the archive.

	// begin is called when the files have been found, before they are read. It may be nil.
	begin func() error

	// These are called while capture files are read, and may be nil. See importer.Config.
	progress func(done, total uint64)
	preview  func(importer.Beginning)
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
	unread []string // what may be a feed, but was not imported; nil if the arguments name only single recordings

	subject httpd.Subject // what the console says about them; see judgeFiles
}

// judgeFiles verifies the named recordings, which withSource has read from capture files, and sets e.files.subject.
func (e *env) judgeFiles(ctx context.Context, a *store.Archive, names []string, progress func(done, total uint64)) error {
	update := func(p store.Progress) { progress(p.Done, p.Total) }
	r, err := e.judge(ctx, a, verify.Request{Names: names, Now: e.zone.Now(), Progress: update})
	if err != nil {
		return err
	}
	s := httpd.Subject{Files: e.files.names, Verdict: r.Verdict, Summary: r.conclusion()}
	for _, fault := range e.files.faults {
		s.Faults = append(s.Faults, fault.String())
	}
	if len(e.files.unread) > 0 {
		s.Faults = append(s.Faults, errUnread(e.files.unread).Error())
	}
	e.files.subject = s
	return nil
}

// limit lowers the verdict of a recording or a date to what the files allow, as `verify` does. Without files, it changes nothing.
func (f readFiles) limit(v store.Verdict) store.Verdict {
	if v == "" { // A day without trading has no verdict.
		return v
	}
	return store.Worst(v, importer.BestVerdict(f.faults, f.unread))
}

// limitDays applies limit to days.
func (f readFiles) limitDays(days []*verify.Day) {
	for _, d := range days {
		d.Verdict = f.limit(d.Verdict)
	}
}

// limitSummary applies limit to a recording, which may be nil.
func (f readFiles) limitSummary(s *store.Summary) {
	if s != nil {
		s.Verdict = f.limit(s.Verdict)
	}
}

// clauses returns the reasons for limit. Each begins with "; ".
func (f readFiles) clauses() string {
	if len(f.faults) > 0 {
		return "; a capture file has a fault" + unreadClause(f.unread)
	}
	return unreadClause(f.unread)
}

// unreadClause returns the end of a verdict line that names the possible feeds which were not read, or "" if there is none.
func unreadClause(unread []string) string {
	return explain.ShortClause("not read, although it may be a feed", unread)
}

// errUnread is the error for what may be a feed, and was not read.
func errUnread(unread []string) error {
	return fmt.Errorf("%s may be a feed, but was not read; give each group its feed in --config, or select groups with `moldtape import --filter G:P`", term.Some(unread))
}

// withSource opens the archive while use runs. If the arguments are capture files, it imports them into a temporary archive
// instead. In both cases, use gets the names of recordings. A damaged input fails the command; see judgeInputs.
func (e *env) withSource(ctx context.Context, s sourceNames, use func(a *store.Archive, names []string) error) error {
	return e.openSource(ctx, s, func(a *store.Archive, names []string) error {
		if err := use(a, names); err != nil {
			return err
		}
		return e.judgeInputs()
	})
}

// openSource is withSource for a command that must judge its input before it writes anything.
func (e *env) openSource(ctx context.Context, s sourceNames, use func(a *store.Archive, names []string) error) error {
	framing, err := framingOfFiles(e.cfg, e.fileFlags.Feed)
	if err != nil {
		return err
	}
	var files, others []string
	var recordings []string // for each file, the RECORDING of FILE/RECORDING, or "" for the whole file
	for _, name := range s.names {
		if file, recording, ok := importer.CutFile(name); ok {
			files = append(files, file)
			recordings = append(recordings, recording)
		} else {
			others = append(others, name)
		}
	}
	if len(files) == 0 {
		return e.withNamed(s.needed, func(a *store.Archive) error { return use(a, s.names) })
	}
	if len(others) > 0 {
		const readsFiles = true
		if what := whatIs(others[0], readsFiles); what != nil {
			return usagef("%v", what)
		}
		return usagef("%s is a capture file, and %s is none; want only files or only recordings", files[0], others[0])
	}
	if err := checkCaptureFiles(files); err != nil {
		return err
	}
	if s.begin != nil {
		if err := s.begin(); err != nil {
			return err
		}
	}
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return fmt.Errorf("%w; a file is read into a temporary archive, so set TMPDIR to a folder that you may write to", err)
	}
	defer remove()
	a, all, err := e.readTemporarily(ctx, dir, fileImport{fileOptions: s.fileOptions, files: slices.Compact(files), framing: framing})
	if err != nil {
		return err
	}
	defer a.Close()
	if namesWholeFile := slices.Contains(recordings, ""); namesWholeFile {
		recordings = all
	} else if !slices.ContainsFunc(recordings, store.MeansTime) {
		// The user has named single recordings, and neither a date nor "latest". Other groups in the files that could
		// not be imported are then not missing from the result, and need no warning.
		e.files.unread = nil
	}
	if len(e.files.unread) > 0 && e.cfg.Strict {
		return fmt.Errorf("--strict: %w", errUnread(e.files.unread))
	}
	return use(a, recordings)
}

// isFile reports whether an argument names a whole capture file, and not FILE/RECORDING or a recording of the archive.
func isFile(name string) bool {
	_, recording, ok := importer.CutFile(name)
	return ok && recording == ""
}

// longRead is the estimated size of an archive, in bytes, from which a user waits for the import of its files.
const longRead = 64 << 20

// temporaryJournal is how much a temporary archive keeps uncompressed. Compressing would take as long as all the rest. A journal
// also ends at a quarter of the free space, and is then compressed in the background.
const temporaryJournal = 16 << 30

// otherFolder ends the messages about a lack of temporary space.
const otherFolder = "set TMPDIR to a folder with more space, or run `moldtape import --archive DIR FILE`"

// readTemporarily is importInto for a temporary archive in dir. It adds advice about the space and the time that this takes.
func (e *env) readTemporarily(ctx context.Context, dir string, job fileImport) (*store.Archive, []string, error) {
	needed := importer.ArchiveSize(job.files)
	if space := store.SpaceOf(dir, e.cfg.Reserve().On(dir)); space != nil && space.FreeBytes < needed+space.ReserveBytes {
		spare := space.FreeBytes - min(space.FreeBytes, space.ReserveBytes)
		e.notef("note: reading this may need %s in %s, which can spare %s; %s", term.Bytes(needed), os.TempDir(), term.Bytes(spare), otherFolder)
	}
	isLong := needed >= longRead
	job.isTemporary = true
	a, names, err := e.importInto(ctx, dir, job)
	if errors.Is(err, store.ErrDiskFull) {
		return nil, nil, fmt.Errorf("%w; %s", err, otherFolder)
	}
	if err == nil && isLong {
		e.notef("Each command reads the file anew. After `moldtape import`, name the recording instead, and the command begins at once.")
	}
	return a, names, err
}

// A fileImport describes how importInto reads capture files.
type fileImport struct {
	fileOptions
	files   []string
	framing feed.Framing // nil detects it

	isTemporary bool // see store.Options.Temporary
}

// importInto imports files into a new archive in dir. It returns that archive, open for reading, and the names of its
// recordings. It also sets e.files.
func (e *env) importInto(ctx context.Context, dir string, job fileImport) (a *store.Archive, names []string, err error) {
	r, err := e.runImport(ctx, dir, job)
	if r != nil { // The notes also explain a preview, after which the import may have been cancelled.
		for _, note := range r.Notes {
			e.notef("note: %s%s", note, whoseFlags(note))
		}
	}
	if errors.As(err, new(importer.UsageError)) {
		return nil, nil, fmt.Errorf("%w%s", err, whoseFlags(err.Error()))
	}
	if err != nil {
		return nil, nil, err
	}
	e.noteFaults(r)
	e.files = readFiles{names: job.files, faults: r.FaultList, unread: r.Unread}
	for i, s := range r.Sessions {
		names = append(names, s.Ref.Exact())
		if len(r.Sessions) <= fewRecordings {
			e.notef("Read %v: %s from number %d, as %s.", s.Ref, term.Count(s.Messages, "message"), s.FirstSeq, r.Recordings[i].Properties().Name)
		}
	}
	switch {
	case len(names) == 0:
		return nil, nil, fmt.Errorf("%s has %w", job.files[0], errNoFeed) // The faults have the advice.
	case r.Faults > 0 && e.cfg.Strict:
		return nil, nil, fmt.Errorf("--strict: %s in the capture files", term.Count(r.Faults, "fault"))
	}
	a, err = store.Open(dir, store.Options{Log: e.log, Hours: e.cfg.Hours})
	return a, names, err
}

var flagInText = regexp.MustCompile(`\B--[a-z][a-z-]*`)

// whoseFlags returns the end for a text of the importer that a reading command prints. Of the flags that such a text may
// recommend, that command has only --feed and --config.
func whoseFlags(text string) string {
	flags := slices.DeleteFunc(flagInText.FindAllString(text, -1), func(flag string) bool { return flag == "--feed" || flag == "--config" })
	if len(flags) == 0 || strings.Contains(text, "`moldtape import") {
		return ""
	}
	return "; for " + flags[0] + ", use `moldtape import`"
}

func (e *env) runImport(ctx context.Context, dir string, job fileImport) (*importer.Report, error) {
	update, end := term.ByteBar(e.stderr, "read")
	endBar := sync.OnceFunc(end)
	defer endBar()
	named, lines := namedChannels(e.cfg)
	cfg := importer.Config{Feed: job.framing, Named: named, Lines: lines, AssumesDate: true, Periods: e.cfg.Periods, Log: e.log, By: who(), Reserve: e.cfg.Reserve()}
	cfg.Open = func() (*store.Archive, error) {
		options := store.Options{Batch: true, Temporary: job.isTemporary, MinFree: cfg.Reserve.On(dir), Log: e.log}
		if job.isTemporary { // The command reports a failure. The log would promise retries, although the archive is deleted.
			options.Log = slog.New(slog.DiscardHandler)
			options.SegmentSize = temporaryJournal
		}
		return store.OpenWriter(dir, options)
	}
	if job.isTemporary {
		cfg.Discard = func() error { return os.RemoveAll(dir) }
	}
	cfg.Seal = func(a *store.Archive, _ []store.Ref) error {
		if job.isTemporary && !job.showsStorage { // Nobody would see the segments.
			return nil
		}
		return a.Seal(ctx, nil)
	}
	cfg.Progress = func(done, total uint64) {
		update(done, total)
		if job.progress != nil {
			job.progress(done, total)
		}
	}
	if job.preview != nil {
		cfg.PreviewAfter = previewAfter
		cfg.Preview = func(b importer.Beginning) {
			endBar() // It would be drawn over the output.
			job.preview(b)
		}
	}
	return importer.Import(ctx, cfg, job.files)
}
