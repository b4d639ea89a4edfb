package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/journal"
)

// stageDir collects the new files. Readers ignore it, and its lock keeps other backups away.
// After an interruption, the next backup uses those files again that are still right.
const stageDir = disk.IncomingDir + disk.TempSuffix

// A target is the directory that a backup or a restore writes. After a crash at any point, it must have its old or its new
// state, and never a mix. So the files get there in three steps:
//
//  1. add writes each file into the stage, which readers ignore, and reads it back.
//  2. One rename turns the stage into the incoming folder. That is the commit.
//  3. The incoming files are moved to their places. After a crash, whoever opens the directory finishes that.
type target struct {
	dir   disk.Dir
	lock  *disk.Lock
	space *disk.Guard

	journals map[uint64][]journal.SlotRun // the journals that the copy had before, by number: what each has of each recording

	added   map[string]bool   // the files of the commit
	written map[string]uint64 // the sizes of those that were written, and not left by an interrupted backup
}

// openTarget creates or opens the directory root for a copy of from, and locks it.
func openTarget(from disk.Dir, root string, minFree int64) (*target, error) {
	t := &target{dir: disk.Dir{FS: from.FS, Root: root}, added: map[string]bool{}, written: map[string]uint64{}}
	err := t.create(from)
	if err != nil {
		return nil, err
	}
	t.space = guardOf(from, t.dir, minFree)
	t.lock, err = t.dir.TryLock(stageDir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; only one backup can write there at a time", root, err)
	}
	if err := t.prepare(from); err != nil {
		t.lock.Release()
		return nil, err
	}
	return t, nil
}

// guardOf returns the guard for a copy of from in to. If both are on one disk, it leaves twice the reserve, also while no capture
// runs. A capture stops at its reserve, and must be able to go on until the failed backup has given its space back.
func guardOf(from, to disk.Dir, minFree int64) *disk.Guard {
	g := &disk.Guard{Dir: to, Advice: "make room there, or name a larger disk"}
	if space := from.Space(uint64(minFree)); space != nil && to.SharesDisk(from) {
		g.Reserve = 2 * space.ReserveBytes
		g.Advice = "that is the disk of the archive, so check that the other disk is mounted"
	}
	return g
}

// create gives a new root the permissions of the original, so that no other user can read the copy.
func (t *target) create(from disk.Dir) error {
	if t.dir.Missing("..") {
		return fmt.Errorf("the folder %s does not exist; mount its disk, or create it", t.dir.Path(".."))
	}
	isForeign, err := t.dir.IsForeign()
	if err != nil {
		return err
	}
	if isForeign {
		return fmt.Errorf("%s has other files than an archive; name an empty folder, or an earlier backup", t.dir.Root)
	}
	original, err := from.FS.Stat(from.Root)
	if err != nil {
		return err
	}
	if err := t.dir.CreateRoot(original.Mode().Perm() | 0o700); err != nil {
		return err
	}
	return t.dir.Sync(".") // Without the folders of CreateRoot, an interrupted copy would not look like an archive.
}

// prepare finishes an interrupted commit, and reads the journals of the copy.
func (t *target) prepare(from disk.Dir) error {
	if from.Claimed(stageDir) { // Somebody holds the lock of the original's stage.
		return fmt.Errorf("%s is itself the target of this or another backup; check --archive", from.Root)
	}
	if err := t.dir.MergeIncoming(); err != nil {
		return err
	}
	numbers, err := t.dir.Numbers(disk.JournalDir, "")
	if err != nil {
		return err
	}
	t.journals = map[uint64][]journal.SlotRun{}
	for _, number := range numbers {
		if err := t.readJournal(number); err != nil {
			return err
		}
	}
	return t.dir.Mkdir(stageDir)
}

func (t *target) readJournal(number uint64) error {
	header, err := readHeader(t.dir, number)
	if err != nil {
		return err
	}
	if header.Growing { // A writer holds the lock of the journal.
		return fmt.Errorf("another process records into %s; name an empty folder, or an earlier backup", t.dir.Root)
	}
	t.journals[number] = header.Runs
	return nil
}

func readHeader(dir disk.Dir, number uint64) (journal.Header, error) {
	j, err := journal.Open(dir, number)
	if err != nil {
		return journal.Header{}, err
	}
	defer j.Close()
	_ = j.ReadHeader() // Without a header, it has no messages to lose.
	return j.Header(), nil
}

// stage returns the folder that has the added files under their final names.
func (t *target) stage() disk.Dir { return disk.Dir{FS: t.dir.FS, Root: t.dir.Path(stageDir)} }

// appendTo continues a manifest that was added.
func (t *target) appendTo(name string, lines []history.Entry, now time.Time) error {
	for _, line := range lines {
		line.Time = now
		if err := history.Append(t.dir, staged(name), line); err != nil {
			return err
		}
	}
	return nil
}

func staged(name string) string { return path.Join(stageDir, name) }

// has reports whether the copy has a file, or gets it with the commit.
func (t *target) has(name string) bool { return t.added[name] || !t.dir.Missing(name) }

// add puts a file into the commit. c is the source of its bytes, which can be read several times.
func (t *target) add(ctx context.Context, name string, c content) error {
	t.added[name] = true
	if t.isStaged(ctx, name, c) {
		return t.dir.SyncParents(staged(name))
	}
	return t.write(ctx, name, c)
}

// isStaged reports whether an interrupted backup has left exactly this file.
func (t *target) isStaged(ctx context.Context, name string, c content) bool {
	left, _, err := disk.HashFile(ctx, disk.Uncached(t.dir.Opener(staged(name))))
	if err != nil {
		return false
	}
	want, _, err := c.hash(ctx, math.MaxInt64)
	return err == nil && left == want
}

// write writes a file to the stage, and reads it back.
func (t *target) write(ctx context.Context, name string, c content) error {
	if err := t.dir.Mkdir(path.Dir(staged(name))); err != nil {
		return err
	}
	written := sha256.New()
	t.space.Allow(0) // Each file begins with a measurement, because small files take more space than their bytes.
	err := c(func(r io.Reader) error {
		return t.dir.WriteFile(staged(name), io.TeeReader(r, io.MultiWriter(t.space, written)))
	})
	if err != nil {
		return err
	}
	sum, size, err := disk.HashFile(ctx, disk.Uncached(t.dir.Opener(staged(name))))
	if err != nil {
		return err
	}
	if sum != hex.EncodeToString(written.Sum(nil)) {
		return fmt.Errorf("%s differs from what was written; check that disk", t.dir.Path(staged(name)))
	}
	t.written[name] = uint64(size)
	return nil
}

// commit gives the copy all added files, and nothing else that the stage has.
func (t *target) commit() error {
	if _, err := t.dropStale("."); err != nil {
		return err
	}
	return t.publish()
}

// publish gives the copy all that is in the stage.
func (t *target) publish() error {
	if err := t.dir.Publish(stageDir, disk.IncomingDir); err != nil {
		return err
	}
	return t.dir.MergeIncoming()
}

// dropStale deletes all in a folder of the stage that this backup has not added. It reports whether a file is left.
func (t *target) dropStale(folder string) (hasFiles bool, err error) {
	names, err := t.dir.List(staged(folder))
	if err != nil || len(names) == 0 {
		return false, err
	}
	for _, base := range names {
		name := path.Join(folder, base)
		isNeeded := t.added[name]
		if t.dir.IsFolder(staged(name)) {
			isNeeded, err = t.dropStale(name)
			if err != nil {
				return false, err
			}
		}
		if isNeeded {
			hasFiles = true
		} else if err := t.dir.Remove(staged(name)); err != nil {
			return false, err
		}
	}
	return hasFiles, t.dir.Sync(staged(folder))
}

// close keeps the stage of a failed backup for the next one, unless its space is needed.
func (t *target) close(failure error) {
	if disk.IsFull(failure) || errors.Is(failure, store.ErrDiskFull) {
		_ = t.dir.FS.RemoveAll(t.dir.Path(stageDir)) // If this fails, the next backup deals with the files.
	}
	_ = t.dir.Remove(stageDir) // This succeeds only if it is empty.
	t.lock.Release()
}
