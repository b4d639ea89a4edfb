// Package history reads and appends the two kinds of hash-chained logs: the manifest
// of each recording, and the audit log.
//
// Each line is a JSON object. Its first member is the SHA-256 of the line before, which
// shows removed lines. Its last member is its own CRC-32C, which shows the line that is
// damaged. A chain cannot show that whole lines were removed from its end.
package history

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"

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
	Offset       int64
	lines        int
	prev         string // hash of the last line
	prevDamaged  bool
	Breaks       []Break
	Acknowledged []string // identifiers of damage
}

// Read returns the intact entries that were appended since the last call.
func Read[E any](d disk.Dir, name string, c *Chain) (entries []E, err error) {
	size, err := d.Size(name)
	if err != nil || size == c.Offset {
		return nil, err
	}
	if size < c.Offset {
		*c = Chain{} // The file was replaced.
		return Read[E](d, name, c)
	}
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.NewSectionReader(f, c.Offset, size-c.Offset))
	if err != nil {
		return nil, err
	}
	return Parse[E](data, c), nil
}

// Parse returns the intact entries among the whole lines at the position c.
func Parse[E any](data []byte, c *Chain) (entries []E) {
	for whole := range bytes.Lines(data) {
		line, ended := whole[:len(whole)-1], whole[len(whole)-1] == '\n'
		if !ended && !lostNewline(whole) {
			break
		}
		var entry E
		readable := Intact(line) && json.Unmarshal(line, &entry) == nil
		if readable {
			entries = append(entries, entry)
		}
		c.lines++
		switch {
		case !readable || !ended:
			c.addBreak(line, "is damaged")
		case !c.prevDamaged && !bytes.HasPrefix(line, fmt.Appendf(nil, prevFormat, c.prev)):
			c.addBreak(line, "does not follow the line before it: a line was changed or removed")
		}
		c.Offset += int64(len(whole))
		c.prev = HashOf(line)
		c.prevDamaged = !readable
	}
	return entries
}

func (c *Chain) addBreak(line []byte, problem string) {
	c.Breaks = append(c.Breaks, Break{Line: c.lines, Problem: problem, ID: HashOf(append([]byte(c.prev), line...))})
}

// Acknowledge notes that a repair has dealt with some damage.
func (c *Chain) Acknowledge(id string) {
	c.Acknowledged = append(c.Acknowledged, id)
	for i := range c.Breaks {
		if c.Breaks[i].ID == id {
			c.Breaks[i].Acknowledged = true
		}
	}
}
