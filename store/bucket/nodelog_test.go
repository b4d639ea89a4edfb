package bucket

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func spanOf(offset int64, content []byte, isCopy bool) readSpan {
	object := s3.Object{Key: fmt.Sprint(offset, isCopy), Size: int64(len(content))}
	return readSpan{span{object: object, offset: offset, isCopy: isCopy}, content}
}

// drawLog returns the objects of a log, and the sessions of its holds.
func drawLog(t *rapid.T, name string) (pieces, copies []readSpan, holds []string) {
	var prev string
	var offset int64
	for i := range rapid.IntRange(1, 4).Draw(t, "pieces") {
		var content []byte
		earlier := len(holds)
		for j := range rapid.IntRange(1, 3).Draw(t, "lines") {
			e := store.AuditEntry{Event: history.AuditRepair, Session: fmt.Sprint(name, i, j)}
			if rapid.Bool().Draw(t, "hold") {
				e.Event = history.AuditHold
				holds = append(holds, e.Session)
			}
			line := Must(history.Line(prev, e))
			prev = history.HashOf(line)
			content = append(append(content, line...), '\n')
		}
		pieces = append(pieces, spanOf(offset, content, false))
		if len(holds) > earlier {
			copies = append(copies, spanOf(offset, content, true))
		}
		offset += int64(len(content))
	}
	return pieces, copies, holds
}

// Whatever happens to the pieces, a reader has each hold or knows that the log is broken.
func TestALogHasEachHoldOrABreak(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pieces, copies, holds := drawLog(t, "ours")
		foreign, _, _ := drawLog(t, "foreign")
		isRestorable := true // Only pieces with a copy are deleted.
		var left []readSpan
		for i, p := range pieces {
			content := slices.Clone(p.content)
			at := rapid.IntRange(0, len(content)-1).Draw(t, "at")
			harm := rapid.SampledFrom([]string{"none", "none", "deleted", "deleted", "cut", "flipped", "foreign"}).Draw(t, "harm")
			switch harm {
			case "cut":
				content = content[:at]
			case "flipped":
				content[at] ^= 1
			case "foreign":
				content = foreign[i%len(foreign)].content
			}
			if harm != "deleted" {
				left = append(left, spanOf(p.span.offset, content, false))
			}
			hasCopy := slices.ContainsFunc(copies, func(c readSpan) bool { return c.span.offset == p.span.offset })
			isRestorable = isRestorable && (harm == "none" || harm == "deleted" && hasCopy)
		}
		log := newNodeLog("node")
		log.extend(left, copies)
		if len(log.breaks) > 0 {
			Equal(t, "the copies have all that is missing", isRestorable, false)
			return
		}
		for _, session := range holds {
			isLogged := slices.ContainsFunc(log.entries, func(e store.AuditEntry) bool { return e.Session == session })
			Equal(t, "the log has the hold of "+session, isLogged, true)
		}
	})
}
