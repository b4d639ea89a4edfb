package index

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// The file has a line of JSON, the entries, and a CRC-32C of both. Any version may change it.
const (
	layout    = 1
	fixedSize = len(moldcast.Session{}) + 7*8 // of an entry, without its lines
	maxSize   = 1 << 30                       // enough for five million recordings

	// A shorter audit log is read as fast as an index, so it gets no file.
	smallLog = 32 << 10
)

var be = binary.BigEndian

// fileHeader is the first line of the file.
type fileHeader struct {
	header
	Layout int
	Names  []string // of the channels; an entry has the place of its channel in this list
	Count  int      // of the entries
}

// Open returns an index that is up to date. It replaces the file if that was not, and if this
// user may.
func Open(d disk.Dir) (*Index, error) {
	stored := read(d)
	x, err := stored.Update(d)
	if err == nil && x != stored && x.Position.Offset >= smallLog {
		_ = d.WriteCache(disk.IndexFile, x.encode()) // Without the file, the next command is only slower.
	}
	return x, err
}

// Distrust deletes the file unless it knows that the audit log has a gap.
func Distrust(d disk.Dir) {
	if !read(d).HasGaps {
		_ = d.Remove(disk.IndexFile) // A user who may not do that may not store findings either.
	}
}

func (x *Index) encode() []byte {
	numbers := map[string]uint64{}
	for _, e := range x.entries {
		numbers[e.ref.Channel] = 0
	}
	h := fileHeader{header: x.header, Layout: layout, Names: slices.Sorted(maps.Keys(numbers)), Count: len(x.entries)}
	for i, name := range h.Names {
		numbers[name] = uint64(i)
	}
	data, _ := json.Marshal(h) // These values can be encoded.
	data = append(data, '\n')
	for _, e := range x.entries {
		data = append(data, e.ref.Session[:]...)
		data = be.AppendUint64(data, numbers[e.ref.Channel])
		data = be.AppendUint64(data, uint64(e.ref.Take))
		data = be.AppendUint64(data, uint64(e.times.From))
		data = be.AppendUint64(data, uint64(e.times.To))
		data = be.AppendUint64(data, e.lastBusy)
		data = be.AppendUint64(data, e.lastPruned)
		data = be.AppendUint64(data, uint64(len(e.lines)))
		data = append(data, e.lines...)
	}
	return be.AppendUint32(data, record.Checksum(data))
}

// read returns the zero Index unless the file is intact.
func read(d disk.Dir) *Index {
	data, _ := d.ReadFile(disk.IndexFile, maxSize) // The checksum shows an error.
	size := len(data) - crc32.Size
	if size < 0 || record.Checksum(data[:size]) != be.Uint32(data[size:]) {
		return &Index{}
	}
	line, rest, _ := bytes.Cut(data[:size], []byte{'\n'})
	var h fileHeader
	if json.Unmarshal(line, &h) != nil || h.Layout != layout || uint(h.Count) > uint(len(rest)) {
		return &Index{}
	}
	x := &Index{header: h.header, entries: make([]entry, h.Count)}
	for i := range x.entries {
		var ok bool
		rest, ok = x.entries[i].decode(rest, h.Names)
		if !ok {
			return &Index{}
		}
	}
	return x
}

// decode returns the data after the entry.
func (e *entry) decode(data []byte, channels []string) (rest []byte, ok bool) {
	if len(data) < fixedSize {
		return nil, false
	}
	data = data[copy(e.ref.Session[:], data):]
	next := func() uint64 {
		n := be.Uint64(data)
		data = data[8:]
		return n
	}
	channel := next()
	e.ref.Take = int(next())
	e.times.From = moldcast.Stamp(next())
	e.times.To = moldcast.Stamp(next())
	e.lastBusy = next()
	e.lastPruned = next()
	size := next()
	if channel >= uint64(len(channels)) || size > uint64(len(data)) {
		return nil, false
	}
	e.ref.Channel = channels[channel]
	e.lines = data[:size]
	return data[size:], true
}
