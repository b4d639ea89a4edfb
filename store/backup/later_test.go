package backup

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	journalrecord "github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

var unknownRecord = journalrecord.Record{Kind: 77, Body: []byte(UnknownMember)}

func TestFilesWithAdditionsAreBackedUpAndRestoredUnchanged(t *testing.T) {
	d := Sample()
	d.AddToIdentity()
	journal := d.AppendToJournal("/a", unknownRecord)
	addSegment(d, SampleEnd, SampleEnd+100)
	mirror(t, d, "/a", "/b")
	r := restore(d, "/r", "/b")
	Equal(t, "faults", r.Faults, nil)
	Equal(t, "a note names the file", strings.Contains(fmt.Sprint(r.Notes), "archive.json is copied unchanged"), true)
	Equal(t, "messages", messagesIn(t, d, "/r", Day1), []moldcast.Range{Between(1, SampleEnd+100)})
	for _, name := range []string{disk.IdentityFile, journal} {
		restored := formattest.ReadFile(disk.Dir{FS: d.MemFS, Root: "/r"}, name)
		Equal(t, name+" is unchanged", bytes.Equal(restored, d.Read(name)), true)
	}
}

// Pruned messages return from an old copy of their journal only by a seal.
func TestARestoreReportsAJournalThatItCannotSealAgain(t *testing.T) {
	d := NewDisk()
	Check(record(d, func(a *store.Archive) {
		r := Must(a.Record(Day1))
		Fill(r, 1, 151)
		Check(a.Flush(Ctx))
		backUpWhileRecording(d)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	}))
	journal := d.AppendToJournal("/b", unknownRecord)
	pruneAll(d, "/a")
	r := Must(restoreWith(d, RestoreOptions{Pruned: true}, "/r", "/a", "/b"))
	if len(r.Faults) != 1 || r.Faults[0].File != journal || !strings.Contains(r.Faults[0].Problem, "upgrade moldtape") {
		t.Errorf("the faults are %v", r.Faults)
	}
	Equal(t, "still pruned", r.StillPruned, 150)
}
