package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// An auditCopy is the audit log of one node in a bucket. It consists of pieces, which are
// named by their offsets and never rewritten. It belongs to one goroutine.
type auditCopy struct {
	bucket *s3.Bucket
	node   string

	end      int64  // bytes that the bucket holds
	lastLine []byte // of these, with its newline
	room     int64  // bytes from end to a later piece, or unlimited
	isWhole  bool   // a listing has shown that there is no gap
}

const unlimited = math.MaxInt64

// update uploads the whole lines of a log that the bucket lacks. It returns nil only if
// the bucket then holds them all, besides last lines about opened journals.
func (c *auditCopy) update(ctx context.Context, log *io.SectionReader) error {
	if !c.isWhole {
		if err := c.advance(ctx); err != nil {
			return err
		}
	}
	for {
		lines, err := c.newLines(log)
		if err != nil || !isDue(lines) {
			return err
		}
		before := c.end
		if err := c.advance(ctx); err != nil {
			return err
		}
		if c.end > before {
			continue // Another process has added a piece.
		}
		if err := c.createPiece(ctx, lines); err != nil {
			return err
		}
		// Only the listing counts, because an earlier and shorter attempt may arrive first.
		if err := c.advance(ctx); err != nil {
			return err
		}
		if c.end == before {
			return fmt.Errorf("%s is empty or is not listed, so the audit log and its holds cannot be uploaded; delete that object", c.bucket.URL(auditKey(c.node, before)))
		}
		c.createBundles(ctx, log, before)
	}
}

// isDue reports whether new lines are worth a piece. Readers of a bucket do not need to
// know which journals are open.
func isDue(lines []byte) bool {
	opened := fmt.Appendf(nil, `"event":%q`, history.AuditOpened)
	return bytes.Count(lines, opened) < bytes.Count(lines, []byte{'\n'})
}

// createPiece uploads lines that begin at the end of the log in the bucket.
//
// Nothing shows that a log has lost its last piece, or its only one. So a piece with a hold
// gets a copy in another folder. The copy comes first, so that no hold is ever without one.
func (c *auditCopy) createPiece(ctx context.Context, lines []byte) error {
	lines = lines[:min(int64(len(lines)), c.room)] // A deleted piece is replaced, and pieces must not overlap.
	if len(holdsIn(lines)) > 0 {
		if err := c.bucket.Create(ctx, holdCopyKey(c.node, c.end, len(lines)), lines); err != nil {
			return err
		}
	}
	return c.bucket.Create(ctx, auditKey(c.node, c.end), lines)
}

// advance moves the end over the listed pieces that follow it. After years a log has
// thousands, so all are listed only at first, and while deleted ones are replaced.
func (c *auditCopy) advance(ctx context.Context) error {
	prefix := c.node + "/" + auditPrefix
	if c.isWhole {
		prefix = auditKey(c.node, c.end)
	}
	l, err := c.bucket.List(ctx, prefix)
	if err != nil {
		return err
	}
	var last s3.Object
	end := c.end
	c.room = unlimited
	for _, piece := range logObjectsIn(l) {
		if piece.offset > end {
			c.room = piece.offset - end
			break
		}
		if piece.end() > end {
			last = piece.object
			end = piece.end()
		}
	}
	if end > c.end {
		content, err := readLines(ctx, c.bucket, last)
		if err != nil {
			return err
		}
		withoutNewline := bytes.TrimSuffix(content, []byte{'\n'})
		c.lastLine = slices.Clone(content[bytes.LastIndexByte(withoutNewline, '\n')+1:])
		c.end = end
	}
	c.isWhole = c.room == unlimited
	return nil
}

// newLines returns the whole lines of a log after those in the bucket. It fails if the
// log does not continue them. A line holds the hash of the one before, so the last one
// stands for the whole log.
func (c *auditCopy) newLines(log *io.SectionReader) ([]byte, error) {
	start := c.end - int64(len(c.lastLine))
	size := min(max(0, log.Size()-start), s3.MaxSmall)
	data, err := io.ReadAll(io.NewSectionReader(log, start, size))
	if err != nil {
		return nil, err
	}
	data, continues := bytes.CutPrefix(data, c.lastLine)
	if !continues {
		return nil, fmt.Errorf("%s %w in %s, so its new lines and holds cannot be uploaded; "+
			"with that bucket as --from, `moldtape repair` mends damaged lines, and `moldtape restore` a lost log", disk.AuditFile, errOtherLog, c.bucket.URL(c.node))
	}
	return data[:bytes.LastIndexByte(data, '\n')+1], nil
}
