package traffic

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	cachedFiles = 4096
	cachedBytes = 32 << 20 // about five days of a feed with two lines (A and B) that never pause
)

// A Cache keeps the traffic counts of the segments that were used last. A timeline is drawn again and again, and would
// otherwise decompress and decode the seal (the stored statistics) of each segment each time. Segments are finished files that
// never change, so an entry is never stale.
//
// It is bounded both in files and in bytes, and is safe for concurrent use.
type Cache[File comparable] struct {
	mu      sync.Mutex // held while counts are loaded
	entries *simplelru.LRU[File, Compact]
	bytes   int
}

// NewCache returns an empty cache.
func NewCache[File comparable]() *Cache[File] {
	c := new(Cache[File])
	onEvict := func(_ File, compact Compact) { c.bytes -= compact.Size() }
	// The constructor fails only for sizes below 1.
	c.entries, _ = simplelru.NewLRU(cachedFiles, onEvict)
	return c
}

// Get returns the counts of a file. It calls load if they are not cached.
func (c *Cache[File]) Get(f File, load func() (Counts, error)) (Compact, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if compact, ok := c.entries.Get(f); ok {
		return compact, nil
	}
	counts, err := load()
	if err != nil {
		return Compact{}, err
	}
	compact := counts.Compact()
	c.entries.Add(f, compact)
	c.bytes += compact.Size()
	for c.bytes > cachedBytes {
		c.entries.RemoveOldest()
	}
	return compact, nil
}
