package store_test

import (
	"os"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestAWriterFailsWithoutItsLockFile(t *testing.T) {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	Check(os.Remove(dir + "/locks/all"))
	WantError(t, a.Close(), os.ErrNotExist)
}

func TestHealthShowsEachWaitOfTheWriter(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpCreate, errorfs.OpRename, errorfs.OpFileWriteAt, errorfs.OpGetDiskUsage} {
		d := NewDisk()
		Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
			Pass(3 * time.Second)
			Equal(t, "healthy while idle", a.Health().StalledSince.IsZero(), true)
			answer := make(chan struct{})
			d.Before(func(op errorfs.Op) error {
				if op.Kind == kind {
					<-answer
				}
				return nil
			})
			Fill(r, 1, 11)
			Pass(1900 * time.Millisecond)
			during := a.Health().StalledSince
			close(answer)
			Pass(time.Second)
			Equal(t, "healthy while the disk hangs", during.IsZero(), false)
			Equal(t, "healthy afterwards", a.Health().StalledSince.IsZero(), true)
		})
	}
}
