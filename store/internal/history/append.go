package history

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file appends to a manifest or to the audit log. Each line has the hash of the line before it, and several processes may
// append. So a writer keeps no state: it locks the file, finds the last whole line, and writes after that.

// Line encodes an entry, without a newline. The argument prev is HashOf the line
// before it, or "" for the first line.
func Line(prev string, entry any) ([]byte, error) {
	object, err := json.Marshal(entry)
	if err != nil {
		return nil, err
	}
	members := object[1 : len(object)-1] // without the braces
	line := WithChecksum(fmt.Appendf(nil, prevFormat+"%s}", prev, members))
	if len(line) >= MaxLine {
		return nil, fmt.Errorf("an entry of %d bytes is too long for a log", len(line))
	}
	return line, nil
}

// Append appends an entry to a log, durably. It reads only the last line, and
// overwrites an unfinished append. A disk.Lock orders the processes. On a file system
// in memory, the caller must order its goroutines.
func Append(d disk.Dir, name string, entry any) error {
	return edit(d, name, func(f vfs.File) error { return appendTo(f, d, name, entry) })
}

// edit locks and opens a log for one change.
func edit(d disk.Dir, name string, change func(vfs.File) error) error {
	lock, err := d.Lock(name)
	if err != nil {
		return err
	}
	defer lock.Release()
	f, err := d.OpenReadWrite(name)
	if err != nil {
		return err
	}
	defer f.Close()
	return change(f)
}

// appendTo writes an entry after the last whole line of an open log.
func appendTo(f vfs.File, d disk.Dir, name string, entry any) error {
	last, err := readLastLine(f)
	switch {
	case err != nil:
	case last.end == 0: // The file has no line and may be new, so its name must become durable too.
		err = d.SyncParents(name)
	case last.hasLostNewline: // The line is intact, but its newline is damaged.
		_, err = f.WriteAt([]byte{'\n'}, last.end-1)
	}
	if err != nil {
		return fmt.Errorf("append to %s: %w", d.Path(name), err)
	}
	line, err := Line(last.hash, entry)
	if err != nil {
		return err
	}
	// The newline has its own sync. Otherwise a crash could leave a finished
	// line with missing pages, which would look like tampering.
	end := last.end
	for _, b := range [][]byte{line, {'\n'}} {
		if _, err := f.WriteAt(b, end); err != nil {
			return err
		}
		if err := f.SyncData(); err != nil {
			return fmt.Errorf("sync %s: %w", d.Path(name), err)
		}
		end += int64(len(b))
	}
	return nil
}

// CheckFormat fails only if one of the last lines of a log declares a newer format.
func CheckFormat(d disk.Dir, name string) error {
	if _, err := End(d, name); errors.Is(err, compat.ErrNewer) { // Whoever needs the log reports other errors.
		return fmt.Errorf("%s: %w", d.Path(name), err)
	}
	return nil
}

// End returns the offset after the last whole line of a log. It is 0 after an error.
func End(d disk.Dir, name string) (int64, error) {
	f, err := d.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	last, err := readLastLine(f)
	return last.end, err
}

// lastLine describes the last whole line of a log. It is zero if there is none.
type lastLine struct {
	hash           string
	end            int64 // the offset after its newline
	hasLostNewline bool  // another byte has taken the place of its newline
}

// readLastLine reads ever longer ends of the file, until it has a whole line. It fails if one of the lines that it has read
// declares a newer format, to which this version must not append.
func readLastLine(f vfs.File) (lastLine, error) {
	info, err := f.Stat()
	if err != nil {
		return lastLine{}, err
	}
	var tail []byte
	start := info.Size()
	// Two newlines enclose a whole line. Each round reads about twice as much as the one before.
	for start > 0 && bytes.Count(tail, []byte{'\n'}) < 2 {
		if len(tail) > 2*MaxLine { // The tail needs room for the last line, and for an unfinished append after it.
			return lastLine{}, errLongLine
		}
		start = max(0, start-int64(len(tail))-4096)
		tail = make([]byte, info.Size()-start)
		if _, err := f.ReadAt(tail, start); err != nil {
			return lastLine{}, err
		}
	}
	// The first of these lines may lack its beginning. It is then not the last whole one.
	var last lastLine
	for withNewline := range bytes.Lines(tail) {
		line, isWhole := wholeLine(withNewline)
		if err := CheckLine(line); err != nil { // The line declares a newer format.
			return lastLine{}, err
		}
		start += int64(len(withNewline))
		if isWhole {
			last = lastLine{hash: HashOf(line), end: start, hasLostNewline: withNewline[len(line)] != '\n'}
		}
	}
	return last, nil
}
