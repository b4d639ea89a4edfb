// Package history reads and appends the two kinds of logs in an archive. Each recording has a manifest, which describes its
// segments. The one audit log records every action and the hash of every segment.
//
// Both are evidence, so a change must show. Each line is a JSON object that is chained to the line before it:
//
//	{"prev":"","time":...,"crc":"1f0c33aa"}
//	{"prev":"SHA-256 of line 1","time":...,"crc":"9b2e04d7"}
//
// The hash shows that a line was removed or replaced, and the line's own CRC-32C shows which line is damaged. A reader notes
// such a Break and continues, so one bad line does not cost the others. A chain cannot show that whole lines were removed from
// its end.
package history

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Break is a line of the audit log or of a manifest that was changed, or that
// does not follow the line before it.
type Break struct {
	Line         int    `json:"line"` // from 1
	Problem      string `json:"problem"`
	Acknowledged bool   `json:"acknowledged"` // by a later repair

	ID string `json:"-"` // identifies this damage in an acknowledgement
	At int64  `json:"-"` // the offset at which the line begins
}

func (b Break) String() string { return fmt.Sprintf("line %d %s", b.Line, b.Problem) }

// The first and the last member of each line.
const (
	prevFormat = `{"prev":"%s",`
	crcFormat  = `,"crc":"%08x"}`
	crcSize    = len(`,"crc":"00000000"}`)
)

// WithChecksum adds the member "crc" to a JSON object.
func WithChecksum(object []byte) []byte {
	members := object[:len(object)-1]
	return fmt.Appendf(members, crcFormat, record.Checksum(members))
}

// Intact reports whether a line, without its newline, matches its checksum.
func Intact(line []byte) bool {
	n := len(line) - crcSize
	return n > 0 && string(line[n:]) == fmt.Sprintf(crcFormat, record.Checksum(line[:n]))
}

// wholeLine returns a line without its newline. The bytes after the last newline of a file are an unfinished append, and no
// whole line. The exception is an intact line with one more byte, which is its damaged newline.
func wholeLine(b []byte) (line []byte, isWhole bool) {
	line = b[:len(b)-1]
	return line, b[len(line)] == '\n' || Intact(line)
}

// HashOf returns the SHA-256 of b in hexadecimal.
func HashOf(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// A Chain is the state of a reader in the audit log or in a manifest: how far it has read, and which breaks it has found. The
// zero value is at the beginning. A copy continues independently of the original.
type Chain struct {
	Start  int64 // the offset of the last line that was read; during a visit, that of the visited line
	Offset int64 // after that line
	Breaks []Break

	// Newer is set while the line at Offset declares a newer format. No reader passes that line.
	Newer error

	// Shorten, if set, returns the part of an intact line that is decoded. A reader uses it to skip long members.
	Shorten func(line []byte) []byte

	lines     int    // read so far
	prev      string // hash of the last line
	isDamaged bool   // the last line is damaged, so the hash that the next line should have is unknown

	lacksNewline bool // the last line's newline is damaged; that is no break, because the next Append replaces it
}

// Position describes the last line that a Chain has read.
type Position struct {
	Start, Offset int64
	Hash          string
	Line          int // its number, from 1
	IsDamaged     bool
}

// Position returns the place of c in its log, from which NewFollower can continue.
func (c *Chain) Position() Position { return Position{c.Start, c.Offset, c.prev, c.lines, c.isDamaged} }

// Read returns the intact entries that were appended since the last call.
func Read[E any](d disk.Dir, name string, c *Chain) (entries []E, err error) {
	err = Follow(d, name, c, func(e E) { entries = append(entries, e) })
	return entries, err
}

// Follow visits the intact entries that were appended since the last call. Unlike Read, it holds only a part of the file in
// memory.
func Follow[E any](d disk.Dir, name string, c *Chain, visit func(E)) error {
	size, err := d.Size(name)
	if err != nil || size == c.Offset {
		return err
	}
	if size < c.Offset {
		*c = Chain{Shorten: c.Shorten} // The file was replaced.
		return Follow(d, name, c, visit)
	}
	f, err := d.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := visitLines(io.NewSectionReader(f, c.Offset, size-c.Offset), c, visit); err != nil {
		return fmt.Errorf("%s, from byte %d: %w", d.Path(name), c.Offset, err)
	}
	return nil
}

// Parse returns the intact entries among the whole lines at the position c.
func Parse[E any](data []byte, c *Chain) (entries []E) {
	lines := io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
	_ = visitLines(lines, c, func(e E) { entries = append(entries, e) }) // After an error, c has not reached the end.
	return entries
}

// visitLines moves c over all whole lines of log, and visits the intact entries. It stops at a line of a newer format.
func visitLines[E any](log *io.SectionReader, c *Chain, visit func(E)) error {
	c.Breaks = slices.Clip(c.Breaks) // A copy of the chain may share the array.
	lines := Lines(log)
	for lines.Scan() {
		if len(c.Breaks) >= maxBreaks {
			return errManyBreaks
		}
		visitLine(lines.Bytes(), c, visit)
		if c.Newer != nil {
			return c.Newer
		}
	}
	return lines.Err()
}

// visitLine moves c over a line, and then visits its entry if it has one.
func visitLine[E any](withNewline []byte, c *Chain, visit func(E)) {
	line, isWhole := wholeLine(withNewline)
	c.Newer = CheckLine(line)
	if !isWhole || c.Newer != nil {
		return
	}
	var entry E
	isReadable := Intact(line) && c.decode(line, &entry)
	c.advance(line, isReadable)
	c.lacksNewline = withNewline[len(line)] != '\n'
	if isReadable {
		visit(entry)
	}
}

// CheckLine fails only if a line is intact and declares a newer format.
func CheckLine(line []byte) error {
	if err := compat.Check(line); err != nil && Intact(line) {
		return err
	}
	return nil
}

func (c *Chain) decode(line []byte, entry any) bool {
	// Shorten may cut an unknown member in two. The whole line is decoded then.
	if c.Shorten != nil && json.Unmarshal(c.Shorten(line), entry) == nil {
		return true
	}
	return json.Unmarshal(line, entry) == nil
}

// advance moves c over a line, and notes a break.
func (c *Chain) advance(line []byte, isReadable bool) {
	c.Start = c.Offset
	c.Offset += int64(len(line)) + 1
	c.lines++
	switch {
	case !isReadable:
		c.addBreak(line, "is damaged")
	case !c.isDamaged && !follows(line, c.prev):
		c.addBreak(line, "does not follow the line before it: a line was changed or removed")
	}
	c.prev = HashOf(line)
	c.isDamaged = !isReadable
}

// follows reports whether a line was appended after the line with this hash.
func follows(line []byte, hash string) bool {
	return bytes.HasPrefix(line, fmt.Appendf(nil, prevFormat, hash))
}

func (c *Chain) addBreak(line []byte, problem string) {
	c.Breaks = append(c.Breaks, Break{Line: c.lines, Problem: problem, ID: c.breakID(line), At: c.Start})
}

// breakID identifies a damaged line by its content and its predecessor. The formula must not change, because audit logs store
// its results.
func (c *Chain) breakID(line []byte) string { return HashOf(append([]byte(c.prev), line...)) }

// Acknowledge notes that a repair has dealt with some damage.
func (c *Chain) Acknowledge(id string) {
	for i, b := range c.Breaks {
		if b.ID == id {
			c.Breaks = slices.Clone(c.Breaks) // A copy of the chain may share the array.
			c.Breaks[i].Acknowledged = true
		}
	}
}
