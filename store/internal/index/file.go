package index

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"slices"
	"unsafe"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// The file has a line of JSON, the entries as they lie in memory, their lines, and a CRC-32C of
// all that. Any version may change it, and then changes the number of the layout.
const (
	layout    = 4
	entrySize = int(unsafe.Sizeof(entry{}))
	maxSize   = 1 << 30 // enough for ten million recordings

	// A shorter audit log is read as fast as an index, so it gets no file.
	smallLog = 32 << 10
)

// fileHeader is the first line of the file.
type fileHeader struct {
	header
	Layout int
	Count  int // of the entries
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
	line, _ := json.Marshal(fileHeader{header: x.header, Layout: layout, Count: len(x.entries)}) // These values can be encoded.
	padding := bytes.Repeat([]byte{' '}, alignment-1-len(line)%alignment)
	entries := unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x.entries))), len(x.entries)*entrySize)
	data := slices.Concat(line, padding, []byte{'\n'}, entries, x.lines)
	return binary.NativeEndian.AppendUint32(data, record.Checksum(data))
}

// The entries begin at a multiple of this offset, so that they are used where they were read.
const alignment = int(unsafe.Alignof(entry{}))

// read returns the zero Index unless the file is intact, and was written with this byte order.
func read(d disk.Dir) *Index {
	data, _ := d.ReadFile(disk.IndexFile, maxSize) // The checksum shows an error.
	size := len(data) - crc32.Size
	if size < 0 || record.Checksum(data[:size]) != binary.NativeEndian.Uint32(data[size:]) {
		return &Index{}
	}
	line, rest, _ := bytes.Cut(data[:size], []byte{'\n'})
	var h fileHeader
	_ = json.Unmarshal(line, &h) // The layout is then wrong.
	if h.Layout != layout || h.Count < 1 || h.Count > len(rest)/entrySize {
		return &Index{}
	}
	x := &Index{header: h.header, lines: rest[h.Count*entrySize:]}
	x.entries = unsafe.Slice((*entry)(unsafe.Pointer(unsafe.SliceData(rest))), h.Count)
	end := uint32(len(x.lines))
	for _, e := range slices.Backward(x.entries) {
		if int(e.channel) >= len(x.Channels) || e.linesAt > end {
			return &Index{}
		}
		end = e.linesAt
	}
	return x
}
