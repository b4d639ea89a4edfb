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

// An auditCopy uploads the audit log of one node (an archive that uploads) to a bucket. Readers of the bucket need that log,
// because it has the legal holds, and says which segments should exist.
//
// An object cannot be appended to, and object lock may forbid replacing it. So each upload adds a piece: an object with whole
// lines, named by the offset of its first byte in the log. The pieces of a log of 900 bytes may be:
//
//	audit-000000000000.log   bytes 0..399
//	audit-000000000400.log   bytes 400..899
//
// Several processes of a node upload the same log, and a request that has timed out may still arrive. So only a listing shows
// where the copy ends. If a piece was deleted, it is uploaded again. An auditCopy belongs to one goroutine.
type auditCopy struct {
	bucket *s3.Bucket
	node   string

	end      int64  // the bucket holds the log without a gap up to this offset
	lastLine []byte // the line before end, with its newline
	room     int64  // the size of the gap from end to the next piece, or unlimited if none follows
	isWhole  bool   // a listing has shown that there is no gap
}

const unlimited = math.MaxInt64

// update uploads the whole lines of a log that the bucket lacks. It returns nil only if the bucket then holds them all, except
// for final lines that are not worth a piece yet (isDue).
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
		c.createBundles(ctx, log, before) // They repeat many pieces in one object, so that readers need fewer requests.
	}
}

// isDue reports whether new lines are worth a piece. They are not if all of them only say that a journal was opened, because
// readers of a bucket do not need to know that.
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

// advance lists the bucket, and moves c.end past the pieces that follow it without a gap. After years, a log has thousands of
// pieces. So it lists them all only until it has seen a log without a gap, and from then on only the key of the next piece.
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
		// The last piece is read for its last line, which newLines compares with the local log.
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

// newLines returns the whole lines of the local log that follow those in the bucket. It fails with errOtherLog unless the local
// log begins with the bucket's lines. Each line has the hash of the one before, so it is enough to compare the last one.
func (c *auditCopy) newLines(log *io.SectionReader) ([]byte, error) {
	start := c.end - int64(len(c.lastLine))
	size := min(max(0, log.Size()-start), s3.MaxSmall) // A longer rest becomes several pieces.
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
