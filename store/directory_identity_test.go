package store_test

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestAnArchiveThatBeginsOnAFullDiskHasItsFirstLine(t *testing.T) {
	for earlyEntries := range 2 {
		d := NewDisk()
		d.Fail(syscall.ENOSPC, "", errorfs.OpFileWrite, errorfs.OpFileWriteAt)
		a := d.Writer()
		d.Fail(nil, "")
		for range earlyEntries {
			Check(a.Audit(store.AuditEntry{Event: history.AuditImport}))
		}
		AddSegment(a, Day1, 1, 11)
		entries, _, err := a.AuditLog()
		Check(errors.Join(err, a.Close()))
		Equal(t, "first line", entries[0].Event, history.AuditCreated)
		Equal(t, "has damage", slices.ContainsFunc(entries, func(e store.AuditEntry) bool { return e.Event == history.AuditDamage }), false)
		Equal(t, "verdict", d.Verify().Verdict, store.Intact)
	}
}
