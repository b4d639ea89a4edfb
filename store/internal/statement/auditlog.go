package statement

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"path"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// This file checks the signed statements and the audit log against each other. Each is a hash chain, and a chain cannot show
// that its own end was cut off. But each statement has the hash of the log's new bytes, and the log has an entry for each
// statement. So each of them protects the end of the other.
//
// A Chain is the result of reading all statements of an archive, in order. This file adds to its Faults, and addBreak also marks
// it as broken, so that it is not continued.

// CompareWithLog returns the number of the first statement whose part of the audit log has changed or is missing, or 0. It
// also adds a fault to c if the log names statements that were deleted. It does nothing if the files include no audit log.
func (c *Chain) CompareWithLog(files disk.Reader) (differs uint64, err error) {
	log, err := files.Open(disk.AuditFile)
	if disk.NotExist(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer log.Close()
	for _, link := range c.Links { // Each link is one statement, and link.Log is the part of the log that it covers.
		if link.Log.IsRewritten { // This statement has declared the change, and covers the log from its beginning.
			differs = 0
		}
		sum := sha256.New()
		if _, err := io.Copy(sum, io.NewSectionReader(log, link.Log.From, link.Log.To-link.Log.From)); err != nil {
			return 0, err
		}
		if differs == 0 && Hash(sum.Sum(nil)) != link.Log.Hash {
			differs = link.Number
		}
	}
	// A statement after the newest one would be logged after the part that the newest one covers. If the log has changed, that
	// offset means nothing, so all of it is searched.
	from := c.Newest().Log.To
	if differs != 0 {
		from = 0
	}
	return differs, c.findDeleted(files, io.NewSectionReader(log, from, math.MaxInt64-from))
}

// findDeleted adds a fault if some lines of the log name a statement after the last one.
func (c *Chain) findDeleted(files disk.Reader, log *io.SectionReader) error {
	var logged []string
	event := fmt.Appendf(nil, `"event":%q`, history.AuditStatement)
	lines := history.Lines(log)
	for lines.Scan() {
		line := lines.Bytes()
		if !bytes.Contains(line, event) { // This saves the decoding of a long log.
			continue
		}
		for _, e := range history.Parse[history.AuditEntry](line, new(history.Chain)) {
			logged = append(logged, path.Base(e.File))
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s: %w", disk.AuditFile, err)
	}
	numbers := disk.NumbersIn(logged, TextSuffix)
	if len(numbers) == 0 || numbers[len(numbers)-1] <= c.Last { // c.Last is the highest number that the statements show.
		return nil
	}
	highest := numbers[len(numbers)-1]
	f, err := files.Open(Path(highest, TextSuffix))
	if err == nil { // Another process has just written it.
		return f.Close()
	}
	if !disk.LostForGood(err) { // An error such as a missing permission does not show that the file is lost.
		return err
	}
	c.Last = highest
	c.addBreak(highest, "the audit log names this statement, but it is missing")
	return nil
}
