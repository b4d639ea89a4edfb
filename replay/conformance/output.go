package conformance

import (
	"bytes"
	"math"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// The handler is stopped if its output exceeds outputSlack plus outputFactor times the messages.
const (
	outputSlack  = 128 << 20
	outputFactor = 16
)

// output follows the file that the handler writes.
type output struct {
	path       string
	limit      int
	anyFormat  bool       // want is the output of a clean run, or nil in the first one
	isAppended bool       // The handler is not expected to change what it has written.
	want       []byte     // else it is the BinaryFILE of tapes
	book       *finalBook // replaces want; may be nil
	tapes      []*tape

	exists                  bool
	size, largest           int
	matched                 int       // leading bytes that equal want
	isWrong                 bool      // It cannot become right.
	wasPartial, hasDiffered bool      // at any time
	trustUntil              time.Time // Until then, any growth is progress. A handler may write for ever.
}

func newOutput(path string, s *suite, t *tape) output {
	return output{path: path, limit: outputSlack + outputFactor*len(t.truth), anyFormat: s.anyFormat(), book: t.book, want: s.cleanOutput[t]}
}

// expect adds the messages of a session.
func (o *output) expect(t *tape) {
	if !o.anyFormat {
		o.tapes = append(o.tapes, t)
		o.want = slices.Concat(o.want, t.truth)
	}
}

// sizeBelow returns the size of the output when the newest tape is delivered up to next.
func (o *output) sizeBelow(t *tape, next moldcast.Seq) int {
	if o.anyFormat {
		return math.MaxInt
	}
	return len(o.want) - len(t.messagesFrom(next).Framed())
}

func (o *output) isTooLarge() bool { return o.largest > o.limit }
func (o *output) isComplete() bool { return o.want != nil && o.matched == len(o.want) }

// hasMessage reports whether the output shows that the handler has received the feed.
func (o *output) hasMessage() bool { return !o.anyFormat && o.matched > moldcast.LengthSize }

// refresh compares the new bytes, and reports whether they are progress.
func (o *output) refresh() bool {
	info, err := os.Stat(o.path)
	o.exists = err == nil && info.Mode().IsRegular()
	if !o.exists {
		o.size = 0
		return false
	}
	o.size = int(info.Size())
	written := min(o.size, int(info.Sys().(*syscall.Stat_t).Blocks)*512) // A handler may map a sparse file.
	if o.anyFormat {
		written = o.size // It is read into memory.
	}
	hasGrown := written > o.largest
	o.largest = max(o.largest, written)
	before := o.matched
	o.compare()
	isTrusted := o.anyFormat && time.Now().Before(o.trustUntil)
	return o.matched > before || hasGrown && isTrusted
}

func (o *output) compare() {
	const step = 64 << 10
	for o.matched < min(o.size, len(o.want)) && !o.isWrong {
		got := o.read(o.matched, min(step, len(o.want)-o.matched))
		same := commonPrefix(got, o.want[o.matched:])
		o.matched += same
		if same < step {
			// A zero may be room that a handler has mapped, and not written yet.
			differs := same < len(got) && got[same] != 0
			o.isWrong = differs && o.isAppended
			o.hasDiffered = o.hasDiffered || differs
			o.wasPartial = o.wasPartial || !o.isComplete()
			return
		}
	}
}

// conclude compares the final file from its beginning, because a handler may have rewritten it.
func (o *output) conclude() {
	o.matched = 0
	o.isWrong = false
	o.refresh()
}

// hasOnlyGrown reports whether the file was seen on its way to want, and never with other bytes.
func (o *output) hasOnlyGrown() bool { return o.wasPartial && !o.hasDiffered }

// endsAt reports whether the file has this size. BinaryFILE may end with a length of zero.
func (o *output) endsAt(size int) bool {
	hasEndMark := !o.anyFormat && bytes.Equal(o.read(size, 3), []byte{0, 0})
	return o.size == size || hasEndMark
}

// read returns fewer bytes than n if the file has no more, or cannot be read.
func (o *output) read(offset, n int) []byte {
	file, err := os.OpenFile(o.path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // It may have become a pipe.
	if err != nil {
		return nil
	}
	defer file.Close()
	b := make([]byte, max(0, min(n, o.size-offset)))
	n, _ = file.ReadAt(b, int64(offset))
	return b[:n]
}

func commonPrefix(a, b []byte) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
