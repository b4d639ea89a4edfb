package disk

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
)

// This file finds the cache files that lie beside the segments of a recording, such as checkpoints of order books. They can be
// computed again from the messages, so they are the first thing to delete when the disk fills up.

// CacheSuffix ends the name of a file that can be computed again from the messages beside it.
const CacheSuffix = ".books"

// IsCache reports whether a name is that of a cache file (SEQUENCE-….books), or of its temporary file.
var IsCache = regexp.MustCompile(`^\d+-.*\.books(\..*\.tmp)?$`).MatchString

// RemoveCaches deletes the cache files of all recordings, the oldest first, until enough reports true. It reports
// whether it has come to the end of the files. It ignores errors, because the caller measures the disk.
func (d Dir) RemoveCaches(enough func() bool) (noneLeft bool) {
	files := map[string]Status{}
	refs, _ := d.Recordings(Selection{})
	for _, r := range refs {
		names, _ := d.List(r.Dir())
		for _, name := range names {
			if IsCache(name) {
				files[r.File(name)] = d.Status(r.File(name))
			}
		}
	}
	byAge := func(a, b string) int { return cmp.Compare(files[a].Modified, files[b].Modified) }
	for _, name := range slices.SortedFunc(maps.Keys(files), byAge) {
		if enough() {
			return false
		}
		_ = d.Remove(name)
	}
	return true
}
