package capture

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
)

// Recording connects a recording of the archive with an arbiter. Its Compare
// waits for the disk. A type that embeds it adds Lose and Close of arbiter.Recording.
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

// Compare implements arbiter.Recording. Unreadable messages count as not stored.
func (r Recording) Compare(first moldcast.Seq, m moldcast.Messages) arbiter.Match {
	c, _ := r.View().Compare(first, m, true)
	return arbiter.MatchOf(c.Same, c.Different)
}
