package replay

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

const impairLogQueue = 16 << 10 // entries

// impairLog writes one line of JSON for each packet that a replay has lost, delayed, reordered or duplicated on purpose, so
// that a user can compare it with what a receiver has reported.
//
// It has a goroutine of its own, so the disk delays the replay only when the queue is full. It never omits an entry. A nil
// impairLog writes nothing.
type impairLog struct {
	queue chan impairEntry
	done  chan error
}

// An impairEntry is the JSON for one packet on one network line, such as A or B.
type impairEntry struct {
	Recording      string           `json:"recording"`
	Line           string           `json:"line"`
	Packet         uint64           `json:"packet"`
	Session        moldcast.Session `json:"session"`
	First          moldcast.Seq     `json:"first_seq"`
	Messages       int              `json:"messages"`
	Lost           string           `json:"lost,omitempty"`
	Reorder        int              `json:"reorder,omitempty"`
	Delay          float64          `json:"delay_seconds,omitempty"`
	Duplicate      bool             `json:"duplicate,omitempty"`
	DuplicateDelay float64          `json:"duplicate_delay_seconds,omitempty"`
}

// lossNames has the values of impairEntry.Lost. A packet that was not lost has the empty name.
var lossNames = [...]string{impair.Alone: "alone", impair.InBurst: "burst", impair.Scripted: "drop"}

// createImpairLog creates the file, and starts the goroutine that writes it.
func createImpairLog(path string, files userfile.Rules) (*impairLog, error) {
	file, err := files.Forced().Open(path)
	if err != nil {
		return nil, fmt.Errorf("%w: cannot create the impairment log: %w", ErrConfig, err)
	}
	l := &impairLog{queue: make(chan impairEntry, impairLogQueue), done: make(chan error, 1)}
	go func() {
		w := bufio.NewWriterSize(file, 64<<10)
		enc := json.NewEncoder(w)
		var entry impairEntry
		for entry = range l.queue {
			_ = enc.Encode(&entry) // Flush returns the first error.
		}
		flushErr := w.Flush()
		closeErr := file.Close()
		l.done <- cmp.Or(flushErr, closeErr)
	}()
	return l, nil
}

// recorder returns the function that logs the packets of one recording.
func (l *impairLog) recorder(ref store.Ref) func(Outcome) {
	if l == nil {
		return nil
	}
	recording := ref.String()
	return func(o Outcome) {
		f := o.Fate
		l.queue <- impairEntry{
			Recording: recording, Line: o.Line, Packet: o.Packet, Session: o.Session, First: o.First, Messages: o.Messages,
			Lost: lossNames[f.Lost], Reorder: f.Reorder, Delay: f.Delay.Seconds(),
			Duplicate: f.Duplicate, DuplicateDelay: f.DuplicateDelay.Seconds(),
		}
	}
}

// close waits until all entries are written.
func (l *impairLog) close() error {
	if l == nil {
		return nil
	}
	close(l.queue)
	if err := <-l.done; err != nil {
		return fmt.Errorf("the impairment log is incomplete: %w", err)
	}
	return nil
}
