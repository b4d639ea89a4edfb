package index

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"slices"
	"unsafe"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file stores an Index in the file "index", which is only a cache. An Index spares a command from reading the whole audit
// log. It has an entry for each recording, and x.lines has the offsets of that recording's lines in the log. x.Position says
// how far the log was read, and Update reads the rest.
//
// The file has two parts: the locations are the Index itself, and the infos describe each recording. Each part has its own
// checksum, so a command that needs only the locations reads only those.
//
//	size       8 bytes: the length of the locations
//	locations  a line of JSON, the entries as they lie in memory, the offsets of their lines, and a CRC-32C
//	infos      a line with the version of the program, and a value of disk.EncodeValue; this part may be missing
//
// The locations only say where to look, so all versions with the same layout share them. The infos have
// verdicts, which another version may compute by other rules. So only the version that wrote them reads them.
const (
	layout     = 5 // must change with the form of the locations
	sizeLength = 8
	entrySize  = int(unsafe.Sizeof(entry{}))

	// A shorter audit log is read as fast as an index, so it gets no file.
	smallLog = 32 << 10
)

// fileHeader is the first line of the locations.
type fileHeader struct {
	header
	Layout int
	Count  int // of the entries
}

// Open returns an index that is up to date. If the file was not, and if this user may write it, Open
// replaces its locations and keeps its infos.
func Open(d disk.Dir) (*Index, error) {
	stored := read(d)
	x, err := stored.Update(d)
	wasOutdated := x != stored // Update returns its receiver if nothing has happened.
	if err == nil && wasOutdated && x.Position.Offset >= smallLog {
		_ = x.write(d, readInfos(d)) // Without the file, the next command is only slower.
	}
	return x, err
}

// Distrust is called when a gap (unreadable or missing lines) was found in the audit log. It deletes the file, unless the
// index knows of a gap already. Otherwise a command that reads only the lines of its own recordings would not notice it.
func Distrust(d disk.Dir) {
	if !read(d).HasGaps {
		_ = d.Remove(disk.IndexFile) // A user who lacks the permission cannot store the findings of a verification either.
	}
}

// ReadInfos decodes what WriteInfos has stored into a pointer. After an error, it has decoded nothing.
func ReadInfos(d disk.Dir, infos any) error {
	encoded, isOurs := bytes.CutPrefix(readInfos(d), []byte(program+"\n"))
	if !isOurs {
		return errors.New("the index has no infos of this version")
	}
	return disk.DecodeValue(encoded, infos)
}

// WriteInfos replaces the file by locations that are up to date, and by the descriptions of all recordings.
// Package store defines those, and checks each one against its recording before it uses it.
func WriteInfos(d disk.Dir, infos any) error {
	x, err := read(d).Update(d)
	if err != nil {
		return err
	}
	encoded, err := disk.EncodeValue(infos)
	if err != nil {
		return err
	}
	return x.write(d, append([]byte(program+"\n"), encoded...))
}

func (x *Index) write(d disk.Dir, infos []byte) error {
	locations := x.encode()
	size := binary.NativeEndian.AppendUint64(nil, uint64(len(locations)))
	return d.WriteCache(disk.IndexFile, slices.Concat(size, locations, infos))
}

// endOfLocations returns the offset at which the file says that its infos begin. It is 0 if the file is too short.
func endOfLocations(start []byte) int64 {
	if len(start) < sizeLength {
		return 0
	}
	return sizeLength + int64(min(binary.NativeEndian.Uint64(start), disk.MaxCache))
}

// readLocations and readInfos return a part of the file. They ignore errors, because its checksum shows them.
func readLocations(d disk.Dir) []byte {
	start, _ := d.ReadFile(disk.IndexFile, sizeLength)
	data, _ := d.ReadFile(disk.IndexFile, endOfLocations(start))
	return data[min(sizeLength, len(data)):]
}

func readInfos(d disk.Dir) []byte {
	data, _ := d.ReadFile(disk.IndexFile, disk.MaxCache)
	return data[min(endOfLocations(data), int64(len(data))):]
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

// read returns the zero Index unless the locations are intact, and were written with this byte order.
func read(d disk.Dir) *Index {
	data := readLocations(d)
	size := len(data) - crc32.Size
	if size < 0 || record.Checksum(data[:size]) != binary.NativeEndian.Uint32(data[size:]) {
		return &Index{}
	}
	line, rest, _ := bytes.Cut(data[:size], []byte{'\n'})
	var h fileHeader
	_ = json.Unmarshal(line, &h) // After an error, the check of the layout fails.
	if h.Layout != layout || h.Count < 1 || h.Count > len(rest)/entrySize {
		return &Index{}
	}
	x := &Index{header: h.header, lines: rest[h.Count*entrySize:]}
	x.entries = unsafe.Slice((*entry)(unsafe.Pointer(unsafe.SliceData(rest))), h.Count)
	// Each entry must name an existing channel, and its place in x.lines must not lie behind that of the next entry.
	end := uint32(len(x.lines))
	for _, e := range slices.Backward(x.entries) {
		if int(e.channel) >= len(x.Channels) || e.linesAt > end {
			return &Index{}
		}
		end = e.linesAt
	}
	return x
}
