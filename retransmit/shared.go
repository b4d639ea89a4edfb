package retransmit

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Each reader lengthens the interval between polls. With many readers, a write then carries more messages, and fewer
// writes are needed.
const (
	pollEvery     = 10 * time.Millisecond
	pollPerReader = 50 * time.Microsecond
)

// A sharedRecording is the state that all readers of one recording share in a StreamServer. A reader is the client of a
// recovery stream. One that has reached the newest message must learn when there are more, but a capture must not spend
// time on waking readers. So one timer polls the recording for all of them, and closes the channel changed when the
// recording has grown, ended or been replaced.
//
// The mutex of the StreamServer guards the fields that change.
// The server keeps each sharedRecording in s.shared, and the runs of messages that were encoded for it (chunks) in s.chunks.
type sharedRecording struct {
	sharedKey
	name    moldcast.Session // poll looks it up again, to notice that it means another recording
	readers int
	timer   *time.Timer
	changed chan struct{} // closed and replaced when progress changes
	progress
}

// A sharedKey identifies a sharedRecording. Readers that request packet boundaries or times get other frames for the same
// messages. They have their own sharedRecording, so that they never share a chunk with other readers.
type sharedKey struct {
	rec     Recording
	packets bool // The readers get the boundaries and headers of the original packets.
	times   bool // The readers get the arrival times.
}

// progress is the result of the latest poll.
type progress struct {
	head  moldcast.Seq // one past the highest stored message, or the End of Session if that is higher
	ended bool         // the End of Session is stored
	moved bool         // the sender has restarted, and the session's name now means another recording (take)
}

// join adds a reader to the sharedRecording of a key, and creates that for the first reader. The caller holds the mutex.
func (s *StreamServer) join(name moldcast.Session, key sharedKey) *sharedRecording {
	f := s.shared[key]
	if f == nil {
		f = &sharedRecording{sharedKey: key, name: name, changed: make(chan struct{})}
		f.timer = time.AfterFunc(pollEvery, func() { s.locked(func() { s.poll(f) }) })
		s.shared[key] = f
	}
	f.readers++
	s.poll(f)
	return f
}

// leave removes a reader from f. After the last reader, it drops f and its cached frames. The caller holds the mutex.
func (s *StreamServer) leave(f *sharedRecording) {
	f.readers--
	if f.readers > 0 {
		return
	}
	delete(s.shared, f.sharedKey)
	for _, key := range s.chunks.Keys() {
		if key.shared == f {
			s.chunks.Remove(key)
		}
	}
}

// poll updates the progress of f, and schedules the next poll. The caller holds the mutex.
func (s *StreamServer) poll(f *sharedRecording) {
	moved := false
	if !f.packets { // A reader of packets has chosen its take at the login, and keeps it even if another is current.
		_, current, found := s.cfg.Recordings.Recording(f.name)
		moved = found && current != f.rec
	}
	// The head is read last, so it includes all that was stored before an end.
	end, ended := f.rec.Ended()
	_, head := f.rec.Bounds()
	if now := (progress{max(head, end), ended, moved}); now != f.progress {
		close(f.changed)
		f.progress = now
		f.changed = make(chan struct{})
	}
	if f.readers > 0 {
		f.timer.Reset(pollEvery + time.Duration(f.readers)*pollPerReader)
	}
}
