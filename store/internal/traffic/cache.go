package traffic

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	cachedFiles = 4096
	cachedBytes = 32 << 20 // about five days of two lines that never pause
)

// A Cache keeps the counts of the files that were used last. It is safe for concurrent use.
type Cache[File comparable] struct {
	mu      sync.Mutex // held while counts are loaded
	entries *simplelru.LRU[File, Compact]
	bytes   int
}

// NewCache returns an empty cache.
func NewCache[File comparable]() *Cache[File] {
	c := new(Cache[File])
	// The constructor fails only for sizes below 1.
	c.entries, _ = simplelru.NewLRU(cachedFiles, func(_ File, t Compact) { c.bytes -= t.Size() })
	return c
}

// Get returns the counts of a file. It calls load if they are not cached.
func (c *Cache[File]) Get(f File, load func() (Counts, error)) (Compact, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t, ok := c.entries.Get(f); ok {
		return t, nil
	}
	counts, err := load()
	if err != nil {
		return Compact{}, err
	}
	t := counts.Compact()
	c.entries.Add(f, t)
	c.bytes += t.Size()
	for c.bytes > cachedBytes {
		c.entries.RemoveOldest()
	}
	return t, nil
}
