package report_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
)

func TestAuditReaderFollowsTheLogAndFindsChanges(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, _ *store.Recording) {
		var reader report.AuditReader
		read := func() report.Audit { return Must(reader.Read(a)) }
		Equal(t, "a new log", []any{read().Entries, read().Breaks}, "[[] []]")
		for i := range report.MaxAuditEntries + 5 {
			Check(a.Audit(store.AuditEntry{Event: store.AuditImport, Reason: fmt.Sprint("file ", i)}))
		}
		AddSegment(a, Day2, 1, 5)
		got := read()
		Equal(t, "entries", []any{len(got.Entries), got.Entries[0].Reason, got.Entries[99].Reason, got.Breaks}, "[100 file 104 file 5 []]")

		var opened atomic.Bool
		d.Before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, disk.AuditFile) {
				opened.Store(true)
			}
			return nil
		})
		Equal(t, "lines, and whether an unchanged log is read", []any{read().Lines, opened.Load()}, []any{got.Lines, false})

		log := d.Read(disk.AuditFile)
		d.Write(disk.AuditFile, bytes.Replace(log, []byte("file 0"), []byte("other!"), 1))
		Pass(time.Minute)
		Equal(t, "after a change of an old line", read().Breaks, "[line 2 is damaged]")

		Check(d.Remove("/a/" + disk.AuditFile))
		Equal(t, "after a deletion", []any{read().Entries, read().Breaks}, "[[] [line 1 is missing: the log was deleted or begun anew]]")
	})
}
