// Package history reads and appends the two kinds of hash-chained logs: the manifest
// of each recording, and the audit log.
//
// Each line is a JSON object. Its first member is the SHA-256 of the line before, which
// shows removed lines. Its last member is its own CRC-32C, which shows the line that is
// damaged, and corrects one flipped bit. A chain cannot show that whole lines were removed from its end.
package history

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"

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

	// Corrected says that one bit had flipped, so the entry of the line is not lost.
	Corrected bool `json:"corrected,omitempty"`

	ID string `json:"-"` // identifies this damage in an acknowledgement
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

// lostNewline reports whether the bytes after the last newline of a file are a
// whole line whose newline is damaged. Otherwise they are an unfinished append.
func lostNewline(rest []byte) bool { return len(rest) > 0 && Intact(rest[:len(rest)-1]) }

// HashOf returns the SHA-256 of b in hexadecimal.
func HashOf(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// Chain is the position of a reader in the audit log or in a manifest.
type Chain struct {
	Offset int64
	Breaks []Break

	// Newer is set while the line at Offset declares a newer format. No reader passes that line.
	Newer error

	// Shorten, if set, returns the part of an intact line that is decoded.
	Shorten func(line []byte) []byte

	// IgnoresBreaks saves the hashing, which is half of the work, for a reader of entries only.
	IgnoresBreaks bool

	lines       int
	damaged     int    // lines without an entry
	prev        string // hash of the last line
	prevWritten string // the same before it was damaged, or "" if that is not known

	lacksNewline bool // the last break is only the newline of the last line
}

// Read returns the intact entries that were appended since the last call.
func Read[E any](d disk.Dir, name string, c *Chain) (entries []E, err error) {
	err = Follow(d, name, c, func(e E) { entries = append(entries, e) })
	return entries, err
}

// Follow is Read for a long log. It holds only a part of the file in memory.
func Follow[E any](d disk.Dir, name string, c *Chain, visit func(E)) error {
	size, err := d.Size(name)
	if err != nil || size == c.Offset {
		return err
	}
	if size < c.Offset {
		*c = Chain{Shorten: c.Shorten, IgnoresBreaks: c.IgnoresBreaks} // The file was replaced.
		return Follow(d, name, c, visit)
	}
	f, err := d.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	c.forgetRestoredNewline(f)
	if err := visitLines(Lines(io.NewSectionReader(f, c.Offset, size-c.Offset)), c, visit); err != nil {
		return fmt.Errorf("%s, from byte %d: %w", d.Path(name), c.Offset, err)
	}
	return nil
}

func visitLines[E any](lines *bufio.Scanner, c *Chain, visit func(E)) error {
	for lines.Scan() {
		if max(c.damaged, len(c.Breaks)) >= maxBreaks {
			return errManyBreaks
		}
		for _, e := range Parse[E](lines.Bytes(), c) {
			visit(e)
		}
		if c.Newer != nil {
			return c.Newer
		}
	}
	return lines.Err()
}

// forgetRestoredNewline removes the last break if an Append has mended it. No new reader
// finds that break, so nobody would acknowledge it.
func (c *Chain) forgetRestoredNewline(f io.ReaderAt) {
	if !c.lacksNewline {
		return
	}
	var last [1]byte
	if _, err := f.ReadAt(last[:], c.Offset-1); err == nil && last[0] == '\n' {
		c.Breaks = c.Breaks[:len(c.Breaks)-1]
		c.lacksNewline = false
	}
}

// Parse returns the intact entries among the whole lines at the position c.
func Parse[E any](data []byte, c *Chain) (entries []E) {
	c.Newer = nil
	add := func(line, written []byte, ended bool) {
		if c.Newer == nil {
			c.Newer = compat.Check(written)
		}
		if c.Newer != nil {
			return
		}
		var entry E
		if written != nil && c.decode(written, &entry) {
			entries = append(entries, entry)
		} else {
			written = nil
			c.damaged++
		}
		c.advance(line, written, ended)
	}
	for whole := range bytes.Lines(data) {
		line, ended := whole[:len(whole)-1], whole[len(whole)-1] == '\n'
		if !ended && !lostNewline(whole) {
			break
		}
		written := asWritten(line)
		if written == nil {
			if first, second, ok := cutAtLostNewline(line); ok {
				add(first, first, false)
				line, written = second, asWritten(second)
			}
		}
		add(line, written, ended)
	}
	return entries
}

func (c *Chain) decode(line []byte, entry any) bool {
	// Shorten may cut an unknown member in two. The whole line is decoded then.
	if c.Shorten != nil && json.Unmarshal(c.Shorten(line), entry) == nil {
		return true
	}
	return json.Unmarshal(line, entry) == nil
}

// advance moves c over a line, and notes a break. The argument written is the line as it
// was written, or nil.
func (c *Chain) advance(line, written []byte, ended bool) {
	c.Offset += int64(len(line)) + 1
	if c.IgnoresBreaks {
		return
	}
	isChanged := !bytes.Equal(line, written)
	c.lines++
	c.lacksNewline = false
	switch {
	case written == nil:
		c.addBreak(line, "is damaged", false)
	case !c.isFollowedBy(written):
		c.addBreak(line, "does not follow the line before it: a line was changed or removed", false)
	case isChanged || !ended:
		c.addBreak(line, "is damaged", true)
		c.lacksNewline = !ended
	}
	c.prev = HashOf(line)
	c.prevWritten = c.prev
	if written == nil {
		c.prevWritten = ""
	} else if isChanged {
		c.prevWritten = HashOf(written)
	}
}

// isFollowedBy reports whether a line may have been appended at c, before or after
// damage to the last line.
func (c *Chain) isFollowedBy(line []byte) bool {
	isUnknown := c.lines > 1 && c.prevWritten == ""
	follows := func(hash string) bool { return bytes.HasPrefix(line, fmt.Appendf(nil, prevFormat, hash)) }
	return isUnknown || follows(c.prev) || follows(c.prevWritten)
}

func (c *Chain) addBreak(line []byte, problem string, corrected bool) {
	c.Breaks = append(c.Breaks, Break{Line: c.lines, Problem: problem, Corrected: corrected, ID: HashOf(append([]byte(c.prev), line...))})
}

// Acknowledge notes that a repair has dealt with some damage.
func (c *Chain) Acknowledge(id string) {
	for i := range c.Breaks {
		if c.Breaks[i].ID == id {
			c.Breaks[i].Acknowledged = true
		}
	}
}
