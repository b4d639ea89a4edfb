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

// The handler is stopped if its output exceeds outputSlack bytes plus outputFactor times the size of the sent messages.
const (
	outputSlack  = 128 << 20
	outputFactor = 16
)

// output follows the file that the handler under test writes, and compares it with the expected bytes while it grows. The
// sender needs that to know whether the handler makes progress, and to end a run early if the output is already wrong.
//
// What is expected depends on the mode. By default it is the sent messages as BinaryFILE, in which each follows its length.
// With --against-clean it is the output of a run without faults, and with --book it is a final order book.
type output struct {
	path       string
	limit      int        // bytes; see outputSlack
	anyFormat  bool       // The file is not BinaryFILE.
	isAppended bool       // The handler is not expected to change what it has written.
	want       []byte     // the expected bytes; nil with a book, and in the first clean run of --against-clean
	book       *finalBook // the expected books with --book, and else nil
	tapes      []*tape    // the messages that make up want; a tape has those of one session

	exists                  bool
	size, largest           int       // bytes now, and the most that were ever written
	matched                 int       // leading bytes that equal want
	isWrong                 bool      // It differs from want, and the handler only appends, so it cannot become right.
	wasPartial, hasDiffered bool      // At some time it was incomplete, or had other bytes than want.
	trustUntil              time.Time // Until then, growth of an anyFormat file is progress. The limit ends a handler that writes for ever.
}

func newOutput(path string, s *suite, t *tape) output {
	return output{path: path, limit: outputSlack + outputFactor*len(t.binaryFile), anyFormat: s.anyFormat(), book: t.book, want: s.cleanOutput[t]}
}

// expect adds the messages of a session.
func (o *output) expect(t *tape) {
	if !o.anyFormat {
		o.tapes = append(o.tapes, t)
		o.want = slices.Concat(o.want, t.binaryFile)
	}
}

// sizeBelow returns the size that the output should have when the handler has written the messages of t below next. t must
// be the newest tape. The result is math.MaxInt if the size cannot be known.
func (o *output) sizeBelow(t *tape, next moldcast.Seq) int {
	if o.anyFormat {
		return math.MaxInt
	}
	return len(o.want) - len(t.messagesFrom(next).Framed())
}

func (o *output) isTooLarge() bool { return o.largest > o.limit }
func (o *output) isComplete() bool { return o.want != nil && o.matched == len(o.want) }

// isRight reports whether the file has the expected bytes, and no others.
func (o *output) isRight() bool { return o.isComplete() && o.endsAt(len(o.want)) }

// showsStart reports whether the handler has written a message, or anything in a format of its own.
func (o *output) showsStart() bool { return o.hasMessage() || o.anyFormat && o.size > 0 }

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
	written := min(o.size, int(info.Sys().(*syscall.Stat_t).Blocks)*512) // Only used blocks count, because a handler may map a sparse file.
	if o.anyFormat {
		written = o.size // Such a file is read into memory as a whole, so its full size must be bounded.
	}
	hasGrown := written > o.largest
	o.largest = max(o.largest, written)
	before := o.matched
	o.compare()
	isTrusted := o.anyFormat && time.Now().Before(o.trustUntil)
	return o.matched > before || hasGrown && isTrusted
}

// compare advances matched over the bytes that were added since the last call.
func (o *output) compare() {
	const step = 64 << 10
	for o.matched < min(o.size, len(o.want)) && !o.isWrong {
		got := o.read(o.matched, min(step, len(o.want)-o.matched))
		same := commonPrefix(got, o.want[o.matched:])
		o.matched += same
		if same < step { // It has reached a difference, or the end of the file or of want.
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

// endsAt reports whether the file ends at size. BinaryFILE may have a length of zero after that, which marks its end.
func (o *output) endsAt(size int) bool {
	hasEndMark := !o.anyFormat && bytes.Equal(o.read(size, 3), []byte{0, 0}) // Reading a third byte shows that nothing follows.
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
