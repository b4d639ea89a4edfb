// Package cache keeps results beside a recording that can be computed again from its
// messages, such as checkpoints of order books. Unlike an application's snapshot, these files are not
// audited, verified, synced or uploaded. Only an archive in a directory has them.
// The archive's writer deletes them when space is short.
//
// A result becomes wrong if its messages change, for example when a repair fills a hole. So the name of each file
// has a hash of the files from which it was computed ([OriginOf]), and a file with another hash is never read.
package cache

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A cache file lies beside the segments, so the owner of the archive can delete those of
// other users. Its name is SEQ-LABEL.ORIGIN.books, and it ends with a CRC-32C.
const (
	suffix   = disk.CacheSuffix
	maxBytes = 1 << 30 // The largest books need half of this.
)

// All selects all files in Size and RemoveUpTo.
const All = moldcast.Seq(math.MaxUint64)

// File describes a result for all messages below Seq.
type File struct {
	Seq   moldcast.Seq
	Label string // distinguishes the results for one Seq; it has no slash and no dot
	Bytes int64  // of the content; set by List
}

// OriginOf returns a hash of the files that hold the messages below q. Each file is identified by the random number (magic)
// of the journal in which it was first written. So the hash stays the same after a seal or a prune.
func OriginOf(v *store.View, q moldcast.Seq) string {
	var magics []record.Magic
	// Segments includes the pruned files, and Files includes those that are not sealed yet. Compact removes the duplicates.
	for _, f := range slices.Concat(v.Segments(), slices.Collect(v.Files())) {
		if f.Messages > 0 && f.Bounds.First < q {
			magics = append(magics, f.Journal)
		}
	}
	slices.Sort(magics)
	sum := sha256.Sum256(fmt.Append(nil, v.Ref(), slices.Compact(magics)))
	return hex.EncodeToString(sum[:8])
}

// nameOf returns the name that a file must have to be valid now.
func nameOf(v *store.View, f File) string {
	return fmt.Sprintf("%d-%s.%s%s", f.Seq, f.Label, OriginOf(v, f.Seq), suffix)
}

// parseName reads the sequence and the label from the name of a cache file. It also accepts the name of a temporary file.
func parseName(name string) (f File, ok bool) {
	stem, _, _ := strings.Cut(name, ".")
	number, label, _ := strings.Cut(stem, "-")
	seq, err := strconv.ParseUint(number, 10, 64)
	return File{Seq: moldcast.Seq(seq), Label: label}, err == nil && disk.IsCache(name)
}

// namesUpTo returns the files whose Seq is at most q, including the temporary ones, by their paths within the archive.
func namesUpTo(v *store.View, q moldcast.Seq) (dir disk.Dir, files map[string]File, err error) {
	dir, err = v.Archive().Disk()
	if err != nil {
		return dir, nil, nil // An archive in a bucket has no cache files.
	}
	files = map[string]File{}
	names, err := dir.List(v.Ref().Dir())
	for _, name := range names {
		if f, ok := parseName(name); ok && f.Seq <= q {
			files[v.Ref().File(name)] = f
		}
	}
	return dir, files, err
}

// List lists the valid files by sequence. If the disk fails, it lists fewer. It deletes the outdated ones, which were made
// from other files than the recording has now, if this user may.
func List(v *store.View) (files []File) {
	dir, all, _ := namesUpTo(v, All) // Without the cache, a reader is only slower.
	activity := v.Activity()
	// If another process writes the recording, a name that looks outdated here may come from files that v lacks so far.
	isWrittenElsewhere := activity.Writing != activity.Local // Writing means by any process, and Local means by this one.
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch f := all[name]; {
		case name == v.Ref().File(nameOf(v, f)):
			size, _ := dir.Size(name) // Read reports the error.
			f.Bytes = max(0, size-crc32.Size)
			files = append(files, f)
		case strings.HasSuffix(name, suffix) && !isWrittenElsewhere: // It is outdated. A temporary file has another suffix.
			_ = dir.Remove(name)
		}
	}
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Seq, b.Seq) })
	return files
}

// Size returns the bytes of the files that RemoveUpTo would delete. It changes nothing.
func Size(v *store.View, upTo moldcast.Seq) (bytes uint64) {
	dir, files, _ := namesUpTo(v, upTo) // The recording itself reports a failing disk.
	for name := range files {
		size, _ := dir.Size(name)
		bytes += uint64(size)
	}
	return bytes
}

// Put stores a file. Errors include store.ErrInBucket and store.ErrDiskFull.
func Put(v *store.View, f File, content []byte) error {
	dir, err := v.Archive().Disk()
	if err != nil {
		return err
	}
	if err := v.Archive().CheckCacheRoom(len(content)); err != nil {
		return err
	}
	return dir.WriteCache(v.Ref().File(nameOf(v, f)), binary.BigEndian.AppendUint32(slices.Clip(content), record.Checksum(content)))
}

// Read returns the content of a listed file, if its checksum is right.
func Read(v *store.View, f File) ([]byte, error) {
	dir, err := v.Archive().Disk()
	if err != nil {
		return nil, err
	}
	name := v.Ref().File(nameOf(v, f))
	file, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size := min(f.Bytes, maxBytes)
	data := make([]byte, size+crc32.Size)
	if _, err := io.ReadFull(file, data); err != nil {
		return nil, err
	}
	if record.Checksum(data[:size]) != binary.BigEndian.Uint32(data[size:]) {
		return nil, fmt.Errorf("%s fails its checksum", name)
	}
	return data[:size], nil
}

// Remove deletes a file that has proved unusable. A failure is harmless, because the next reader skips the file too.
func Remove(v *store.View, f File) {
	if dir, err := v.Archive().Disk(); err == nil {
		_ = dir.Remove(v.Ref().File(nameOf(v, f)))
	}
}

// RemoveUpTo deletes the files whose Seq is at most q, and what interrupted calls of Put
// have left of them.
func RemoveUpTo(v *store.View, q moldcast.Seq) error {
	dir, files, err := namesUpTo(v, q)
	for name := range files {
		err = errors.Join(err, dir.Remove(name))
	}
	return err
}
