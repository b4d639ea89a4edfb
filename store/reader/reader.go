// Package reader reads a recording in your own Go program. It changes nothing in the archive,
// and works beside a capture. Unlike the other packages, its API is stable within version 1.
package reader

import (
	"errors"
	"io"
	"iter"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// A Recording is an open recording, with the messages that it had at Open. It is safe for
// concurrent use.
type Recording struct{ view *store.View }

// A Message is one numbered message of the venue.
type Message struct {
	Seq     uint64    // from 1
	Time    time.Time // at which a replay sends it; the zero time if that is unknown
	Arrival time.Time // differs from Time only if a request has repaired the message
	Data    []byte    // the caller may keep it, but must not change it
}

// A HoleError names a range that is missing, damaged or pruned.
type HoleError = moldcast.HoleError

// Open opens a recording by the name that `moldtape sessions` prints. The archive is a
// directory or s3://BUCKET/PREFIX. The caller must call Close.
func Open(archive, name string) (*Recording, error) {
	a, err := bucket.Open(archive, bucket.Options{Names: []string{name}})
	if err != nil {
		return nil, err
	}
	ref, err := a.Find(name)
	if err == nil {
		err = a.TakeInventory(ref) // Only the audit log shows that the last segments were deleted.
	}
	if err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return &Recording{a.Loaded(ref)}, nil
}

// Close releases all files. It must follow the end of each loop over Messages.
func (r *Recording) Close() error { return r.view.Archive().Close() }

// Verdict returns "complete", "intact", "unverified" or "incomplete". Call it after the loop,
// because it includes the damage that reading has found. A loop without errors proves less:
// an unchecked join and a loss of unknown size show only here.
func (r *Recording) Verdict() string { return string(r.view.Info().Verdict) }

// Messages yields the messages in order, from a sequence on. With 0 it begins at the first one
// that is stored. For each hole it yields a *HoleError, and the loop may continue. Any other
// error is the last value.
func (r *Recording) Messages(from uint64) iter.Seq2[Message, error] {
	return func(yield func(Message, error) bool) {
		if err := r.beforeJoin(moldcast.Seq(from)); err != nil && !yield(Message{}, err) {
			return
		}
		cursor := r.view.Cursor(moldcast.Seq(from))
		for more := true; more; {
			p, err := cursor.Next()
			switch {
			case err == io.EOF:
				return
			case err != nil:
				_, isHole := errors.AsType[*HoleError](err)
				more = yield(Message{}, err) && isHole
			default:
				more = yieldPacket(p, yield)
			}
		}
	}
}

// beforeJoin reports the wanted messages before a late join, which a Cursor skips.
func (r *Recording) beforeJoin(from moldcast.Seq) error {
	first := moldcast.Seq(r.view.Info().NeverRecorded) + 1
	if from == 0 || from >= first {
		return nil
	}
	return &HoleError{Hole: moldcast.Hole{Range: moldcast.Range{First: from, Next: first}, Reason: moldcast.NotCaptured}}
}

func yieldPacket(p moldcast.Piece, yield func(Message, error) bool) bool {
	m := Message{Seq: uint64(p.First), Time: timeOf(p.Time), Arrival: timeOf(p.Arrival)}
	for ; p.Msgs.Len() > 0; m.Seq++ {
		m.Data = p.Msgs.Next()
		if !yield(m, nil) {
			return false
		}
	}
	return true
}

func timeOf(s moldcast.Stamp) time.Time {
	if s == 0 {
		return time.Time{}
	}
	return s.Time()
}
