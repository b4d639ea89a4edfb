package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/block"
)

// Names in the archive directory.
const (
	identityFile  = "archive.json"
	auditFile     = "audit.log"
	journalDir    = "journal"
	recordingsDir = "recordings"
	uploadDir     = "upload" // empty; it marks an archive that uploads, and it is locked meanwhile
	manifestFile  = "manifest.jsonl"
	snapshotsDir  = "snapshots"
	segmentSuffix = ".sst"
	tempSuffix    = ".tmp"
)

func journalName(number uint64) string { return fmt.Sprintf("%s/%06d", journalDir, number) }
func segmentName(number uint64) string { return fmt.Sprintf("%06d%s", number, segmentSuffix) }

func notExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// directory is the only access to the files of an archive. Names are relative
// to its root.
type directory struct {
	fs   vfs.FS
	root string
}

func (d directory) path(name string) string { return d.fs.PathJoin(d.root, name) }

func (d directory) open(name string) (vfs.File, error) { return d.fs.Open(d.path(name)) }

// An opener opens a file or an object for reading.
type opener func() (vfs.File, error)

func (d directory) opener(name string) opener {
	return func() (vfs.File, error) { return d.open(name) }
}

func (d directory) create(name string) (vfs.File, error) {
	return d.fs.Create(d.path(name), vfs.WriteCategoryUnspecified)
}

// list returns the sorted names in a directory, or none if there is no such
// directory.
func (d directory) list(name string) ([]string, error) {
	names, err := d.fs.List(d.path(name))
	if notExist(err) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// numbers returns the sorted numbers of the files NUMBER+suffix in a directory.
func (d directory) numbers(name, suffix string) (numbers []uint64, err error) {
	names, err := d.list(name)
	for _, name := range names {
		n, bad := strconv.ParseUint(strings.TrimSuffix(name, suffix), 10, 63)
		if bad == nil && name == fmt.Sprintf("%06d%s", n, suffix) {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, err
}

// size returns the size of a file, or 0 if it does not exist.
func (d directory) size(name string) (int64, error) {
	info, err := d.fs.Stat(d.path(name))
	switch {
	case notExist(err):
		return 0, nil
	case err != nil:
		return 0, err
	}
	return info.Size(), nil
}

// missing reports whether it is certain that a file does not exist.
func (d directory) missing(name string) bool {
	_, err := d.fs.Stat(d.path(name))
	return notExist(err)
}

// checkPresent returns an error if the whole archive is missing. A missing file
// is then not damage, because the archive may be mounted again.
func (d directory) checkPresent() error {
	if d.missing(recordingsDir) && d.missing(identityFile) {
		return fmt.Errorf("%w: %s was removed, moved or unmounted", ErrNotArchive, d.root)
	}
	return nil
}

// replaced reports whether name no longer refers to the open file f.
func (d directory) replaced(name string, f vfs.File) bool {
	var opened, named unix.Stat_t
	if unix.Fstat(int(f.Fd()), &opened) != nil || unix.Stat(d.path(name), &named) != nil {
		return d.missing(name)
	}
	return opened.Dev != named.Dev || opened.Ino != named.Ino
}

// remove deletes a file if it exists.
func (d directory) remove(name string) error {
	if err := d.fs.Remove(d.path(name)); !notExist(err) {
		return err
	}
	return nil
}

// mkdir creates a directory with its parents, but never in the place of an
// archive that was removed or unmounted.
func (d directory) mkdir(name string) error {
	if d.missing(recordingsDir) {
		return d.removedError(".")
	}
	return d.fs.MkdirAll(d.path(name), 0o755)
}

func (d directory) removedError(name string) error {
	return fmt.Errorf("%s was removed, moved or unmounted while it was written (%w); restore it and start again", d.path(name), fs.ErrNotExist)
}

// sync makes a file or the entries of a directory durable.
func (d directory) sync(name string) error {
	f, err := d.open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// syncParents makes the path from the root to a file durable.
func (d directory) syncParents(name string) error {
	for name != "." {
		name = path.Dir(name)
		if err := d.sync(name); err != nil {
			return err
		}
	}
	return nil
}

// publish gives a synced file its final name, durably.
func (d directory) publish(temp, name string) error {
	if err := d.fs.Rename(d.path(temp), d.path(name)); err != nil {
		return err
	}
	return d.syncParents(name)
}

// hashFile returns the SHA-256 of a file in hexadecimal.
func hashFile(ctx context.Context, open opener) (sum string, size int64, err error) {
	f, err := open()
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	h := sha256.New()
	for ctx.Err() == nil {
		n, err := io.CopyN(h, f, 1<<20)
		size += n
		if err == io.EOF {
			return hex.EncodeToString(h.Sum(nil)), size, nil
		}
		if err != nil {
			return "", 0, err
		}
	}
	return "", 0, ctx.Err()
}

// withSteadyWriteback makes the kernel write a large file while it grows. One
// large sync at the end would delay the syncs of the journal.
func withSteadyWriteback(f vfs.File) vfs.File {
	return vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 1 << 20})
}

const (
	shrinkStep  = 8 << 20
	shrinkPause = 5 * time.Millisecond
)

// shrink frees the space of a removed file step by step. Freeing 1 GiB at once
// delayed the syncs of the journal by 150 ms, on ext4 with discard. It leaves the
// file alone if anybody else can still read it.
func shrink(ctx context.Context, f vfs.File) {
	var stat unix.Stat_t
	if unix.Fstat(int(f.Fd()), &stat) != nil || stat.Nlink > 0 {
		return
	}
	for size := stat.Size - shrinkStep; size > 0 && ctx.Err() == nil; size -= shrinkStep {
		time.Sleep(shrinkPause)
		// The kernel grants a write lease only if the file is open nowhere else.
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
			return
		}
		// After an error, closing the file frees its space.
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
		_ = unix.Ftruncate(int(f.Fd()), size)
	}
}

// flock calls flock(2). A file system in memory has no other processes, so its
// locks always succeed.
func flock(f vfs.File, how int) error {
	for f.Fd() != vfs.InvalidFd {
		if err := unix.Flock(int(f.Fd()), how); err != unix.EINTR {
			return err
		}
	}
	return nil
}

// lockedElsewhere reports whether another descriptor holds the exclusive lock
// of a file. The descriptor f must not hold a lock.
func lockedElsewhere(f vfs.File) bool {
	err := flock(f, unix.LOCK_SH|unix.LOCK_NB)
	_ = flock(f, unix.LOCK_UN) // Unlocking an open file cannot fail.
	return err == unix.EWOULDBLOCK
}

// tryLock takes the exclusive lock of a file, or returns ErrLocked. It waits
// only for the short shared lock of a reader in lockedElsewhere.
func tryLock(f vfs.File) error {
	for range 1000 {
		if err := flock(f, unix.LOCK_EX|unix.LOCK_NB); err != unix.EWOULDBLOCK {
			return err
		}
		if lockedElsewhere(f) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return ErrLocked
}

// unlock releases the lock of a file and closes it. Closing alone would leave
// the lock to a child process that is between fork and exec.
func unlock(f vfs.File) error { return errors.Join(flock(f, unix.LOCK_UN), f.Close()) }

// claim creates a directory and takes its lock. Errors include ErrLocked.
func (d directory) claim(name string) (vfs.File, error) {
	if err := d.mkdir(name); err != nil {
		return nil, err
	}
	f, err := d.open(name)
	if err != nil {
		return nil, err
	}
	if err := tryLock(f); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// claimed reports whether a process holds the lock of a file or directory.
func (d directory) claimed(name string) bool {
	f, err := d.open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	return lockedElsewhere(f)
}

// locked runs fn while it holds mu against other goroutines and the lock of a
// directory against other processes.
func (d directory) locked(name string, mu *sync.Mutex, fn func() error) error {
	mu.Lock()
	defer mu.Unlock()
	f, err := d.open(name)
	if err != nil {
		return err
	}
	defer unlock(f)
	if err := flock(f, unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", d.path(name), err)
	}
	return fn()
}

// sectorReader reads around bad sectors and returns zeros for them, which then
// fail a checksum. If no sector of a read works, it returns the error.
type sectorReader struct {
	file io.ReaderAt
	bad  int // sectors that were replaced
}

func (r *sectorReader) ReadAt(p []byte, at int64) (n int, err error) {
	const sector = 4096
	if n, err = r.file.ReadAt(p, at); !errors.Is(err, unix.EIO) {
		return n, err
	}
	failure, good, bad := err, 0, 0
	for n, err = 0, nil; n < len(p) && err == nil; {
		part := p[n:min(len(p), n+sector-int((at+int64(n))%sector))]
		var size int
		if size, err = r.file.ReadAt(part, at+int64(n)); errors.Is(err, unix.EIO) {
			clear(part)
			size, err = len(part), nil
			bad++
		} else {
			good += size
		}
		n += size
	}
	if good == 0 {
		return 0, failure
	}
	r.bad += bad
	return n, err
}

// errStale makes a reader look up a message again, because its file was closed.
var errStale = errors.New("the file was closed during the read")

// recordFile is an open journal or segment. One goroutine may close it while
// others read it.
type recordFile struct {
	magic magic
	mu    sync.RWMutex
	f     vfs.File // nil after close
}

// use runs fn with the open file, or returns errStale.
func (r *recordFile) use(fn func(vfs.File) error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.f == nil {
		return errStale
	}
	return fn(r.f)
}

func (r *recordFile) ReadAt(p []byte, at int64) (n int, err error) {
	err = r.use(func(f vfs.File) error {
		n, err = f.ReadAt(p, at)
		return err
	})
	return n, err
}

func (r *recordFile) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.f != nil {
		_ = unlock(r.f) // Durability depends on syncs, not on this.
		r.f = nil
	}
}

// read returns the bytes of an extent. Bytes beyond the end of the file are 0.
// It reuses buf, which may be nil.
func (r *recordFile) read(e extent, buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], int(e.size))[:e.size]
	rest := buf
	for _, s := range e.spans {
		part := rest[:s.end-s.at]
		n, err := r.ReadAt(part, s.at)
		if err != nil && err != io.EOF {
			return nil, err
		}
		clear(part[n:])
		rest = rest[len(part):]
	}
	return buf, nil
}

// scratch is memory for reading one extent after another.
type scratch struct {
	bytes  []byte
	pieces []moldcast.Piece
	block  block.Buffer
}

// pieces returns the intact messages of an extent in sequence order. If s is not
// nil, they are valid only until its next use.
func (r *recordFile) pieces(e extent, s *scratch) (_ []moldcast.Piece, err error) {
	if s == nil {
		s = new(scratch)
	}
	s.bytes, err = r.read(e, s.bytes)
	s.pieces = s.pieces[:0]
	for _, rec := range records(s.bytes, r.magic) {
		switch {
		case rec.kind == kindBlock && rec.seqs() == e.seqs():
			return rec.decodeBlock(&s.block), nil
		case rec.kind == kindPackets:
			s.pieces = rec.appendPieces(s.pieces, e.seqs())
		}
	}
	return s.pieces, err
}

// marks returns the intact marks of an extent.
func (r *recordFile) marks(e extent) (marks []moldcast.Mark, err error) {
	buf, err := r.read(e, nil)
	for _, rec := range records(buf, r.magic) {
		if rec.kind != kindMarks {
			continue
		}
		for m := range parseMarks(rec.body) {
			marks = append(marks, m)
		}
	}
	return marks, err
}
