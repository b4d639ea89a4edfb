package disk_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

func TestClaimExcludesOnlyWriters(t *testing.T) {
	d := RealDir(t)
	for range 3 {
		Equal(t, "claimed before", d.Claimed("upload"), false)
		l := Must(d.Claim("upload"))
		LockAsReader(t, d.Root, unix.LOCK_EX)
		_, err := d.Claim("upload")
		WantError(t, err, disk.ErrLocked)
		Equal(t, "claimed", []bool{d.Claimed("upload"), d.Claimed("other")}, "[true false]")
		l.Release()
		LockAsReader(t, d.Root, unix.LOCK_EX)
	}
	Equal(t, "files", Must(d.List(disk.LocksDir)), "[all]")
}

// The reader comes and goes, so some writers use substitutes and others do not.
func TestALockHasOneHolderWhateverAReaderDoes(t *testing.T) {
	d := RealDir(t)
	Must(d.Lock("name")).Release()
	reader := Must(d.Open(disk.LockFile))
	defer reader.Close()
	var holders atomic.Int32
	var writers sync.WaitGroup
	for range 6 {
		writers.Go(func() {
			for i := range 200 {
				kinds := []int16{unix.F_RDLCK, unix.F_UNLCK}
				_ = unix.FcntlFlock(reader.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kinds[i%2]})
				l, err := d.TryLock("name")
				if err == disk.ErrLocked {
					continue
				}
				Check(err)
				if holders.Add(1) > 1 || !d.Claimed("name") {
					t.Error("the lock has two holders, or it cannot be seen")
				}
				holders.Add(-1)
				l.Release()
			}
		})
	}
	writers.Wait()
}

func TestLockErrorNamesBothFiles(t *testing.T) {
	d := RealDir(t)
	Check(d.Mkdir(disk.LockFile))
	_, err := d.TryLock(disk.JournalName(7))
	for _, name := range []string{disk.LockFile, disk.JournalName(7)} {
		Equal(t, fmt.Sprint(err, " has ", name), strings.Contains(err.Error(), d.Path(name)), true)
	}
}
