package history_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
)

const name = disk.AuditFile

var noon = time.Date(2027, 1, 2, 12, 0, 0, 0, time.UTC)

func entry(reason string) history.AuditEntry {
	return history.AuditEntry{Time: noon, Event: history.AuditHold, Session: "a/DAY1", Reason: reason}
}

// logOf returns a log with one entry for each reason, and its lines.
func logOf(reasons ...string) (disk.Dir, [][]byte) {
	d := NewDir()
	for _, reason := range reasons {
		Check(history.Append(d, name, entry(reason)))
	}
	return d, slices.Collect(bytes.Lines(ReadFile(d, name)))
}

// read returns the reasons of the new entries.
func read(d disk.Dir, c *history.Chain) (reasons []string) {
	for _, e := range Must(history.Read[history.AuditEntry](d, name, c)) {
		reasons = append(reasons, e.Reason)
	}
	return reasons
}

// content is what a reader finds in a log.
type content struct {
	reasons string // of the entries, separated by spaces
	broken  []int  // line numbers
}

func describe(d disk.Dir) content {
	var c history.Chain
	reasons := read(d, &c)
	var broken []int
	for _, b := range c.Breaks {
		broken = append(broken, b.Line)
	}
	return content{reasons: strings.Join(reasons, " "), broken: broken}
}

// These lines lie in archives. They must never change.
const (
	goldenAudit    = `{"prev":"ab","time":"2027-01-02T12:00:00Z","event":"prune","session":"a/DAY1","by":"b","node":"n","reason":"r","file":"f","sha256":"cd","first_seq":1,"last_seq":2,"messages":3,"bytes":4,"crc":"d843e693"}`
	goldenSealed   = `{"prev":"ab","time":"2027-01-02T12:00:00Z","sealed":{"recording":"a/DAY1","number":1,"journal":5,"magic":2,"sealed":"2027-01-02T12:00:00Z","node":"n","blocks":3,"last_mark":4,"ranges":[{"first":1,"next":5,"from":6,"to":7}],"bounds":{"first":1,"next":5,"from":6,"to":7},"messages":4,"bytes_raw":8,"marks":{"unsequenced":1,"from":6,"to":7},"facts":{"revision":1,"start":1,"known":9,"end":9,"superseded_by":"s","groups":["g"],"feed":{"name":"f"},"not_current":true,"refused":9,"doubts":[{"first_seq":1,"last_seq":2,"reason":"skipped","time":"2027-01-02T12:00:00Z","state":"accepted"}]},"holes":[{"first":5,"next":9,"reason":"unrecoverable","time":7}],"fills":[{"first_seq":1,"last_seq":2,"time":"2027-01-02T12:00:00Z","node":"n","source":"s"}],"lost_marks":1,"bytes_disk":9,"sha256":"cd"},"crc":"64132311"}`
	goldenUpload   = `{"prev":"ab","time":"2027-01-02T12:00:00Z","uploaded":{"number":1,"bucket":"s3://b","key":"k","bytes":2,"etag":"e","version":"v","held":true,"moved":true},"crc":"c295cfd4"}`
	goldenSnapshot = `{"prev":"ab","time":"2027-01-02T12:00:00Z","snapshot":{"seq":1,"bytes":2,"sha256":"cd","time":"2027-01-02T12:00:00Z","magic":3},"crc":"58c9f0d6"}`
	goldenHold     = `{"prev":"ab","time":"2027-01-02T12:00:00Z","hold":{"reason":"r","by":"b","time":"2027-01-02T12:00:00Z"},"crc":"add2ea5c"}`
)

func TestLineFormats(t *testing.T) {
	audit := history.Parse[history.AuditEntry]([]byte(goldenAudit+"\n"), new(history.Chain))
	Equal(t, "audit entries", len(audit), 1)
	audit[0].Prev = "" // Line writes it.
	Equal(t, "audit line", string(Must(history.Line("ab", audit[0]))), goldenAudit)
	for _, line := range []string{goldenSealed, goldenUpload, goldenSnapshot, goldenHold} {
		entries := history.Parse[history.Entry]([]byte(line+"\n"), new(history.Chain))
		Equal(t, "manifest entries", len(entries), 1)
		Equal(t, "manifest line", string(Must(history.Line("ab", entries[0]))), line)
	}
	_, lines := logOf("a", "b")
	entries := history.Parse[history.AuditEntry](slices.Concat(lines...), new(history.Chain))
	Equal(t, "first link", entries[0].Prev, "")
	Equal(t, "second link", entries[1].Prev, fmt.Sprintf("%x", sha256.Sum256(bytes.TrimSpace(lines[0]))))
}

// Older archives have these two members in their very long lines.
func TestAPaddedLineIsRead(t *testing.T) {
	const padded = `{"prev":"","padding":["",""],"time":"2027-01-02T12:00:00Z","event":"hold","reason":"r","padding_end":["",""]}`
	var c history.Chain
	entries := history.Parse[history.AuditEntry](append(history.WithChecksum([]byte(padded)), '\n'), &c)
	Equal(t, "breaks", len(c.Breaks), 0)
	Equal(t, "entries", len(entries), 1)
	Equal(t, "reason", entries[0].Reason, "r")
}

func TestEveryFlippedBitBreaksTheChainOrCostsNothing(t *testing.T) {
	_, lines := logOf("a", "b")
	log := slices.Concat(lines...)
	written := history.Parse[history.AuditEntry](log, new(history.Chain))
	for bit := range 8 * len(log) {
		var c history.Chain
		read := history.Parse[history.AuditEntry](Flipped(log, bit), &c)
		for _, e := range read {
			if !slices.ContainsFunc(written, func(w history.AuditEntry) bool { return reflect.DeepEqual(w, e) }) {
				t.Fatalf("bit %d: %+v was never written", bit, e)
			}
		}
		isLastNewline := bit/8 == len(log)-1
		if isLastNewline {
			Equal(t, "entries", read, written)
		} else if len(c.Breaks) == 0 {
			t.Fatalf("bit %d is not detected", bit)
		}
	}
}

func TestCopiedAndResumedChainsContinueIndependently(t *testing.T) {
	d, l := logOf("a", "b", "c")
	WriteFile(d, name, slices.Concat(l[0], Flipped(l[1], 99), l[2]))
	var c history.Chain
	read(d, &c)
	Equal(t, "offset of the break", c.Breaks[0].At, int64(len(l[0])))
	Equal(t, "start of the chain", c.Start, int64(len(l[0])+len(l[1])))
	copied := c
	copied.Acknowledge(c.Breaks[0].ID)
	Equal(t, "acknowledged in the original", c.Breaks[0].Acknowledged, false)
	Equal(t, "acknowledged in the copy", copied.Breaks[0].Acknowledged, true)

	Check(history.Append(d, name, entry("d")))
	follow := func() (seen []string) {
		restart := func() { seen = append(seen, "restart") }
		Check(history.NewFollower(c.Position()).Read(d, restart, func(e history.AuditEntry, _ int64) { seen = append(seen, e.Reason) }))
		return seen
	}
	Equal(t, "resumed", follow(), []string{"d"})
	Equal(t, "the copy", read(d, &copied), []string{"d"})
	Check(history.Append(d, name, history.AuditEntry{Event: history.AuditDamage, File: disk.AuditFile, Reason: "e"}))
	Equal(t, "after a repair of the log", follow(), []string{"d", "e", "restart", "a", "c", "d", "e"})
	WriteFile(d, name, l[0])
	Equal(t, "in a shorter file", follow(), []string{"restart", "a"})
	WriteFile(d, name, slices.Concat(l[0], l[1], l[1]))
	Equal(t, "in another file", follow(), []string{"restart", "a", "b", "b"})
}

func TestBreaksNameTheLineAndAppendContinues(t *testing.T) {
	_, l := logOf("a", "b", "c")
	forged := Must(history.Line(history.HashOf(bytes.TrimSpace(l[0])), entry("x")))
	for _, c := range []struct {
		name          string
		lines         [][]byte
		before, after content // the append
	}{
		{"intact", l, content{reasons: "a b c"}, content{reasons: "a b c d"}},
		{"newline damaged", [][]byte{l[0], Flipped(l[1], 8*len(l[1])-3), l[2]}, content{reasons: "a", broken: []int{2}}, content{reasons: "a d", broken: []int{2}}},
		{"first removed", l[1:], content{reasons: "b c", broken: []int{1}}, content{reasons: "b c d", broken: []int{1}}},
		{"second removed", [][]byte{l[0], l[2]}, content{reasons: "a c", broken: []int{2}}, content{reasons: "a c d", broken: []int{2}}},
		{"swapped", [][]byte{l[0], l[2], l[1]}, content{reasons: "a c b", broken: []int{2, 3}}, content{reasons: "a c b d", broken: []int{2, 3}}},
		{"damaged", [][]byte{l[0], Flipped(Flipped(l[1], 99), 201), l[2]}, content{reasons: "a c", broken: []int{2}}, content{reasons: "a c d", broken: []int{2}}},
		{"one bit flipped", [][]byte{l[0], l[1], Flipped(l[2], 99)}, content{reasons: "a b", broken: []int{3}}, content{reasons: "a b d", broken: []int{3}}},
		{"removed behind a flipped bit", [][]byte{Flipped(l[0], 99), l[2]}, content{reasons: "c", broken: []int{1}}, content{reasons: "c d", broken: []int{1}}},
		{"changed with its checksum", [][]byte{l[0], forged, {'\n'}, l[2]}, content{reasons: "a x c", broken: []int{3}}, content{reasons: "a x c d", broken: []int{3}}},
		{"unfinished", [][]byte{l[0], l[1][:40]}, content{reasons: "a"}, content{reasons: "a d"}},
		{"unfinished first line", [][]byte{l[0][:40]}, content{}, content{reasons: "d"}},
		{"unfinished and long", [][]byte{l[0], make([]byte, 9000)}, content{reasons: "a"}, content{reasons: "a d"}},
		{"newline not yet written", [][]byte{l[0], bytes.TrimSpace(l[1])}, content{reasons: "a"}, content{reasons: "a d"}},
		{"newline damaged", [][]byte{l[0], bytes.TrimSpace(l[1]), {'x'}}, content{reasons: "a b"}, content{reasons: "a b d"}},
	} {
		d := NewDir()
		WriteFile(d, name, slices.Concat(c.lines...))
		Equal(t, c.name, describe(d), c.before)
		Check(history.Append(d, name, entry("d")))
		Equal(t, c.name+", after an append", describe(d), c.after)
	}
}

func TestCrashDuringAppendBreaksNothing(t *testing.T) {
	d, _ := logOf("a")
	long := entry("b")
	long.File = strings.Repeat("f", 20_000) // several pages
	for _, crashed := range CrashesDuring(d, func(d disk.Dir) { Check(history.Append(d, name, long)) }) {
		Check(history.Append(crashed, name, entry("c")))
		got := describe(crashed)
		Equal(t, "broken lines", got.broken, nil)
		if got.reasons != "a c" && got.reasons != "a b c" {
			t.Fatalf("got the entries %q", got.reasons)
		}
	}
	Equal(t, "after the append", describe(Crash(d, 0)), content{reasons: "a b"})
}

func TestConcurrentAppendsFormOneChain(t *testing.T) {
	d := RealDir(t)
	var writers sync.WaitGroup
	for range 6 {
		writers.Go(func() { Check(history.Append(d, name, entry("a"))) })
	}
	writers.Wait()
	Equal(t, "log", describe(d), content{reasons: "a a a a a a"})
}

func TestAcknowledgementCoversOnlyItsBreak(t *testing.T) {
	_, l := logOf("a", "b", "c")
	var c history.Chain
	history.Parse[history.AuditEntry](slices.Concat(Flipped(l[0], 9), l[1], Flipped(l[2], 9)), &c)
	breaks := c.BreaksOf([]history.AuditEntry{
		{Event: history.AuditPrune, SHA256: c.Breaks[0].ID},
		{Event: history.AuditAcknowledged, SHA256: c.Breaks[1].ID},
	})
	Equal(t, "the first break is acknowledged", breaks[0].Acknowledged, false)
	Equal(t, "the second break is acknowledged", breaks[1].Acknowledged, true)
}

// A reader that follows a growing log finds what a reader of the whole log finds.
func FuzzParse(f *testing.F) {
	f.Add([]byte(goldenSealed+"\n\n"+goldenHold+"\n{"), uint(700))
	f.Add([]byte(goldenUpload+"\n"+goldenHold+"x"), uint(20))
	f.Fuzz(func(t *testing.T, log []byte, cut uint) {
		var whole, following history.Chain
		want := history.Parse[history.Entry](log, &whole)
		lines := bytes.LastIndexByte(log[:min(cut, uint(len(log)))], '\n') + 1
		got := history.Parse[history.Entry](log[:lines], &following)
		got = append(got, history.Parse[history.Entry](log[following.Offset:], &following)...)
		Equal(t, "entries", len(got), len(want))
		Equal(t, "chain", following, whole)
	})
}
