package s3

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/store/internal/disk"
)

const (
	chunksInMemory = 128
	diskBlock      = 4096 // what even the smallest file occupies
)

// A Cache keeps the chunks of objects that were used last, in memory and on disk, because each request to an object store is
// slow. A name identifies the version of an object, so a chunk never becomes stale.
//
// Processes may share the directory without a lock. Each file ends with a CRC-32, so a torn or damaged one is fetched again,
// and its modification time says when it was last used. A Cache is safe for concurrent use.
type Cache struct {
	dir    string
	size   atomic.Int64 // the limit on disk in bytes; 0 if only memory is used
	log    *slog.Logger
	memory *lru.Cache[string, *cachedChunk]
	warn   sync.Once

	mu    sync.Mutex // held while a file is written
	room  int64      // bytes that may be written before the next trim removes old files
	guard disk.Guard
}

// NewCache returns a cache of at most size bytes below dir. Each further process that shares the directory can exceed that by
// an eighth, which is what it writes between two trims. Without a dir or a size, the cache uses only memory.
func NewCache(dir string, size int64, log *slog.Logger) *Cache {
	c := &Cache{log: log}
	if dir != "" {
		c.dir = filepath.Join(dir, "chunks")
		c.guard.Dir = disk.Dir{FS: vfs.Default, Root: c.dir}
	}
	c.Resize(size)
	c.memory, _ = lru.New[string, *cachedChunk](chunksInMemory) // It fails only for sizes below 1.
	return c
}

// Resize replaces the size on disk. A smaller one applies at the next trim.
func (c *Cache) Resize(size int64) {
	if c.dir != "" {
		c.size.Store(size)
	}
}

func (c *Cache) isInMemory(name string) bool { return c.memory.Contains(name) }

// A cachedChunk is loaded once. Its fields are valid when loaded is closed.
type cachedChunk struct {
	loaded chan struct{}
	data   []byte
	err    error
}

// get returns a chunk. Concurrent callers share one call of fetch.
func (c *Cache) get(name string, fetch func() ([]byte, error)) ([]byte, error) {
	found, exists := c.memory.Get(name)
	if !exists {
		found, exists = c.add(name)
	}
	if !exists {
		c.load(found, name, fetch)
	}
	<-found.loaded
	return found.data, found.err
}

// prefetch begins to load a chunk. An error is left to the reader that needs it.
func (c *Cache) prefetch(name string, fetch func() ([]byte, error)) {
	if added, exists := c.add(name); !exists {
		go c.load(added, name, fetch)
	}
}

// add returns the chunk of a name. Unless that chunk exists already, the caller must load it.
func (c *Cache) add(name string) (_ *cachedChunk, exists bool) {
	added := &cachedChunk{loaded: make(chan struct{})}
	if other, exists, _ := c.memory.PeekOrAdd(name, added); exists {
		return other, true
	}
	return added, false
}

func (c *Cache) load(into *cachedChunk, name string, fetch func() ([]byte, error)) {
	defer close(into.loaded)
	if data, ok := c.read(name); ok {
		into.data = data
		return
	}
	into.data, into.err = fetch()
	if into.err != nil {
		c.memory.Remove(name) // The next reader tries again.
	} else if err := c.write(name, into.data); err != nil {
		c.warn.Do(func() { c.log.Warn("the cache on disk cannot be written; reading continues without it", "err", err) })
	}
}

func (c *Cache) remove(name string) {
	c.memory.Remove(name)
	if c.dir != "" {
		_ = os.Remove(filepath.Join(c.dir, name)) // Most chunks have no file.
	}
}

func (c *Cache) read(name string) (data []byte, ok bool) {
	if c.size.Load() == 0 {
		return nil, false
	}
	file := filepath.Join(c.dir, name)
	f, err := os.Open(file)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, false
	}
	data = make([]byte, min(info.Size(), tailSize+crc32.Size)) // tailSize is the size of the largest chunk.
	_, _ = io.ReadFull(f, data)                                // An error makes the checksum fail.
	n := len(data) - crc32.Size
	if n <= 0 || crc32.ChecksumIEEE(data[:n]) != binary.BigEndian.Uint32(data[n:]) {
		return nil, false
	}
	_ = os.Chtimes(file, time.Time{}, time.Now()) // Without the new time, it is only removed sooner.
	return data[:n], true
}

// write stores a chunk on disk. A trim lists the whole directory, so each one makes room for an eighth of the limit.
func (c *Cache) write(name string, data []byte) error {
	size := int64(len(data)) + diskBlock
	limit := c.size.Load()
	if size > limit {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if size > c.room {
		if err := os.MkdirAll(c.dir, 0o700); err != nil {
			return err
		}
		c.room = max(size, limit/8)
		c.trim(limit - c.room)
	}
	if c.guard.Claim(int(size)) != nil { // The chunk can be fetched again, unlike what a capture would lose.
		return nil
	}
	c.room -= size
	return os.WriteFile(filepath.Join(c.dir, name), binary.BigEndian.AppendUint32(slices.Clip(data), crc32.ChecksumIEEE(data)), 0o600)
}

// trim removes all but the most recently used bytes. It ignores errors, because
// another process may remove the same files.
func (c *Cache) trim(keep int64) {
	entries, _ := os.ReadDir(c.dir)
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, f := range files {
		keep -= f.Size() + diskBlock
		if keep < 0 {
			_ = os.Remove(filepath.Join(c.dir, f.Name()))
		}
	}
}
