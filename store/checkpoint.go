package store

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// checkpointName holds all that is needed to choose a checkpoint. The files lie
// beside the segments, so the owner of the archive can delete those of other users.
const checkpointName = "%d-%d-%d.books"

// Checkpoint describes the order books after all messages below Seq. Unlike a
// snapshot, it is only a cache: it is not audited, verified, synced or uploaded.
type Checkpoint struct {
	Seq     moldcast.Seq
	Time    moldcast.Stamp // the latest time of these messages
	Missing uint64         // how many of them were not applied
	Bytes   int64          // of the state; set by View.Checkpoints
}

func (c Checkpoint) name() string { return fmt.Sprintf(checkpointName, c.Seq, c.Time, c.Missing) }

// parseCheckpoint also accepts the name of a temporary file.
func parseCheckpoint(name string) (c Checkpoint, ok bool) {
	_, err := fmt.Sscanf(name, checkpointName, &c.Seq, &c.Time, &c.Missing)
	return c, err == nil && strings.HasPrefix(name, c.name())
}

// MissingBelow counts the messages from 1 to q-1 that are not held, for any reason.
func (v *View) MissingBelow(q moldcast.Seq) uint64 { return missingBelow(v.Coverage(), q) }

func missingBelow(held []moldcast.Range, q moldcast.Seq) uint64 {
	below := moldcast.Range{First: 1, Next: q}
	missing := below.Len()
	for _, r := range held {
		missing -= r.Intersect(below).Len()
	}
	return missing
}

// Checkpoints lists the valid checkpoints by sequence. It deletes those that lack
// messages which have been repaired since.
func (v *View) Checkpoints() (valid []Checkpoint) {
	if v.archive.catalog != nil {
		return nil
	}
	held, end := v.Coverage(), v.Extent().Next
	names, _ := v.archive.dir.list(v.ref.dir()) // Without checkpoints, a reader is only slower.
	for _, name := range names {
		switch c, ok := parseCheckpoint(name); {
		case !ok || name != c.name() || c.Seq > end:
		case c.Missing > missingBelow(held, c.Seq):
			v.RemoveCheckpoint(c)
		default:
			size, _ := v.archive.dir.size(v.ref.file(name)) // ReadCheckpoint reports the error.
			c.Bytes = max(0, size-crc32.Size)
			valid = append(valid, c)
		}
	}
	slices.SortFunc(valid, func(a, b Checkpoint) int { return cmp.Compare(a.Seq, b.Seq) })
	return valid
}

// PutCheckpoint stores a state. Errors include ErrInBucket and ErrDiskFull.
func (v *View) PutCheckpoint(c Checkpoint, state []byte) error {
	if v.archive.catalog != nil {
		return ErrInBucket
	}
	// The margin leaves the last free space to the capture.
	if err := v.archive.checkFree(true); err != nil {
		return err
	}
	dir, name := v.archive.dir, v.ref.file(c.name())
	temp := fmt.Sprintf("%s.%08x%s", name, newMagic(), tempSuffix)
	f, err := dir.create(temp)
	if err != nil {
		return err
	}
	defer dir.remove(temp)
	f = withSteadyWriteback(f)
	_, err = f.Write(be.AppendUint32(slices.Clip(state), checksum(state)))
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return dir.fs.Rename(dir.path(temp), dir.path(name))
}

// ReadCheckpoint returns the state of a checkpoint, if its checksum is right.
func (v *View) ReadCheckpoint(c Checkpoint) ([]byte, error) {
	f, err := v.archive.dir.open(v.ref.file(c.name()))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	const maxBytes = 1 << 30 // The largest books need half of this.
	data := make([]byte, min(c.Bytes, maxBytes)+crc32.Size)
	if _, err := io.ReadFull(f, data); err != nil {
		return nil, err
	}
	if n := len(data) - crc32.Size; checksum(data[:n]) == be.Uint32(data[n:]) {
		return data[:n], nil
	}
	return nil, fmt.Errorf("%s fails its checksum", v.ref.file(c.name()))
}

// RemoveCheckpoint deletes a checkpoint if this user may. Otherwise readers skip it again.
func (v *View) RemoveCheckpoint(c Checkpoint) { _ = v.archive.dir.remove(v.ref.file(c.name())) }

// removeCheckpoints deletes those that no stored message follows directly, and their leftovers.
func (v *View) removeCheckpoints(joinable moldcast.Seq) error {
	names, err := v.archive.dir.list(v.ref.dir())
	for _, name := range names {
		if c, ok := parseCheckpoint(name); ok && c.Seq <= joinable {
			err = cmp.Or(err, v.archive.dir.remove(v.ref.file(name)))
		}
	}
	return err
}
