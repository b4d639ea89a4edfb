package capture

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Recording connects a recording of the archive with an arbiter. A type that
// embeds it adds Compare, Lose and Close of arbiter.Recording.
type Recording struct {
	*store.Recording
	Archive *store.Archive
}

// Room implements arbiter.Recording.
func (r Recording) Room(moldcast.Seq) bool { return r.Archive.Room() }

// CompareRecent implements arbiter.Recording.
func (r Recording) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return r.View().CompareRecent(first, m)
}
