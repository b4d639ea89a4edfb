package capture

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// An Adapter lets an arbiter, which merges the lines of a feed, write to a store.Recording. It has the methods of
// merge.TakeWriter that only pass a call on to the store. The live capture (sink.go) and package importer each embed it, and add
// the methods in which they differ.
type Adapter struct {
	*store.Recording
	Archive *store.Archive
}

// Room reports whether the archive can accept more messages now.
func (r Adapter) Room(moldcast.Seq) bool { return r.Archive.Room() }

// CompareRecent counts the messages of m that equal the stored ones, and those that differ. It does not read the disk.
func (r Adapter) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return r.View().CompareRecent(first, m)
}
