package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"path"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
)

// stageDir collects the new files. Readers ignore it, and its lock keeps other backups away.
const stageDir = disk.IncomingDir + disk.TempSuffix

// A target is the directory of the copy.
type target struct {
	dir  disk.Dir
	lock *disk.Lock

	journals []string          // that the copy had before
	runs     []journal.SlotRun // of those journals

	added map[string]uint64 // the size of each new file
	bytes uint64            // their sum
}

func openTarget(from disk.Dir, root string) (*target, error) {
	t := &target{dir: disk.Dir{FS: from.FS, Root: root}, added: map[string]uint64{}}
	err := t.create(from)
	if err != nil {
		return nil, err
	}
	t.lock, err = t.dir.TryLock(stageDir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; only one backup can write there at a time", root, err)
	}
	if err := t.prepare(from); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// create gives a new root the permissions of the original, so that no other user can read the copy.
func (t *target) create(from disk.Dir) error {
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
	return t.dir.Sync(".") // Without these directories, an interrupted copy would look foreign.
}

// prepare finishes or discards an interrupted backup, and reads the journals of the copy.
func (t *target) prepare(from disk.Dir) error {
	if from.Claimed(stageDir) {
		return fmt.Errorf("%s is itself the target of this or another backup; check --archive", from.Root)
	}
	if err := t.dir.MergeIncoming(); err != nil {
		return err
	}
	if err := t.discard(); err != nil {
		return err
	}
	numbers, err := t.dir.Numbers(disk.JournalDir, "")
	if err != nil {
		return err
	}
	for _, number := range numbers {
		if err := t.readJournal(number); err != nil {
			return err
		}
	}
	return t.dir.Mkdir(stageDir)
}

func (t *target) readJournal(number uint64) error {
	j, err := journal.Open(t.dir, number)
	if err != nil {
		return err
	}
	defer j.Close()
	_ = j.ReadHeader() // Without a header, it has no messages to lose.
	if j.Header().Growing {
		return fmt.Errorf("another process records into %s; name an empty folder, or an earlier backup", t.dir.Root)
	}
	t.journals = append(t.journals, j.Name())
	t.runs = append(t.runs, j.Header().Runs...)
	return nil
}

func staged(name string) string { return path.Join(stageDir, name) }

// has reports whether the copy has a file, or gets it with the commit.
func (t *target) has(name string) bool { return t.added[name] > 0 || !t.dir.Missing(name) }

// add writes a file for the commit, and reads it back.
func (t *target) add(ctx context.Context, name string, c content) error {
	if err := t.dir.Mkdir(path.Dir(staged(name))); err != nil {
		return err
	}
	written := sha256.New()
	err := c(func(r io.Reader) error { return t.dir.WriteFile(staged(name), io.TeeReader(r, written)) })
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
	t.bytes += uint64(size) - t.added[name]
	t.added[name] = uint64(size)
	return nil
}

// commit gives the copy all added files. After the rename, whoever opens the copy finishes that.
func (t *target) commit() error {
	if err := t.dir.Publish(stageDir, disk.IncomingDir); err != nil {
		return err
	}
	return t.dir.MergeIncoming()
}

func (t *target) discard() error { return t.dir.FS.RemoveAll(t.dir.Path(stageDir)) }

func (t *target) close() {
	_ = t.discard() // The next backup tries again.
	t.lock.Release()
}
