package history

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// These limits bound the memory for a file that is no log.
const (
	longLine  = 4 << 20   // a longer line must look like JSON
	maxLine   = 256 << 20 // the seal of a segment with a million holes is shorter
	maxBreaks = 10_000
)

var (
	errLongLine   = errors.New("a line is too long for a log; restore the file, or remove that line")
	errManyBreaks = errors.New("too many lines are damaged; restore the file, or remove those lines")
)

// checkLength fails if it is pointless to read more of a line than this part.
func checkLength(part []byte) error {
	if len(part) < longLine {
		return nil
	}
	const bytesPerQuote = 100 // Long lines are lists of small objects.
	looksLikeJSON := bytes.Count(part, []byte{'"'}) >= len(part)/bytesPerQuote
	if !looksLikeJSON || len(part) >= maxLine {
		return errLongLine
	}
	return nil
}

// Lines scans a log with bounded memory. Each line keeps its newline, which the last one may lack.
func Lines(log *io.SectionReader) *bufio.Scanner {
	const bufferSize = 1 << 20
	lines := bufio.NewScanner(log)
	lines.Buffer(make([]byte, min(log.Size(), bufferSize)+1), maxLine)
	lines.Split(splitLine)
	return lines
}

func splitLine(data []byte, atEOF bool) (advance int, line []byte, err error) {
	if end := bytes.IndexByte(data, '\n') + 1; end > 0 {
		return end, data[:end], nil
	}
	if atEOF && len(data) > 0 {
		return len(data), data, nil
	}
	return 0, nil, checkLength(data)
}
