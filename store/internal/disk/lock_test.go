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

func TestClaimExcludesOthersFromOneName(t *testing.T) {
	d := RealDir(t)
	for range 3 {
		Equal(t, "claimed before", d.Claimed("upload"), false)
		l := Must(d.Claim("upload"))
		_, err := d.Claim("upload")
		WantError(t, err, disk.ErrLocked)
		Equal(t, "upload is claimed", d.Claimed("upload"), true)
		Equal(t, "another name is claimed", d.Claimed("other"), false)
		l.Release()
	}
	Equal(t, "files", Must(d.List(disk.LocksDir)), []string{"all"})
}

func TestALockHasOneHolder(t *testing.T) {
	d := RealDir(t)
	var holders atomic.Int32
	var writers sync.WaitGroup
	for range 6 {
		writers.Go(func() {
			for i := range 200 {
				take := []func(string) (*disk.Lock, error){d.TryLock, d.Lock}[i%2]
				l, err := take("name")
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

// Each version must lock the same byte; see cmd/manual/15-format.md.
func TestTheByteOfANameIsFixed(t *testing.T) {
	d := RealDir(t)
	defer Must(d.Lock("journal")).Release()
	f := Must(d.Open(disk.LockFile))
	defer f.Close()
	var found unix.Flock_t
	Check(unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &found))
	Equal(t, "offset", found.Start, 2339438440279388973)
	Equal(t, "length", found.Len, 1)
}
