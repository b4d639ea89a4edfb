package steady

import (
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// packetAt returns the first stored packet at or after seq, or io.EOF. The time
// of an outlier is corrected, but steps before the packet are not added.
func packetAt(v *store.View, seq moldcast.Seq) (moldcast.Piece, error) {
	r, _ := new(Clock).NewReader(func(from moldcast.Seq) (Source, error) { return v.Cursor(from), nil }, seq)
	for {
		if p, _, err := r.Next(); !isHole(err) {
			return p, err
		}
	}
}

// TimeOf returns the recorded time of the first stored message at or after seq.
// For an outlier, it returns the time of a neighbour. The error is io.EOF if there
// is no such message.
func TimeOf(v *store.View, seq moldcast.Seq) (moldcast.Stamp, error) {
	p, err := packetAt(v, seq)
	return p.Time, err
}

// SeqAt is store.View.SeqAtFrom, except that it never stops at an outlier. A time
// that occurs twice because of a step means its first occurrence at or after from.
func SeqAt(v *store.View, from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	for {
		seq, err := v.SeqAtFrom(from, t)
		if err != nil {
			return seq, err
		}
		p, err := packetAt(v, seq)
		switch {
		case err == io.EOF:
			return seq, nil
		case err != nil || p.First > seq || p.Time >= t:
			return seq, err
		}
		from = p.Range().Next
	}
}

// Span returns the recorded times of the first and the last stored message in r;
// see TimeOf. Unlike the bounds in store.Info, they are not widened by an outlier.
// It returns those bounds if the messages cannot be read. v must not be empty.
func Span(v *store.View, r moldcast.Range) (first, last time.Time) {
	info := v.Info()
	first, last = *info.FirstTime, *info.LastTime
	lastSeq := r.First
	for _, held := range v.Coverage() {
		if part := held.Intersect(r); !part.Empty() {
			lastSeq = part.Next - 1
		}
	}
	if t, err := TimeOf(v, r.First); err == nil {
		first = t.Time()
	}
	if t, err := TimeOf(v, lastSeq); err == nil {
		last = t.Time()
	}
	return first, last
}
