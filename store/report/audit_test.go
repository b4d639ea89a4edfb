package report_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
)

func TestAuditShowsTheNewestEntriesAndEachChange(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, _ *store.Recording) {
		read := func() report.Audit { return Must(report.ReadBriefAudit(a)).Recent() }
		Equal(t, "a new log: entries", read().Entries, nil)
		Equal(t, "a new log: breaks", read().Breaks, nil)
		for i := range report.MaxAuditEntries + 5 {
			Check(a.Audit(store.AuditEntry{Event: store.AuditImport, Reason: fmt.Sprint("file ", i)}))
		}
		AddSegment(a, Day2, 1, 5)
		got := read()
		Equal(t, "entries", len(got.Entries), 100)
		Equal(t, "first entry", got.Entries[0].Reason, "file 104")
		Equal(t, "last entry", got.Entries[99].Reason, "file 5")
		Equal(t, "breaks", got.Breaks, nil)

		log := d.Read(disk.AuditFile)
		d.Write(disk.AuditFile, bytes.Replace(log, []byte("file 0"), []byte("other!"), 1))
		Equal(t, "after a change of an old line", Strings(read().Breaks), []string{"line 2 is damaged"})

		Check(d.Remove("/a/" + disk.AuditFile))
		Equal(t, "after a deletion: entries", read().Entries, nil)
		Equal(t, "after a deletion: breaks", Strings(read().Breaks), []string{"line 1 is missing: the log was deleted or begun anew"})
	})
}
