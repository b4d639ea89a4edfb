package history

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// This file has the limits on the lines of a manifest or of the audit log. A line can have many megabytes, such as that of a
// segment with very many holes. A damaged file may have no newline at all, and must not exhaust the memory of its reader.

// MaxLine bounds a line with its newline, for the writer and the reader.
const MaxLine = 256 << 20

// maxBreaks bounds the list of damaged lines, in case the file is not a log at all.
const maxBreaks = 10_000

var (
	errLongLine   = errors.New("a line is too long for a log; rebuild the archive from a backup with `moldtape restore`")
	errManyBreaks = errors.New("too many lines are damaged; rebuild the archive from a backup with `moldtape restore`")
)

// Lines scans a log with bounded memory. Each line keeps its newline, which the last one may lack.
func Lines(log *io.SectionReader) *bufio.Scanner {
	const bufferSize = 1 << 20
	lines := bufio.NewScanner(log)
	lines.Buffer(make([]byte, min(log.Size(), bufferSize)+1), MaxLine)
	lines.Split(splitLine)
	return lines
}

// splitLine is like bufio.ScanLines, but keeps the newline, and fails for a line that is too long.
func splitLine(data []byte, atEOF bool) (advance int, line []byte, err error) {
	if end := bytes.IndexByte(data, '\n') + 1; end > 0 {
		return end, data[:end], nil
	}
	if atEOF && len(data) > 0 {
		return len(data), data, nil
	}
	if len(data) >= MaxLine {
		return 0, nil, errLongLine
	}
	return 0, nil, nil
}
