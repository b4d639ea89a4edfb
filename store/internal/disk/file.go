package disk

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// This file has helpers for large files. They hash a file, write and delete it without delaying the syncs of a running
// capture, and read what is left of it around bad sectors.

// An Opener opens a file or an object for reading.
type Opener func() (vfs.File, error)

// HashFile returns the SHA-256 of a file in hexadecimal.
func HashFile(ctx context.Context, open Opener) (sum string, size int64, err error) {
	f, err := open()
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	return Hash(ctx, f)
}

// Hash is HashFile for the rest of a reader.
func Hash(ctx context.Context, r io.Reader) (sum string, size int64, err error) {
	h := sha256.New()
	for ctx.Err() == nil {
		n, err := io.CopyN(h, r, 1<<20)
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

// Uncached opens a synced file so that its bytes come from the disk, if the system allows that. A check that reads the page
// cache would not notice what the disk has stored wrongly.
func Uncached(open Opener) Opener {
	return func() (vfs.File, error) {
		f, err := open()
		if err != nil {
			return nil, err
		}
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // This drops the file from the page cache.
		return f, nil
	}
}

// WithSteadyWriteback makes the kernel write a large file while it grows. One
// large sync at the end would delay the syncs of the journal.
func WithSteadyWriteback(f vfs.File) vfs.File {
	return vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 1 << 20})
}

const (
	// ShrinkStep is the number of bytes that Shrink frees at once.
	ShrinkStep  = 8 << 20
	shrinkPause = 5 * time.Millisecond
)

// Shrink frees the space of a removed file step by step. Freeing 1 GiB at once
// delayed the syncs of the journal by 150 ms, on ext4 with discard. It leaves the
// file alone if anybody else can still read it.
func Shrink(ctx context.Context, f vfs.File) {
	var stat unix.Stat_t
	if unix.Fstat(int(f.Fd()), &stat) != nil || stat.Nlink > 0 { // The file still has a name.
		return
	}
	for size := stat.Size - ShrinkStep; size > 0 && ctx.Err() == nil; size -= ShrinkStep {
		time.Sleep(shrinkPause)
		// The kernel grants a write lease only if the file is open nowhere else.
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
			return
		}
		// The lease was only a test. Errors are ignored, because closing the file frees its space anyway.
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
		_ = unix.Ftruncate(int(f.Fd()), size)
	}
}

// SectorReader reads around bad sectors and returns zeros for them, which then
// fail a checksum. If no sector of a read works, it returns the error.
type SectorReader struct {
	File io.ReaderAt
	Bad  int // sectors that were replaced
}

// ReadAt implements io.ReaderAt.
func (r *SectorReader) ReadAt(p []byte, at int64) (int, error) {
	n, err := r.File.ReadAt(p, at)
	if errors.Is(err, unix.EIO) {
		return r.readSectors(p, at, err)
	}
	return n, err
}

// readSectors reads one sector at a time. It returns failure if none can be read.
func (r *SectorReader) readSectors(p []byte, at int64, failure error) (n int, err error) {
	const sector = 4096
	var goodBytes, badSectors int
	for n < len(p) && err == nil {
		offset := at + int64(n)
		part := p[n:min(len(p), n+sector-int(offset%sector))]
		var size int
		size, err = r.File.ReadAt(part, offset)
		if errors.Is(err, unix.EIO) {
			clear(part)
			n += len(part)
			badSectors++
			err = nil
			continue
		}
		n += size
		goodBytes += size
	}
	if goodBytes == 0 {
		return 0, failure
	}
	r.Bad += badSectors
	return n, err
}
