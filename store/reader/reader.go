// Package reader lists and reads recordings in your own Go program. It changes no
// recording, and works beside a capture. Its API is stable within version 1.
//
// An archive is a directory or s3://BUCKET/PREFIX. A recording has the messages of one session of one channel (a feed),
// by their sequence numbers. A hole is a range of messages that it lacks. Call [List] or [Open], loop over
// [Recording.Messages], and then check [Recording.Verdict].
package reader

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/span"
)

// Info describes a recording, as `moldtape sessions` does.
type Info struct {
	Name    string // for Open
	Channel string
	Session string
	Take    int    // from 1; a sender that restarts within a session begins another take
	Feed    string // the framing, such as "moldudp64"
	State   string // "live", "ended" or "stopped"
	Verdict string // see Recording.Verdict

	FirstTime, LastTime time.Time // the zero time if they are unknown

	FirstSeq uint64 // the first sequence that is not pruned
	HeadSeq  uint64 // one past the highest stored message
	Messages uint64 // the number of messages that can be read
	Missing  uint64 // the messages in holes, without those that a capture still requests
}

// A Message is one numbered message of the venue.
type Message struct {
	Seq     uint64    // from 1
	Time    time.Time // when a replay sends it; the zero time if that is unknown
	Arrival time.Time // differs from Time if a request has repaired the message, or if the clock of its line was wrong
	Data    []byte    // the caller may keep it, but must not change it
}

// A HoleError names a range that is missing, damaged or pruned.
type HoleError = moldcast.HoleError

// Errors of Open. Test them with errors.Is.
var (
	ErrNotFound  = store.ErrNotFound
	ErrAmbiguous = store.ErrAmbiguous // the name means several recordings
)

// List describes all recordings by channel, session and take. It reads no messages, so the
// verdicts include only the damage that `moldtape verify` has found.
func List(archive string) ([]Info, error) {
	a, err := bucket.Open(archive, bucket.Options{})
	if err != nil {
		return nil, err
	}
	defer a.Close()
	all, err := a.Load(store.Query{})
	if err != nil {
		return nil, err
	}
	var list []Info
	for _, s := range all.Infos() {
		list = append(list, infoOf(s))
	}
	return list, nil
}

func infoOf(s store.Info) Info {
	return Info{
		Name: s.Ref().String(), Channel: s.Channel, Session: s.Session, Take: s.Take,
		Feed: s.Feed, State: string(s.State), Verdict: string(s.Verdict),
		FirstSeq: uint64(s.FirstSeq), HeadSeq: uint64(s.HeadSeq), Messages: s.Messages, Missing: s.Missing - s.Awaited,
		FirstTime: moldcast.TimeOrZero(s.FirstTime), LastTime: moldcast.TimeOrZero(s.LastTime),
	}
}

// A Recording is an open recording, with the messages that it had at Open. Only Follow adds
// newer ones. It is safe for concurrent use.
type Recording struct {
	view *store.View
	span span.Span // Whole has the messages that the name has selected, and Extent all that the recording had at Open
}

// Open opens a recording by a name that the commands accept, such as "itch/DAY1", "itch/latest",
// "itch/yesterday" or "itch/2026-12-23". A date is a trading day of the channel, or else a day of time.Local.
// Messages and Follow then yield only that day. The caller must call Close.
func Open(archive, name string) (*Recording, error) {
	var o bucket.Options
	if !store.MeansTime(name) { // A plain name lets a bucket load only that recording.
		o.Names = []string{name}
	}
	a, err := bucket.Open(archive, o)
	if err != nil {
		return nil, err
	}
	// OwnLines compares the recording with its lines in the audit log. Only these show that its last segments were deleted.
	spans, err := span.Named(a, span.Request{Names: []string{name}, Now: a.Now(), Check: store.OwnLines})
	if len(spans) > 1 {
		err = span.Ambiguous(name, spans)
	}
	if err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return &Recording{spans[0].View, spans[0]}, nil
}

// skipEarlierDays moves a sequence to the beginning of the day, if the recording was opened by a date and begins earlier.
func (r *Recording) skipEarlierDays(from uint64) uint64 {
	if first := r.span.Whole.First; first > r.span.Extent.First {
		return max(from, uint64(first))
	}
	return from
}

// untilNextDay makes next return io.EOF at the end of the day, if the recording was opened by a date. If that day was not
// over at Open, its last message is not known yet. The first new packet with a time after the day then ends it.
func (r *Recording) untilNextDay(next func() ([]moldcast.Piece, error)) func() ([]moldcast.Piece, error) {
	if !r.span.HasDay() {
		return next
	}
	limit := span.Union([]span.Span{r.span}).Next // the first message of the next day; the highest number if there is none yet
	end := moldcast.StampOf(r.span.Day.End)
	var reached moldcast.Seq
	return func() ([]moldcast.Piece, error) {
		if reached >= limit {
			return nil, io.EOF
		}
		block, err := next()
		if hole, isHole := errors.AsType[*HoleError](err); isHole {
			reached = hole.Hole.Range.Next
		}
		for _, p := range block {
			reached = p.Range().Next
			if p.First >= r.span.Whole.Next && p.Time >= end {
				limit = min(limit, p.First)
			}
		}
		return moldcast.Below(block, limit), err
	}
}

// Close releases all files. It must follow the end of each loop over Messages or Follow.
func (r *Recording) Close() error { return r.view.Archive().Close() }

// Info describes the recording.
func (r *Recording) Info() Info { return infoOf(r.view.Info()) }

// Verdict returns "complete", "intact", "unverified" or "incomplete". Call it after the loop,
// because it includes the damage that reading has found. A loop without errors proves less:
// a possible restart and a loss of unknown size show only here.
func (r *Recording) Verdict() string { return string(r.view.Info().Verdict) }

// SeqAt returns the sequence of the first message at or after a time, as --from-time does.
// If the time lies in a hole, that is the beginning of the hole. After the last message, it is
// Info.HeadSeq. A single wrong time is ignored, and a time that occurs twice means the first.
func (r *Recording) SeqAt(t time.Time) (uint64, error) {
	sinceEpoch := t.Sub(time.Unix(0, 0)) // Unlike UnixNano, it does not overflow in distant years.
	seq, err := span.FirstSince(r.view, moldcast.Stamp(max(sinceEpoch, 0)))
	return uint64(seq), err
}

// Messages yields the messages in order, from a sequence on. With 0 it begins at the first one
// that is stored. For each hole it yields a *HoleError, and the loop may continue. Any other
// error is the last value.
func (r *Recording) Messages(from uint64) iter.Seq2[Message, error] {
	from = r.skipEarlierDays(from)
	return func(yield func(Message, error) bool) {
		r.read(from, r.view.Cursor(moldcast.Seq(from)).NextBlock, yield)
	}
}

// Follow is Messages for a live recording. It yields new messages soon after the capture has
// written them to the archive's directory, which may be before they are durable.
//
// At a gap it waits until the capture has repaired it or has given up. It also waits while the
// capture is stopped. The loop ends after the End of Session, or when another session has
// replaced this one. If ctx ends first, its error is the last value.
func (r *Recording) Follow(ctx context.Context, from uint64) iter.Seq2[Message, error] {
	from = r.skipEarlierDays(from)
	return func(yield func(Message, error) bool) {
		f := store.Follow(r.view.Cursor(moldcast.Seq(from)), store.SessionEnds)
		r.read(from, func() ([]moldcast.Piece, error) { return awaitBlock(ctx, f) }, yield)
	}
}

// awaitBlock returns the next packets, and waits if there are none yet. Wait returns the error that ends the loop.
func awaitBlock(ctx context.Context, f *store.Follower) ([]moldcast.Piece, error) {
	for ctx.Err() == nil {
		if block, err := f.NextBlock(); err != io.EOF {
			return block, err
		}
		if err := f.Wait(ctx); err != nil {
			return nil, err
		}
	}
	return nil, ctx.Err()
}

// read yields the results of next, which begin at from, until io.EOF.
func (r *Recording) read(from uint64, next func() ([]moldcast.Piece, error), yield func(Message, error) bool) {
	next = r.untilNextDay(next)
	// Read before calling beforeJoin, because a new recording knows where it begins only after its first packet.
	block, err := next()
	if late := r.beforeJoin(moldcast.Seq(from)); late != nil && !yield(Message{}, late) {
		return
	}
	for err != io.EOF {
		var more bool
		if err == nil {
			more = yieldBlock(block, yield)
		} else {
			more = yield(Message{}, err) && moldcast.IsHole(err)
		}
		if !more {
			return
		}
		block, err = next()
	}
}

// beforeJoin returns a HoleError if the caller wants messages that were sent before the capture began to listen. A Cursor
// would skip them silently. With from 0, the caller wants only what is stored.
func (r *Recording) beforeJoin(from moldcast.Seq) error {
	first := moldcast.Seq(r.view.Info().NeverRecorded) + 1 // The messages 1..NeverRecorded precede a late join.
	if from == 0 || from >= first {
		return nil
	}
	return &HoleError{Hole: moldcast.Hole{Range: moldcast.Range{First: from, Next: first}, Reason: moldcast.NotCaptured}}
}

func yieldBlock(block []moldcast.Piece, yield func(Message, error) bool) bool {
	for _, p := range block {
		m := Message{Seq: uint64(p.First), Time: p.Time.TimeOrZero(), Arrival: p.Arrival.TimeOrZero()}
		for ; p.Msgs.Len() > 0; m.Seq++ {
			m.Data = p.Msgs.Next()
			if !yield(m, nil) {
				return false
			}
		}
	}
	return true
}
