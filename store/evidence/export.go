package evidence

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/userfile"
	"github.com/moldtape/moldtape/store/verify"
)

// This file writes the folder that an auditor gets. It has the whole chain of signed statements, two plain files for each
// listed range (the messages, and their arrival times), and the script check.sh, which checks all that without moldtape.
// A range is listed if a statement has its hashes. Only such ranges can be exported, because nothing proves the others.
// A statement is stamped if a timestamp authority has confirmed when it existed.
//
// The operator should learn of a failing check before the auditor does. So the export compares each file with its hash, and
// reports as a problem whatever will make check.sh fail.

// These files are the same in each folder, so that an auditor can compare them with a trusted copy.
var (
	//go:embed check.sh
	checkScript []byte

	//go:embed auditor.txt
	auditorPage []byte
)

// Exported describes the folder for an auditor.
type Exported struct {
	Folder     string   `json:"folder"`
	Statements int      `json:"statements"`
	Days       string   `json:"days"` // FIRST-DAY or FIRST-DAY..LAST-DAY, with which check.sh passes now
	IsStamped  bool     `json:"stamped"`
	Recordings []Stated `json:"recordings"` // Messages counts those in the folder

	// Problems say why check.sh fails, or why it shows less than the archive knows. Notes are only for information.
	Problems []string `json:"problems"`
	Notes    []string `json:"notes"`

	Report []*verify.Day     `json:"report,omitempty"` // the days as they are judged now; CompareHours sets it
	hours  map[string]string // the verdicts on trading hours that the statements have, by hoursKey
}

// Export writes all statements and the listed files of some recordings into a new or empty
// folder. It compares each file with its hash. The function progress may be nil.
//
// The script check.sh is written last, so a folder without it is unfinished.
func Export(ctx context.Context, a *store.Archive, refs []store.Ref, to Folder, progress func(store.Progress)) (*Exported, error) {
	folder := to.Name
	if err := to.Files.Check(folder); err != nil {
		return nil, err
	}
	x := &exporter{archive: a, output: to.Files, meter: background.Meter{Report: progress}, names: map[string]store.FileNames{}}
	x.result = Exported{Folder: folder, Recordings: []Stated{}, Problems: []string{}, Notes: []string{}}
	refs, err := x.prepare(ctx, refs)
	if err != nil {
		return nil, err
	}
	if err := createEmpty(folder); err != nil {
		return nil, err
	}
	if err := x.writeAll(ctx, refs); err != nil {
		return nil, fmt.Errorf("%s is unfinished, so delete it: %w", folder, err)
	}
	x.result.hours = x.chain.Hours
	return &x.result, nil
}

// A Folder is the destination of Export. It must be new or empty.
type Folder struct {
	Name  string
	Files userfile.Rules
}

// Required returns the recordings of an archive that check.sh requires for the days that begin
// at these times. It takes the days of a recording from the statements, as check.sh does. The archive itself may assign
// the recording to fewer days, once a repair has filled a loss.
func Required(ctx context.Context, a *store.Archive, days []time.Time) ([]store.Ref, error) {
	if len(days) == 0 {
		return nil, nil
	}
	files, err := a.Backend().Statements()
	if err != nil {
		return nil, err
	}
	needsDetails := func(store.Ref) bool { return false }
	chain, err := statement.Read(ctx, files, needsDetails)
	if err != nil {
		return nil, err
	}
	refs, err := a.Refs("")
	return slices.DeleteFunc(refs, func(ref store.Ref) bool {
		stated := chain.Recordings[ref]
		return stated == nil || !slices.ContainsFunc(days, stated.Days.Has)
	}), err
}

// An exporter is one call of Export.
type exporter struct {
	archive    *store.Archive
	recordings store.Recordings
	files      disk.Reader
	output     userfile.Rules
	chain      *statement.Chain
	meter      background.Meter
	result     Exported

	names map[string]store.FileNames // the file names that are used in each folder
}

func (x *exporter) problemf(format string, args ...any) {
	x.result.Problems = append(x.result.Problems, fmt.Sprintf(format, args...))
}

func (x *exporter) notef(format string, args ...any) {
	x.result.Notes = append(x.result.Notes, fmt.Sprintf(format, args...))
}

const signFirst = "run `moldtape evidence sign --key FILE`, and export into a new folder"

// prepare reads the chain of statements into x.chain, and loads x.recordings. It returns those of refs that a statement
// describes, and reports the others as problems.
func (x *exporter) prepare(ctx context.Context, refs []store.Ref) (stated []store.Ref, err error) {
	x.files, err = x.archive.Backend().Statements()
	if err != nil {
		return nil, err
	}
	x.chain, err = statement.Read(ctx, x.files, func(r store.Ref) bool { return slices.Contains(refs, r) })
	if err != nil {
		return nil, err
	}
	changedPart, err := x.chain.CompareWithLog(x.files)
	if err != nil {
		return nil, err
	}
	if len(x.chain.Faults) > 0 {
		return nil, brokenError(x.chain)
	}
	if changedPart != 0 { // It is the number of the first statement whose part of the audit log has changed.
		x.problemf("the audit log was changed, and no statement records that; %s", signFirst)
	}
	x.recordings, err = x.archive.Load(store.Query{Refs: refs})
	if err != nil {
		return nil, err
	}
	for _, ref := range refs {
		if r := x.chain.Recordings[ref]; r != nil {
			stated = append(stated, ref)
			x.meter.Total += r.Listed.Count()
		} else if s := stateOf(x.recordings.View(ref), statement.Recording{}); !s.isIdle { // An idle one never had a message.
			x.problemf("%v is left out, because no statement has it; %s", ref, signFirst)
		}
	}
	if len(stated) == 0 {
		return nil, fmt.Errorf("no statement has %s; %s", disk.SomeOf(refs), signFirst)
	}
	return stated, x.noteVanished()
}

// noteVanished names the listed recordings that no name or date can select any more.
func (x *exporter) noteVanished() error {
	present, err := x.archive.Refs("")
	if absent := x.chain.Absent(present); len(absent) > 0 {
		x.problemf("the statements list %s, which the archive lacks; the check of their days fails until they are restored", disk.SomeOf(absent))
	}
	return err
}

func createEmpty(folder string) error {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	entries, err := os.ReadDir(folder)
	if err == nil && len(entries) > 0 {
		return fmt.Errorf("%s is not empty; name a new folder", folder)
	}
	return err
}

func (x *exporter) writeAll(ctx context.Context, refs []store.Ref) error {
	if err := x.copyStatements(ctx); err != nil {
		return err
	}
	x.findDays(refs)
	for _, ref := range refs {
		if err := x.writeRecording(ctx, ref); err != nil {
			return err
		}
	}
	if err := os.WriteFile(x.path("README.txt"), auditorPage, 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(x.path("check.sh"), checkScript, 0o755); err != nil {
		return err
	}
	folder, err := os.Open(x.result.Folder)
	if err != nil {
		return err
	}
	defer folder.Close()
	return unix.Syncfs(int(folder.Fd())) // A lossy recording has too many files for a sync of each.
}

// path returns the place of a file that statements call name. It escapes each element of the name, so that the folder can be
// copied to Windows. The script check.sh reverses the escapes.
func (x *exporter) path(name string) string {
	path := x.result.Folder
	for part := range strings.SplitSeq(name, "/") {
		if x.names[path] == nil {
			x.names[path] = store.FileNames{}
		}
		path = filepath.Join(path, x.names[path].Of(part))
	}
	return path
}

// copyStatements copies all files of each statement (a link of the chain), and reports missing timestamps and changed keys.
func (x *exporter) copyStatements(ctx context.Context) error {
	links := x.chain.Links
	x.result.Statements = len(links)
	x.result.IsStamped = !x.chain.NewestStamp().IsZero()
	if !x.result.IsStamped {
		x.notef("the statements have no timestamps, so they do not show that nobody with the key has written them again")
	} else if i := slices.IndexFunc(links, func(l statement.Link) bool { return l.AwaitsStamp }); i >= 0 {
		x.problemf("statement %d has no timestamp yet; %s", links[i].Number, signFirst)
	}
	if slices.ContainsFunc(links, func(l statement.Link) bool { return l.Key != links[0].Key }) {
		x.notef("the key was replaced, so the auditor needs one file with all public keys; `moldtape verify` names each change")
	}
	for _, link := range links {
		for _, suffix := range statement.Suffixes {
			if suffix == statement.StampSuffix && link.AwaitsStamp {
				continue
			}
			if err := x.copyFile(statement.Path(link.Number, suffix)); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// findDays sets the days that the auditor can pass to check.sh. The script fails on a gap, which is a too long pause between
// two timestamps. So these are the days without a gap around the last statement that mentions the recordings.
func (x *exporter) findDays(refs []store.Ref) {
	var needed uint64 // the number of the last statement that mentions one of the recordings
	for _, ref := range refs {
		needed = max(needed, x.chain.Recordings[ref].Mentioned)
	}
	first := x.chain.Links[0].Stamped
	if first.IsZero() {
		first = x.chain.Links[0].Signed
	}
	var last time.Time // zero for today
	if newest := x.chain.NewestStamp(); x.result.IsStamped && IsOverdue(newest, x.archive.Now()) {
		x.notef("the newest timestamp is of %s, so check.sh needs a last day", newest.Format(time.RFC3339))
		last = newest
	}
	for _, gap := range slices.Backward(x.chain.Gaps()) {
		x.notef("%v", gap)
		// A gap after the needed statement ends the days, and a gap before it moves their beginning.
		if gap.After.Number > needed {
			last = gap.Before.Stamped.AddDate(0, 0, -1) // No gap may begin within the last day.
		} else if gap.After.Stamped.After(first) {
			first = gap.After.Stamped
		}
	}
	x.result.Days = first.Format(time.DateOnly)
	if !last.IsZero() {
		x.result.Days += ".." + last.Format(time.DateOnly)
	}
}

func (x *exporter) copyFile(name string) error {
	from, err := x.files.Open(name)
	if err != nil {
		return err
	}
	defer from.Close()
	return x.write(filepath.Base(name), func(to io.Writer) error {
		_, err := io.Copy(to, from)
		return err
	})
}

// write creates a file of the folder.
func (x *exporter) write(name string, fill func(io.Writer) error) error {
	const bufferSize = 1 << 18
	f, err := x.output.Open(x.path(name))
	if err != nil {
		return err
	}
	buffer := bufio.NewWriterSize(f, bufferSize)
	err = fill(buffer)
	if err == nil {
		err = buffer.Flush()
	}
	return errors.Join(err, f.Close())
}

// writeRecording writes the listed ranges of a recording, and adds it to the result.
func (x *exporter) writeRecording(ctx context.Context, ref store.Ref) error {
	v, stated := x.recordings.View(ref), x.chain.Recordings[ref]
	if err := os.MkdirAll(x.path(statement.Folder(ref)), 0o755); err != nil {
		return err
	}
	var written uint64
	available := verify.AvailabilityOf(v)
	for _, want := range stated.Stored {
		isWritten, err := x.writeRange(ctx, v, want, available.FateOf(want))
		if err != nil {
			return err
		}
		if isWritten {
			written += want.Range.Len()
		}
		x.meter.Add(want.Range.Len())
	}
	// The result shows the verdict that was signed. The current one is needed to tell whether that is outdated.
	current := *stated
	current.State = nil // Ignore the prunes that statements record; only messages that are absent now count as pruned.
	now := stateOf(v, current)
	result := now.summary(ref)
	result.Verdict = verdictIn(stated.State)
	result.Messages = written
	x.result.Recordings = append(x.result.Recordings, result)
	x.reportOutdated(v, result, now.verdict)
	return nil
}

// reportOutdated says if the archive knows more about a recording than the folder shows.
func (x *exporter) reportOutdated(v *store.View, shown Stated, now store.Verdict) {
	ref := v.Ref()
	// A verdict that is worse but still sound may be due to a later prune, which writeRange has reported already.
	if isBetter(shown.Verdict, now) && !now.Sound() {
		x.problemf("%v is %s now, but its statement says %s; %s", ref, now, shown.Verdict, signFirst)
	}
	switch {
	case shown.Unlisted == 0: // The statements list all stored messages.
	case len(unlistedRanges(v, &x.chain.Recordings[ref].Listed)) > 0: // Some unlisted messages are sealed, so Sign could list them.
		x.result.Problems = append(x.result.Problems, unlistedProblem(ref))
	case v.Info().State == store.Live: // Messages keep arriving, so no further statement could list all of them.
		x.notef("%v is live, and its newest messages are left out", ref)
	default:
		x.problemf("%v has messages that are not sealed yet, and they are left out; after their seal, %s", ref, signFirst)
	}
}

func unlistedProblem(ref store.Ref) string {
	return fmt.Sprintf("%v has messages that no statement lists, and they are left out; %s", ref, signFirst)
}

// writeRange writes the two files of a listed range, unless some of its messages are missing. The fate says what has become of
// the range since it was listed: Pruned, Vanished, Replaced, or "" if nothing.
func (x *exporter) writeRange(ctx context.Context, v *store.View, want statement.Stored, fate statement.Kind) (isWritten bool, err error) {
	ref, stated := v.Ref(), x.chain.Recordings[v.Ref()]
	if fate == statement.Pruned {
		x.reportAbsent(v, want, fate)
		return false, nil
	}
	messages := statement.FileOf(ref, want.Range, statement.MessagesSuffix)
	times := statement.FileOf(ref, want.Range, statement.TimesSuffix)
	var got compare.Digest
	err = x.write(messages, func(m io.Writer) error {
		return x.write(times, func(t io.Writer) (err error) {
			got, err = compare.Copy(ctx, v, want.Range, compare.Copies{Messages: m, Times: t})
			return err
		})
	})
	switch {
	case err != nil:
	case got.Range != want.Range: // Some messages are missing.
		now := verify.AvailabilityOf(v) // Only the reading may have shown a prune.
		x.reportAbsent(v, want, now.FateOf(want))
		return false, errors.Join(os.Remove(x.path(messages)), os.Remove(x.path(times)))
	case got.Hash != want.Messages:
		x.problemf("%s differs from its hash in statement %d: the messages were changed", messages, want.Statement)
	case got.Times == want.Times: // Both files match their hashes.
	case stated.Has(statement.Replaced, want.Range):
		x.notef("%s is left out, because a repair has replaced some of those times", times)
		err = os.Remove(x.path(times))
	default:
		x.problemf("%s differs from its hash in statement %d: the times were changed; if a repair has done that, %s", times, want.Statement, signFirst)
	}
	return true, err
}

// reportAbsent says why a listed range is left out, unless a statement says all of that.
func (x *exporter) reportAbsent(v *store.View, want statement.Stored, fate statement.Kind) {
	ref := v.Ref()
	switch {
	case fate != statement.Pruned:
		x.problemf("%v %v is left out, because some of its messages have vanished; run `moldtape verify`, and `moldtape repair` with a backup", ref, want.Range)
	case !x.chain.Recordings[ref].Has(statement.Pruned, want.Range):
		x.problemf("%v %v was pruned, and no statement records that; unless another copy holds them, %s", ref, want.Range, signFirst)
	case slices.ContainsFunc(v.Coverage(), want.Range.Overlaps): // Some of its messages are still stored.
		x.notef("%v %v was pruned except for the messages of a repair; they have no hash of their own, and are left out", ref, want.Range)
	}
}

// IsOverdue reports whether the pause since the newest statement or timestamp is longer than an auditor accepts.
func IsOverdue(newest, now time.Time) bool { return now.Sub(newest) > statement.MaxGap }
