package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// Break is a line of the audit log or of a manifest that was changed, or that
// does not follow the line before it.
type Break struct {
	Line         int    `json:"line"` // from 1
	Problem      string `json:"problem"`
	Acknowledged bool   `json:"acknowledged"` // by a later repair

	id string // identifies this damage in an acknowledgement
}

func (b Break) String() string { return fmt.Sprintf("line %d %s", b.Line, b.Problem) }

// Each line of the audit log and of a manifest is a JSON object. Its first
// member is the SHA-256 of the line before, which shows removed lines. Its last
// member is its own CRC-32C, which shows the line that is damaged.
const (
	prevFormat = `{"prev":"%s",`
	crcFormat  = `,"crc":"%08x"}`
	crcSize    = len(`,"crc":"00000000"}`)
)

// withChecksum adds the member "crc" to a JSON object.
func withChecksum(object []byte) []byte {
	members := object[:len(object)-1]
	return fmt.Appendf(members, crcFormat, checksum(members))
}

// intact reports whether a line, without its newline, matches its checksum.
func intact(line []byte) bool {
	n := len(line) - crcSize
	return n > 0 && string(line[n:]) == fmt.Sprintf(crcFormat, checksum(line[:n]))
}

// lostNewline reports whether the bytes after the last newline of a file are a
// whole line whose newline is damaged. Otherwise they are an unfinished append.
func lostNewline(rest []byte) bool { return len(rest) > 0 && intact(rest[:len(rest)-1]) }

func hashOf(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// chain is the position of a reader in the audit log or in a manifest.
type chain struct {
	offset       int64
	lines        int
	prev         string // hash of the last line
	prevDamaged  bool
	breaks       []Break
	acknowledged []string // identifiers of damage
}

// readChain returns the intact entries that were appended since the last call.
func readChain[Entry any](d directory, name string, c *chain) (entries []Entry, err error) {
	size, err := d.size(name)
	if err != nil || size == c.offset {
		return nil, err
	}
	if size < c.offset {
		*c = chain{} // The file was replaced.
		return readChain[Entry](d, name, c)
	}
	f, err := d.open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.NewSectionReader(f, c.offset, size-c.offset))
	if err != nil {
		return nil, err
	}
	return parseChain[Entry](data, c), nil
}

// parseChain returns the intact entries among the whole lines at the position c.
func parseChain[Entry any](data []byte, c *chain) (entries []Entry) {
	for whole := range bytes.Lines(data) {
		line, ended := whole[:len(whole)-1], whole[len(whole)-1] == '\n'
		if !ended && !lostNewline(whole) {
			break
		}
		var entry Entry
		readable := intact(line) && json.Unmarshal(line, &entry) == nil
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
		c.offset += int64(len(whole))
		c.prev, c.prevDamaged = hashOf(line), !readable
	}
	return entries
}

func (c *chain) addBreak(line []byte, problem string) {
	c.breaks = append(c.breaks, Break{Line: c.lines, Problem: problem, id: hashOf(append([]byte(c.prev), line...))})
}

// acknowledge notes that a repair has dealt with some damage.
func (c *chain) acknowledge(id string) {
	c.acknowledged = append(c.acknowledged, id)
	for i := range c.breaks {
		if c.breaks[i].id == id {
			c.breaks[i].Acknowledged = true
		}
	}
}

// appendLine appends an entry to the audit log or to a manifest, durably. It
// reads only the last line, and overwrites an unfinished append.
func (a *Archive) appendLine(name string, entry any) error {
	object, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	a.appendMu.Lock()
	defer a.appendMu.Unlock()
	f, err := a.dir.fs.OpenReadWrite(a.dir.path(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer unlock(f)
	if err := flock(f, unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", a.dir.path(name), err)
	}
	prev, end, err := lastLine(f)
	if err == nil && end == 0 {
		err = a.dir.syncParents(name)
	}
	if err != nil {
		return err
	}
	line := withChecksum(append(fmt.Appendf(nil, prevFormat, prev), object[1:]...))
	// The newline has its own sync. Otherwise a crash could leave a finished
	// line with missing pages, which would look like tampering.
	for _, b := range [][]byte{line, {'\n'}} {
		if _, err := f.WriteAt(b, end); err != nil {
			return err
		}
		if err := f.SyncData(); err != nil {
			return fmt.Errorf("sync %s: %w", a.dir.path(name), err)
		}
		end += int64(len(b))
	}
	return nil
}

// lastLine returns the hash of the last whole line and the offset after it. It
// restores a damaged final newline.
func lastLine(f vfs.File) (hash string, end int64, err error) {
	info, err := f.Stat()
	if err != nil {
		return "", 0, err
	}
	var tail []byte
	start := info.Size()
	for start > 0 && bytes.Count(tail, []byte{'\n'}) < 2 {
		start = max(0, start-int64(len(tail))-4096)
		tail = make([]byte, info.Size()-start)
		if _, err := f.ReadAt(tail, start); err != nil {
			return "", 0, err
		}
	}
	newline := bytes.LastIndexByte(tail, '\n')
	if lostNewline(tail[newline+1:]) {
		newline = len(tail) - 1
		_, err = f.WriteAt([]byte{'\n'}, start+int64(newline))
	}
	if newline < 0 {
		return "", 0, nil
	}
	line := tail[bytes.LastIndexByte(tail[:newline], '\n')+1 : newline]
	return hashOf(line), start + int64(newline) + 1, err
}
