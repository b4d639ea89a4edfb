package books

import (
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// checkpointLabel is the format of Time and Missing in the name of a cache file. So a checkpoint can be chosen without
// opening any file.
const checkpointLabel = "%d-%d"

// Checkpoint describes a saved state of all order books, after all messages below Seq. A Reader begins at a checkpoint, and
// so need not apply the whole day. The state lies in the cache of its recording, so retention deletes it together with the
// messages.
type Checkpoint struct {
	Seq     moldcast.Seq
	Time    moldcast.Stamp // the latest time of these messages, by the venue's clock
	Missing uint64         // how many of these messages the recording lacked when the state was saved
	Bytes   int64          // the size of the state; set by Checkpoints
}

// File returns the place of the checkpoint in the cache.
func (c Checkpoint) File() cache.File {
	return cache.File{Seq: c.Seq, Label: fmt.Sprintf(checkpointLabel, c.Time, c.Missing), Bytes: c.Bytes}
}

func parseCheckpoint(f cache.File) (c Checkpoint, ok bool) {
	c = Checkpoint{Seq: f.Seq, Bytes: f.Bytes}
	_, err := fmt.Sscanf(f.Label, checkpointLabel, &c.Time, &c.Missing)
	return c, err == nil && c.File() == f // Sscanf alone would accept text after the numbers.
}

// Checkpoints lists the valid checkpoints of a recording by sequence. A checkpoint is out of date if it lacks more messages
// than the recording does now, because a repair has added some. Such a checkpoint is deleted.
func Checkpoints(v *store.View) (valid []Checkpoint) {
	held, end := v.Coverage(), v.Extent().Next
	for _, f := range cache.List(v) {
		switch c, ok := parseCheckpoint(f); {
		case !ok: // The cache has other files too.
		case c.Seq > end: // It is ahead of the messages that v shows.
		case c.Missing > missingBelow(held, c.Seq):
			cache.Remove(v, f)
		default:
			valid = append(valid, c)
		}
	}
	return valid
}

// checkpointsAround returns the last checkpoint that does not lie beyond start, and the sequence of the one after it. The
// beginning and the end of the recording stand in if there is no such checkpoint.
func checkpointsAround(v *store.View, start Start) (last Checkpoint, next moldcast.Seq) {
	last = Checkpoint{Seq: 1}
	for _, c := range Checkpoints(v) {
		if !start.allows(c) {
			return last, c.Seq
		}
		last = c
	}
	return last, v.Extent().Next
}

func lastCheckpoint(v *store.View, start Start) Checkpoint {
	last, _ := checkpointsAround(v, start)
	return last
}

// MissingBelow counts the messages from 1 to q-1 that a recording does not hold, for any reason.
func MissingBelow(v *store.View, q moldcast.Seq) uint64 { return missingBelow(v.Coverage(), q) }

func missingBelow(held []moldcast.Range, q moldcast.Seq) uint64 {
	below := moldcast.Range{First: 1, Next: q}
	return below.Len() - moldcast.CountIn(held, below)
}
