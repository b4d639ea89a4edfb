package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/user"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/span"
)

// This file has the steps that commands share to use the archive: open it with the configured options, find the recordings
// that the user's names mean, run a job on each, and seal and upload what was written. The archive may be a directory or a
// bucket.
//
// env is what every command gets: the configuration (cfg), the user's time zone, and the output. Its methods notef and remarkf
// write to stderr, and remarkf hides a line that has been repeated for many recordings.

// storeOptions completes the options of a local archive with the settings that all commands share: the log, the trading hours,
// and those for a bucket.
func (e *env) storeOptions(local store.Options) bucket.Options {
	return e.storeOptionsOf(e.cfg, local)
}

func (e *env) storeOptionsOf(c *config.Config, local store.Options) bucket.Options {
	o := c.BucketOptions(local)
	o.Log = e.log
	o.Hours = c.Hours
	return o
}

// withArchive opens the archive for reading while use runs.
func (e *env) withArchive(use func(*store.Archive) error) error { return e.withNamed(nil, use) }

// readOptions are for a command that needs only the named recordings, or all if there is no name.
func (e *env) readOptions(names []string) bucket.Options {
	o := e.storeOptions(store.Options{MinFree: e.cfg.Reserve().MinFree})
	o.Interrupt = e.interrupt
	o.ChecksLogs = e.checksLogs // A command that checks the audit logs must read them past the cache.
	o.Names = slices.Clone(names)
	for _, name := range names {
		if date := store.DateSpelledBy(name); date != "" { // The selection compares both meanings.
			o.Names = append(o.Names, date)
		}
	}
	return o
}

// withNamed is withArchive for a command that needs only some recordings. A bucket then lists only those with these names,
// and may hide the others.
func (e *env) withNamed(names []string, use func(*store.Archive) error) error {
	return e.withOptions(e.readOptions(names), use)
}

// withOptions is withArchive for a command that has changed its readOptions.
func (e *env) withOptions(o bucket.Options, use func(*store.Archive) error) error {
	o.URL = e.cfg.URL
	a, err := bucket.Open(e.cfg.ArchiveName(), o)
	if err != nil {
		return err
	}
	useErr := use(a)
	closeErr := a.Close()
	return cmp.Or(useErr, closeErr)
}

// openBatch opens or creates the archive for writing, for a job such as an import. Unlike a capture, that can wait for the
// disk.
func (e *env) openBatch() (*store.Archive, error) {
	return e.cfg.OpenWriter(e.batchOptions())
}

func (e *env) batchOptions() bucket.Options {
	const journalSize = 128 << 20 // It is small, because the other cores can seal only finished journals.
	return e.storeOptions(store.Options{Batch: true, Sync: time.Second, SegmentSize: journalSize, MinFree: e.cfg.Reserve().MinFree})
}

// warnFault warns if damage may have made the description of a recording incomplete.
func (e *env) warnFault(info store.Info) {
	if info.Fault != "" {
		e.notef("moldtape: %v: %s; run `moldtape verify`", info.Ref(), info.Fault)
	}
}

// warnPartial warns if a span, which is the selected part of a recording, may get more messages than a command reads.
func (e *env) warnPartial(s span.Span) {
	info := s.View.Info()
	e.warnFault(info)
	reachesNewest := s.Whole.Next >= info.HeadSeq // Whole is the selected day, or else the whole recording.
	if info.State == store.Live && info.Messages > 0 && reachesNewest {
		e.remarkf("moldtape: %v is still being recorded; its newest message is %d", info.Ref(), info.HeadSeq-1)
	}
}

// who returns USER@HOST for the audit log.
func who() string {
	name := os.Getenv("USER")
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if caller := os.Getenv("SUDO_USER"); caller != "" {
		name = caller + " as " + name
	}
	host, _ := os.Hostname() // Linux always has one.
	return name + "@" + host
}

// withRecording opens the archive and finds the one recording that name means.
func (e *env) withRecording(name string, use func(*store.View) error) error {
	return e.withNamed([]string{name}, func(a *store.Archive) error {
		selection, err := e.loadRecordings(a, []string{name})
		if err != nil {
			return err
		}
		if len(selection.Views) > 1 {
			return store.Ambiguous(name, selection.Refs())
		}
		return use(selection.Views[0])
	})
}

// findRecordings returns the recordings that the names mean.
func (e *env) findRecordings(a *store.Archive, q span.Request) (span.Selection, error) {
	q.Now = e.zone.Now()
	selection, err := span.Select(a, q)
	if err != nil {
		return selection, err
	}
	e.noteSelected(q.Names, selection)
	return selection, nil
}

// loadRecordings is findRecordings for a command that reads. It also checks each recording against its lines in the audit log,
// because only those show that its last segments were deleted.
func (e *env) loadRecordings(a *store.Archive, names []string) (span.Selection, error) {
	return e.findRecordings(a, span.Request{Names: names, Check: store.OwnLines})
}

// A failedResult takes the place of a recording in a list of JSON results, if its command has failed without a result.
type failedResult struct {
	Session string `json:"session"`
	OK      bool   `json:"ok"`
	Error   string `json:"error"`
}

// forEach calls do for each recording, also after a failure. Wrong usage and a signal stop it.
// With --json, the results of several recordings form one list.
func forEach[T fmt.Stringer](ctx context.Context, e *env, refs []T, do func(T) error) error {
	if len(refs) == 1 {
		return do(refs[0])
	}
	const isList = true
	defer e.collectResults(isList)()
	var failed []string
	for _, ref := range refs {
		before := len(e.results)
		err := do(ref)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if isUsage(ctx, err) {
			return err
		}
		if err == nil {
			continue
		}
		e.notef("moldtape: %v: %s", ref, strings.TrimPrefix(err.Error(), ref.String()+": "))
		failed = append(failed, ref.String())
		if hasNoResult := len(e.results) == before; hasNoResult {
			e.results = append(e.results, failedResult{Session: ref.String(), Error: err.Error()})
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("the command has failed for %d of %d recordings: %s", len(failed), len(refs), term.Some(failed))
	}
	return nil
}

// noteSelected says which recordings a name such as "latest" has selected, because they may be weeks older than the user
// thinks. It also names each argument that was read as a time, although a session has that name too, and says what
// the typed times are at the venues.
func (e *env) noteSelected(names []string, selection span.Selection) {
	e.dates = rangeDatesOf(selection)
	e.errWeekdays = selection.CheckWeekdays()
	e.noteZonesOfSelection(selection)
	printEach(e.stderr, "%s means a time. For the session of that name, write %[1]s@1.", selection.Shadowed)
	for _, ref := range selection.Refs() {
		if later := selection.LaterTakes[ref]; len(later) > 0 {
			e.remarkf("The sender has restarted within the session of %v, so that has further takes, up to %v.", ref, later[len(later)-1])
		}
	}
	isRelative := func(name string) bool { return path.Base(name) == "yesterday" || path.Base(name) == "latest" } // after any CHANNEL/
	if !slices.ContainsFunc(names, isRelative) {
		return
	}
	for _, day := range selection.Days {
		e.notef("Using the date %s.", day.Date)
	}
	for _, v := range selection.Views {
		info := v.Info()
		e.remarkf("Using %v, which began at %s (%v).", v.Ref(), e.zone.Time(cmp.Or(info.FirstTime, info.Earliest)), e.zone)
	}
}

// noteAbsence names what the verdicts on the recordings of a day do not cover: channels without a recording, and holes at
// the end of earlier recordings.
func (e *env) noteAbsence(absent span.Absence) {
	if len(absent.Channels) > 0 && len(e.dates) == 0 { // The report on a range has a row for such a date.
		e.notef("note: these channels have no recording on %s, so no verdict covers them: %s", absent.Date, term.Some(absent.Channels))
	}
	printEach(e.stderr, "note: %v ends with a hole that may reach into "+absent.Date+"; verify it by its name", absent.Losses)
}

// seal turns the journals of a, to which new messages were appended, into compressed and immutable segments.
func (e *env) seal(ctx context.Context, a *store.Archive) error {
	update, end := e.progress("seal")
	defer end()
	if err := a.Seal(ctx, update); err != nil {
		return fmt.Errorf("%w; the journal is kept, and the next writing command seals it", err)
	}
	return nil
}

// upload waits until the bucket holds all segments of a, if there is a bucket.
func (e *env) upload(ctx context.Context, a *store.Archive) error {
	update, end := e.progress("upload")
	defer end()
	if err := bucket.Upload(ctx, a, update); err != nil {
		return fmt.Errorf("the upload has failed: %w; the messages are kept in %s, and the next capture or import with the same settings uploads them", err, a.Dir())
	}
	return nil
}
