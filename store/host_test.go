package store_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/formattest"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/snapshot"
)

func TestLocksOfAReaderHaveNoEffect(t *testing.T) {
	envtest.LongOnly(t)
	for _, how := range []int{unix.LOCK_SH, unix.LOCK_EX} {
		dir, o := t.TempDir(), store.Options{MinFree: 1}
		a := Must(store.OpenWriter(dir, o))
		AddSegment(a, Day1, 1, 101)
		Fill(Must(a.Record(Day1)), 101, 201)
		Check(a.Close())

		formattest.LockAsReader(t, dir, how)
		reader := Must(store.Open(dir, o))
		defer reader.Close()
		Equal(t, "state", Must(reader.View(Day1)).Info().State, store.Stopped)
		a = Must(store.OpenWriter(dir, o))
		Check(a.LockChannel(Day1.Channel))
		r := Must(a.Record(Day1))
		Fill(r, 201, 301)
		Check(a.Flush(Ctx))

		formattest.LockAsReader(t, dir, how)
		Equal(t, "state", Must(reader.View(Day1)).Info().State, store.Live)
		Check(a.Seal(Ctx, nil))
		Must(snapshot.Put(r.View(), 250, strings.NewReader("state"), "test"))
		Check(a.Hold(Day1, "case", "test"))
		Check(a.Release(Day1, "case", "test"))
		PruneOldest(a)
		Check(a.Close())
		Equal(t, "messages", ReadAll(t, Must(reader.View(Day1))).Ranges(), "[101..300]")
		Equal(t, "journals", Must(os.ReadDir(dir+"/journal")), "[]")
	}
}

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
			Equal(t, "healthy", []bool{during.IsZero(), a.Health().StalledSince.IsZero()}, "[false true]")
		})
	}
}
