package inspect

import (
	"io"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// The limits of a batch.
const (
	batchMessages = 4096
	batchBytes    = 256 << 10
)

// An output turns messages into lines of text. Formatting is slow, so it collects the messages in batches, formats those on
// all cores, and writes their lines in the original order.
type output struct {
	to      io.Writer
	flushed time.Time // when flush was last called
	err     error     // of the first write that has failed

	current batch
	pending ordered.Queue[batch] // the batches that are being formatted
}

// A batch is a run of messages that one worker formats.
type batch struct {
	messages    []fields.Message
	printers    []*fields.Printer // one for each message, since they may be of different recordings
	data, lines []byte            // the copied bytes of the messages, and the formatted result
}

// spareBatches holds empty batches, so that their memory is reused.
var spareBatches = sync.Pool{New: func() any { return new(batch) }}

// add queues a message. It copies the bytes, because they are valid only until the next block is read.
func (o *output) add(printer *fields.Printer, m *fields.Message) {
	b := &o.current
	start := len(b.data)
	b.data = append(b.data, m.Data...)
	b.data = append(b.data, m.Packet...)
	b.messages = append(b.messages, *m)
	b.printers = append(b.printers, printer)
	copied := &b.messages[len(b.messages)-1]
	// Data is the message, and Packet the header of its packet, which only SBE feeds have. Both now point to the copy.
	copied.Data = b.data[start:][:len(m.Data)]
	copied.Packet = b.data[start+len(m.Data):]
	if len(b.messages) >= batchMessages || len(b.data) >= batchBytes {
		o.submit()
	}
	if o.pending.Full() {
		o.writeOldest()
	}
}

// submit passes the current batch to a worker.
func (o *output) submit() {
	b := o.current
	o.current = *spareBatches.Get().(*batch)
	o.pending.Go(func() batch {
		copies := map[*fields.Printer]*fields.Printer{} // A Printer is not safe for concurrent use.
		for i, original := range b.printers {
			printer := copies[original]
			if printer == nil {
				printer = new(*original)
				copies[original] = printer
			}
			b.lines = printer.Append(b.lines, &b.messages[i])
		}
		return b
	})
}

func (o *output) writeOldest() {
	b := o.pending.Next()
	if o.err == nil && len(b.lines) > 0 {
		_, o.err = o.to.Write(b.lines)
	}
	spareBatches.Put(&batch{b.messages[:0], b.printers[:0], b.data[:0], b.lines[:0]})
}

// flush writes all queued messages. It returns syscall.EPIPE if nobody reads the output any more.
func (o *output) flush() error {
	o.flushed = time.Now()
	o.submit()
	for o.pending.Len() > 0 {
		o.writeOldest()
	}
	if o.err == nil && ReaderHasLeft(o.to) {
		o.err = syscall.EPIPE
	}
	return o.err
}

// ReaderHasLeft reports whether w is a pipe whose reader has exited, as in `moldtape cat … | head`. A write would show that
// too, but with a narrow filter the next write may never come. w may wrap the pipe if it has a method Unwrap.
func ReaderHasLeft(w io.Writer) bool {
	if wrapper, ok := w.(interface{ Unwrap() io.Writer }); ok {
		w = wrapper.Unwrap()
	}
	file, ok := w.(*os.File)
	if !ok {
		return false
	}
	polled := []unix.PollFd{{Fd: int32(file.Fd())}}
	_, _ = unix.Poll(polled, 0) // After an error, no event is set.
	return polled[0].Revents&unix.POLLERR != 0
}
