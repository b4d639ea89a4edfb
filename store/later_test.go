package store_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

// These tests act as a later version; see "Versions" in cmd/manual/15-format.md.

const newer = `{"format":5,"needs":"2.3.0","id":{"another":"type"}}`

func writeLine(dir disk.Dir, name, object string) {
	formattest.WriteFile(dir, name, append(history.WithChecksum([]byte(object)), '\n'))
}

func wantRefusal(t *testing.T, err error) {
	t.Helper()
	WantError(t, err, compat.ErrNewer)
	Equal(t, "it names the version", strings.Contains(fmt.Sprint(err), "needs moldtape 2.3.0 or later"), true)
}

func TestANewerArchiveIsRefusedEvenWithoutItsFirstFile(t *testing.T) {
	for name, change := range map[string]func(disk.Dir){
		"intact":   func(disk.Dir) {},
		"deleted":  func(dir disk.Dir) { Check(dir.Remove(disk.IdentityFile)) },
		"restored": func(dir disk.Dir) { writeLine(dir, disk.IdentityFile, `{"format":4}`) },
		"zeroed":   func(dir disk.Dir) { formattest.WriteFile(dir, disk.IdentityFile, make([]byte, 80)) },
		"deleted, and the log ends in damage": func(dir disk.Dir) {
			Check(dir.Remove(disk.IdentityFile))
			formattest.WriteFile(dir, disk.AuditFile, append(formattest.ReadFile(dir, disk.AuditFile), "damage\n\n"...))
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := Sample()
			dir := Must(d.Reader().Disk())
			writeLine(dir, disk.IdentityFile, newer)
			Check(history.Append(dir, disk.AuditFile, json.RawMessage(newer)))
			change(dir)
			before := d.String()
			_, err := store.Open(dir.Root, d.Options)
			wantRefusal(t, err)
			_, err = store.OpenWriter(dir.Root, d.Options)
			wantRefusal(t, err)
			Equal(t, "files", d.String(), before)
		})
	}
}

func TestARunningProcessLeavesANewerJournalAlone(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	dir := Must(a.Disk())
	writeLine(dir, disk.IdentityFile, newer)
	Check(Must(journal.Create(dir, 1)).Publish())
	wantRefusal(t, a.Seal(Ctx, nil))
	wantRefusal(t, a.Resident().Update())
	Equal(t, "journals", d.Journals(), []uint64{1})
}

func TestARunningWriterKeepsItsJournalInANewerArchive(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	Fill(Must(a.Record(Day1)), 1, 101)
	Check(a.Flush(Ctx))
	dir := Must(a.Disk())
	writeLine(dir, disk.IdentityFile, newer)
	wantRefusal(t, a.Seal(Ctx, nil))
	wantRefusal(t, a.Resident().Update())
	Equal(t, "journals", d.Journals(), []uint64{1})
	Equal(t, "no manifest", dir.Missing(Day1.File(disk.ManifestFile)), true)
}

func TestAnUnknownStateEndsNoDoubt(t *testing.T) {
	const notes = `{"facts":{"revision":99,"doubts":[{"first_seq":1,"last_seq":2,"reason":"late","state":"later"}]}}`
	d := Sample()
	d.AppendToJournal("/a", notesOf(notes))
	Equal(t, "verdict", d.Verify().Verdict, store.Unverified)
}

func TestARecordingFromANewerArchiveIsRefused(t *testing.T) {
	d := Sample()
	Check(history.Append(Must(d.Reader().Disk()), Day1.File(disk.ManifestFile), json.RawMessage(newer)))
	a := d.Reader()
	for range 2 {
		_, err := a.LoadOne(Day1, store.FilesOnly)
		wantRefusal(t, err)
	}
	_, _, err := InMemory(a, Day1).Append(nil, 1, 1, 1000, true) // A server reads in this way.
	wantRefusal(t, err)
	wantRefusal(t, Release(a, Day1))
	_, loadErr := a.Load(store.Query{})
	wantRefusal(t, loadErr)
	wantRefusal(t, history.Append(Must(a.Disk()), Day1.File(disk.ManifestFile), history.Entry{}))
}

func notesOf(object string) record.Record {
	return record.Record{Kind: record.KindNotes, Body: []byte(object)}
}

func TestAdditionsToLogsAndFoldersAreSkippedAndKept(t *testing.T) {
	d := Sample()
	dir := Must(d.Reader().Disk())
	verdict := d.Verify().Verdict
	Check(dir.Mkdir("senders"))
	writeLine(dir, "senders/c.json", `{"senders":[{"addr":"10.0.0.1","line":0,"since":5,`+UnknownMember+`}],`+UnknownMember+`}`)
	Check(history.Append(dir, disk.AuditFile, json.RawMessage(`{"event":"later","format":4,`+UnknownMember+`}`)))
	Check(history.Append(dir, Day1.File(disk.ManifestFile), json.RawMessage(`{`+UnknownMember+`}`)))
	copies := map[string]int{"senders/c.json": 2, disk.AuditFile: 1, Day1.File(disk.ManifestFile): 1}
	for _, name := range []string{"later", "journal/000001.later", Day1.File("000001.later"), Day1.File("5-a.books2"), Day1.File("snapshots/5.later")} {
		d.Write(name, []byte(UnknownMember))
		copies[name] = 1
	}
	Equal(t, "verdict", d.Verify().Verdict, verdict)

	a := d.Writer()
	AddSegment(a, Named("c", "OTHER"), 1, 101)
	Equal(t, "messages", ReadAll(t, Must(a.LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{Between(1, SampleEnd)})
	Check(Release(a, Day1))
	PruneOldest(a)
	Check(a.Close())

	Equal(t, "verdict after the changes", d.Verify().Verdict, verdict)
	for name, want := range copies {
		Equal(t, "unknown members in "+name, bytes.Count(d.Read(name), []byte(UnknownMember)), want)
	}
}

// logErrors collects the errors that the writers of d log. Read it only after they are closed.
func logErrors(d *Disk) *strings.Builder {
	log := new(strings.Builder)
	d.Options.Log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError}))
	return log
}

func wantOneLine(t *testing.T, log *strings.Builder, parts ...string) {
	t.Helper()
	isMissing := func(part string) bool { return !strings.Contains(log.String(), part) }
	if strings.Count(log.String(), "\n") != 1 || slices.ContainsFunc(parts, isMissing) {
		t.Errorf("want one line with %q, got:\n%s", parts, log)
	}
}

func TestAJournalWithAnAdditionStaysAndTheRecordingGoesOn(t *testing.T) {
	for cause, addition := range map[string]record.Record{
		"kind 77":            {Kind: 77, Body: []byte(UnknownMember)},
		"another form":       notesOf(`{"holes":7}`),
		"later.a":            notesOf(`{` + UnknownMember + `}`),
		"facts.later":        notesOf(`{"facts":{"revision":0,"later":true}}`),
		"facts.doubts.later": notesOf(`{"facts":{"doubts":[{"first_seq":1,"last_seq":2,"reason":"late","later":1}]}}`),
		"facts.doubts.state": notesOf(`{"facts":{"doubts":[{"first_seq":1,"last_seq":2,"reason":"late","state":"later"}]}}`),
	} {
		t.Run(cause, func(t *testing.T) {
			d := Sample()
			name := d.AppendToJournal("/a", addition)
			content, log := d.Read(name), logErrors(d)
			Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
				Fill(r, SampleEnd, SampleEnd+100)
				Check(a.Seal(Ctx, nil))
				Pass(10 * time.Second) // A failed seal would be retried and logged meanwhile.
				health := a.Health()
				WantError(t, health.SealErr, store.ErrUnknown)
				WantError(t, health.Err, nil)
				Equal(t, "journals that wait for a seal", health.Unsealed, 0)
			})
			wantOneLine(t, log, "/a/"+name, cause, "upgrade moldtape")
			Equal(t, "the journal is unchanged", bytes.Equal(d.Read(name), content), true)
			v := Must(d.Reader().LoadOne(Day1, store.FilesOnly))
			Equal(t, "messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, SampleEnd+100)})
			Equal(t, "segments", len(v.Segments()), 3)
			Equal(t, "faults", d.Verify().Faults, nil)
		})
	}
}

func TestRetentionDeletesAroundARefusedJournal(t *testing.T) {
	d := Sample()
	name := d.AppendToJournal("/a", record.Record{Kind: 77})
	content := d.Read(name)
	a := d.Writer()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	inJournal := Between(v.Segments()[1].Bounds.Next, SampleEnd)
	AddSegment(a, Day1, SampleEnd, SampleEnd+100)
	Check(Release(a, Day1))

	const dryRun = false
	Must(retention.Prune(Ctx, a, retention.Rules{Keep: 0}, dryRun, "test"))
	Equal(t, "the journal is unchanged", bytes.Equal(d.Read(name), content), true)
	Equal(t, "messages", ReadAll(t, Must(d.Reader().LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{inJournal})
	Equal(t, "faults", d.Verify().Faults, nil)
}

// The lock of a journal would also make its recording look live. Locks need a real file system.
func TestARefusedJournalIsLeftToAnotherProcess(t *testing.T) {
	d := Sample()
	name := d.AppendToJournal("/a", record.Record{Kind: 77})
	dir := disk.Dir{FS: vfs.Default, Root: filepath.Join(t.TempDir(), "a")}
	Must(vfs.Clone(d.MemFS, dir.FS, "/a", dir.Root))
	a := Must(store.OpenWriter(dir.Root, store.Options{}))
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	WantError(t, a.Health().SealErr, store.ErrUnknown)
	Equal(t, "locked", dir.Claimed(name), false)
}

// Releases differ in the order of the members, and in the empty ones that they leave out.
func TestNotesInAnotherSpellingAreSealed(t *testing.T) {
	d := Sample()
	d.AppendToJournal("/a", notesOf(`{"lost_marks":0,"holes":[],"clock":{"state":""},"facts":null,`+
		`"fills":[{"source":"\u0061","last_seq":2,"first_seq":1,"time":"0001-01-01T00:00:00Z","node":"","untimed":false}],`+
		`"captures":[{"node":"n","began":"2026-12-28T10:00:00.000+00:00","stats":{"any counter":1}}]}`))
	a := d.Writer()
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	Equal(t, "journals", d.Journals(), nil)
}

func TestAnIdentityWithAnAdditionStaysAndTheRecordingGoesOn(t *testing.T) {
	d := Sample()
	d.AddToIdentity()
	content := d.Read(disk.IdentityFile)
	refs := []store.Ref{Named("c", "A"), Named("c", "B"), Named("c", "C"), Named("c", "D")}
	for pair := range slices.Chunk(refs, 2) {
		log := logErrors(d)
		a := d.Writer()
		AddSegment(a, pair[0], 1, 101)
		AddSegment(a, pair[1], 1, 101)
		_, err := a.Identify()
		WantError(t, err, store.ErrUnknown)
		WantError(t, a.RenewID("a test"), store.ErrUnknown)
		Check(a.Close())
		wantOneLine(t, log, "/a/archive.json", "later.a", "upgrade moldtape")
	}
	Equal(t, "archive.json", d.Read(disk.IdentityFile), content)
	Equal(t, "the log announces a new ID", bytes.Contains(d.Read(disk.AuditFile), []byte(history.AuditNewID)), false)
	Equal(t, "faults", d.Verify().Faults, nil)
	last := uint64(3) // of the journals of a Sample
	for _, ref := range refs {
		v := Must(d.Reader().LoadOne(ref, store.FilesOnly))
		Equal(t, "messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, 101)})
		number := v.Segments()[0].Number
		Equal(t, "the number of the journal is new", number > last, true)
		last = number
	}
}
