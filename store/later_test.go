package store_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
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
	addUnknownRecords(d, record.Record{Kind: record.KindNotes, Body: []byte(notes)})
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
	wantRefusal(t, a.Release(Day1, "closed", "test"))
	_, loadErr := a.Load(store.Query{})
	wantRefusal(t, loadErr)
	wantRefusal(t, history.Append(Must(a.Disk()), Day1.File(disk.ManifestFile), history.Entry{}))
}

// addUnknownRecords appends to the journal of a Sample, and returns the segment that it will become.
func addUnknownRecords(d *Disk, records ...record.Record) string {
	j := Must(journal.Open(Must(d.Reader().Disk()), d.Journals()[0]))
	defer j.Close()
	Check(j.ReadHeader())
	for _, r := range records {
		d.Write(j.Name(), r.AppendTo(d.Read(j.Name()), j.Magic))
	}
	return Day1.File(disk.SegmentName(j.Number))
}

func TestAdditionsAreSkippedAndKept(t *testing.T) {
	const unknown = `"later":{"a":18446744073709551615,"recordings":[1]}`
	d := Sample()
	dir := Must(d.Reader().Disk())
	verdict := d.Verify().Verdict
	members, _, _ := strings.Cut(string(d.Read(disk.IdentityFile)), `"crc"`)
	writeLine(dir, disk.IdentityFile, members+unknown+"}")
	Check(dir.Mkdir("senders"))
	writeLine(dir, "senders/c.json", `{"senders":[{"addr":"10.0.0.1","line":0,"since":5,`+unknown+`}],`+unknown+`}`)
	Check(history.Append(dir, disk.AuditFile, json.RawMessage(`{"event":"later","format":4,`+unknown+`}`)))
	Check(history.Append(dir, Day1.File(disk.ManifestFile), json.RawMessage(`{`+unknown+`}`)))
	segment := addUnknownRecords(d,
		record.Record{Kind: 77, Body: []byte(unknown)},
		record.Record{Kind: record.KindNotes, Body: []byte(`{` + unknown + `}`)},
		record.Record{Kind: record.KindNotes, Body: []byte(`{"facts":{"revision":0,` + unknown + `}}`)})
	copies := map[string]int{disk.IdentityFile: 1, "senders/c.json": 2, disk.AuditFile: 1, Day1.File(disk.ManifestFile): 1, segment: 3}
	for _, name := range []string{"later", "journal/000001.later", Day1.File("000001.later"), Day1.File("5-a.books2"), Day1.File("snapshots/5.later")} {
		d.Write(name, []byte(unknown))
		copies[name] = 1
	}
	Equal(t, "verdict", d.Verify().Verdict, verdict)

	a := d.Writer()
	AddSegment(a, Named("c", "OTHER"), 1, 101)
	Equal(t, "messages", ReadAll(t, Must(a.LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{Between(1, SampleEnd)})
	Check(a.Release(Day1, "closed", "test"))
	PruneOldest(a)
	Check(a.Close())

	Equal(t, "verdict after the changes", d.Verify().Verdict, verdict)
	for name, want := range copies {
		Equal(t, "unknown members in "+name, bytes.Count(d.Read(name), []byte(unknown)), want)
	}
	Equal(t, "copies of understood notes", bytes.Count(d.Read(segment), []byte(`"revision"`)), 1)
}
