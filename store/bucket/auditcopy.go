package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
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

	listed   bool   // the rest was read at least once
	end      int64  // bytes that the bucket holds
	lastLine []byte // of these, with its newline
	gap      int64  // bytes from end to a later piece, or 0 if there is none
}

// update uploads the whole lines of a log that the bucket lacks. It returns nil only if
// the bucket then holds them all, besides last lines about opened journals.
func (c *auditCopy) update(ctx context.Context, log *io.SectionReader) error {
	if c.listed {
		if lines, err := c.newLines(log); err == nil && !c.isDue(lines) {
			return nil
		}
	}
	if err := c.readEnd(ctx); err != nil { // Another process may have added a piece.
		return err
	}
	for {
		lines, err := c.newLines(log)
		if err != nil || !c.isDue(lines) {
			return err
		}
		before := c.end
		if err := c.createPiece(ctx, lines); err != nil {
			return err
		}
		// Only the listing counts, because an earlier and shorter attempt may arrive first.
		if err := c.readEnd(ctx); err != nil {
			return err
		}
		if c.end <= before {
			return fmt.Errorf("%s is empty or is not listed, so the audit log and its holds cannot be uploaded; delete that object", c.bucket.URL(auditKey(c.node, before)))
		}
		c.createBundles(ctx, log, before)
	}
}

// isDue reports whether new lines are worth a piece. Readers of a bucket do not need to
// know which journals are open.
func (c *auditCopy) isDue(lines []byte) bool {
	if c.gap > 0 {
		return len(lines) > 0
	}
	opened := fmt.Appendf(nil, `"event":%q`, history.AuditOpened)
	return bytes.Count(lines, opened) < bytes.Count(lines, []byte{'\n'})
}

// createPiece uploads lines that begin at the end of the log in the bucket.
//
// Nothing shows that a log has lost its last piece, or its only one. So a piece with a hold
// gets a copy in another folder. The copy comes first, so that no hold is ever without one.
func (c *auditCopy) createPiece(ctx context.Context, lines []byte) error {
	if c.gap > 0 && c.gap < int64(len(lines)) { // A deleted piece is replaced, and pieces must not overlap.
		lines = lines[:c.gap]
	}
	if len(holdsIn(lines)) > 0 {
		if err := c.bucket.Create(ctx, holdCopyKey(c.node, c.end, len(lines)), lines); err != nil {
			return err
		}
	}
	return c.bucket.Create(ctx, auditKey(c.node, c.end), lines)
}

// readEnd finds the last piece that follows the others without a gap. It lists all pieces
// only at first, and while it replaces deleted ones.
func (c *auditCopy) readEnd(ctx context.Context) error {
	if !c.listed || c.gap > 0 {
		return c.follow(ctx, c.node+"/"+auditPrefix, 0)
	}
	for {
		before := c.end
		if err := c.follow(ctx, auditKey(c.node, before), before); err != nil || c.end == before {
			return err
		}
	}
}

// follow moves the end from an offset over the pieces whose keys have a prefix.
func (c *auditCopy) follow(ctx context.Context, prefix string, end int64) error {
	l, err := c.bucket.List(ctx, prefix)
	if err != nil {
		return err
	}
	var last s3.Object
	c.gap = 0
	for _, piece := range spansOf(l) {
		if piece.offset > end {
			c.gap = piece.offset - end
			break
		}
		if piece.offset == end && piece.object.Size > 0 {
			last = piece.object
			end = piece.end()
		}
	}
	if end != c.end {
		content, err := readLines(ctx, c.bucket, last)
		if err != nil {
			return err
		}
		withoutNewline := bytes.TrimSuffix(content, []byte{'\n'})
		c.lastLine = slices.Clone(content[bytes.LastIndexByte(withoutNewline, '\n')+1:])
		c.end = end
	}
	c.listed = true
	return nil
}

// newLines returns the whole lines of a log after those in the bucket. It fails if the
// log does not continue them.
func (c *auditCopy) newLines(log *io.SectionReader) ([]byte, error) {
	start := c.end - int64(len(c.lastLine))
	size := min(max(0, log.Size()-start), maxSmallObject)
	data, err := io.ReadAll(io.NewSectionReader(log, start, size))
	if err != nil {
		return nil, err
	}
	if len(data) < len(c.lastLine) || !isSameLine(data[:len(c.lastLine)], c.lastLine) {
		return nil, fmt.Errorf("%s does not continue its copy in %s, so its new lines and holds cannot be uploaded; "+
			"put the earlier file back, or stop the node and delete its %s to upload under a new ID", disk.AuditFile, c.bucket.URL(c.node), disk.IdentityFile)
	}
	data = data[len(c.lastLine):]
	return data[:bytes.LastIndexByte(data, '\n')+1], nil
}

// isSameLine reports whether two lines of equal length can be copies of one. A line holds
// the hash of the one before, so it stands for the whole log up to it. A damaged line
// proves nothing, and must not stop the uploads for good.
func isSameLine(local, uploaded []byte) bool {
	if bytes.Equal(local, uploaded) {
		return true
	}
	local, endsLine := bytes.CutSuffix(local, []byte{'\n'})
	isOneLine := endsLine && bytes.HasPrefix(local, []byte(`{"prev":`)) && !bytes.ContainsRune(local, '\n')
	bothAreIntact := history.Intact(local) && history.Intact(bytes.TrimSuffix(uploaded, []byte{'\n'}))
	return isOneLine && !bothAreIntact
}
