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
		EqualText(t, "a new log", []any{read().Entries, read().Breaks}, "[[] []]")
		for i := range report.MaxAuditEntries + 5 {
			Check(a.Audit(store.AuditEntry{Event: store.AuditImport, Reason: fmt.Sprint("file ", i)}))
		}
		AddSegment(a, Day2, 1, 5)
		got := read()
		EqualText(t, "entries", []any{len(got.Entries), got.Entries[0].Reason, got.Entries[99].Reason, got.Breaks}, "[100 file 104 file 5 []]")

		log := d.Read(disk.AuditFile)
		d.Write(disk.AuditFile, bytes.Replace(log, []byte("file 0"), []byte("other!"), 1))
		EqualText(t, "after a change of an old line", read().Breaks, "[line 2 is damaged]")

		Check(d.Remove("/a/" + disk.AuditFile))
		EqualText(t, "after a deletion", []any{read().Entries, read().Breaks}, "[[] [line 1 is missing: the log was deleted or begun anew]]")
	})
}
