package capture

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// An Adapter connects a recording of the archive with an arbiter. A type that
// embeds it adds the other methods of merge.TakeWriter.
type Adapter struct {
	*store.Recording
	Archive *store.Archive
}

// Room implements merge.TakeWriter.
func (r Adapter) Room(moldcast.Seq) bool { return r.Archive.Room() }

// CompareRecent implements merge.TakeWriter.
func (r Adapter) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return r.View().CompareRecent(first, m)
}
