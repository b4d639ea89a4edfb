package books

import (
	"context"
	"encoding/json"
	"io"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/span"
)

// This file finds out whether the venue's times in a recording ever go back.
//
// A Reader that builds the books of 10:00 stops at the first later message. That is right only if no message further on has
// a time before 10:00 again. Checking this means reading the rest of the recording, which is too slow for each query. So
// the recording is divided into stretches, each stretch is scanned once, and the results are cached beside the checkpoints.
//
// Checkpoints are saved books, from which a Reader can start. A Recording gives access to the books of one stored recording,
// rec.view. A failure to cache a result fails no query: it is left in rec.NotStored, for the caller to report.

const (
	timesLabel = "times" // names the file in the cache
	overlap    = 4000    // how many messages two neighbouring stretches share
)

// A stretch is a part of a recording that is scanned at once. It overlaps the next one, because each time is compared with
// those around it.
type stretch struct {
	First, Last moldcast.Seq
	Messages    uint64 // how many are stored; a repair changes that, so the cached result no longer matches
}

// stretchTimes is the result of scanning a stretch: the bounds of the times in its messages, and the periods in which those
// are out of order. The cache has a list of them as JSON.
type stretchTimes struct {
	Stretch          stretch
	Earliest, Latest moldcast.Stamp
	Disputes         Disputes `json:",omitempty"`
}

// FirstWithin returns the first stored message of r whose own time, even if wrong, is in [from, to), or 0. By the
// venue's clock, the first call reads all of r.
func (rec *Recording) FirstWithin(ctx context.Context, r moldcast.Range, from, to moldcast.Stamp) (found moldcast.Seq, err error) {
	if rec.Clock == Arrival {
		return span.FirstWithin(rec.view, r, from, to) // The store itself can search by arrival.
	}
	stretches, err := rec.timesOfStretches(ctx, r)
	for _, s := range stretches {
		if s.Latest < from || s.Earliest >= to {
			continue
		}
		err = rec.eachMessage(ctx, s.Stretch.seqs().Intersect(r), func(reader *Reader, m Message) {
			own := reader.OwnTime()
			isWithin := own != 0 && from <= own && own < to
			if found == 0 && isWithin {
				found = m.Seq
			}
		})
		if found != 0 || err != nil {
			break
		}
	}
	return found, err
}

// timesOfStretches returns the results for the stretches that overlap r, from the cache or by scanning them. It stores new
// results even if ctx ends.
func (rec *Recording) timesOfStretches(ctx context.Context, r moldcast.Range) (found []stretchTimes, err error) {
	known := rec.loadTimes()
	all := rec.stretches()
	stored := len(known)
	// After a failure, which rec.NotStored keeps, no further attempt is made.
	store := func() {
		if len(known) > stored && rec.NotStored == nil {
			rec.NotStored = rec.storeTimes(all, known)
			rec.TimesStored = rec.NotStored == nil
			stored = len(known)
		}
	}
	defer store()
	for _, s := range all {
		if s.seqs().Intersect(r).Empty() {
			continue
		}
		result, isKnown := known[s]
		if !isKnown {
			result, err = rec.scanStretch(ctx, s)
			if err != nil {
				return nil, err
			}
		}
		// Only a full stretch is cached. The last one may still grow, and a damaged one may be repaired.
		if result.Stretch.Messages == rec.stretchSize() {
			known[s] = result
		}
		if !rec.TimesStored {
			store() // The first result is stored at once, so that TimesStored soon shows progress.
		}
		found = append(found, result)
	}
	return found, nil
}

// scanStretch reads a stretch. The result counts only the messages that were readable.
func (rec *Recording) scanStretch(ctx context.Context, s stretch) (stretchTimes, error) {
	result := stretchTimes{Stretch: s, Earliest: math.MaxInt64}
	result.Stretch.Messages = 0
	finder := disputeFinder{ofStream: map[uint64]moldcast.Stamp{}}
	err := rec.eachMessage(ctx, s.seqs(), func(r *Reader, m Message) {
		if r.message().IsLast() { // At CME, one sequence number has several messages, and counts once.
			result.Stretch.Messages++
		}
		finder.add(r, m)
		if own := r.OwnTime(); own != 0 {
			result.Earliest = min(result.Earliest, own)
			result.Latest = max(result.Latest, own)
		}
	})
	result.Disputes = finder.found
	rec.reportProgress(s.Last)
	return result, err
}

// eachMessage visits the stored messages of a short range, after Peek has returned them.
func (rec *Recording) eachMessage(ctx context.Context, seqs moldcast.Range, visit func(*Reader, Message)) error {
	for r := rec.reader(book.New(rec.cfg), Checkpoint{Seq: seqs.First}); r.Seq() < seqs.Next; r.Skip() {
		m, err := r.Peek()
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		if m.Hole == nil {
			visit(r, m)
		}
	}
	return ctx.Err()
}

func (s stretch) seqs() moldcast.Range { return moldcast.Range{First: s.First, Next: s.Last + 1} }

// stretchStep returns the number of messages from one stretch to the next. It follows the interval of the checkpoints,
// within bounds that keep the overlap a small share, and a stretch short.
func (rec *Recording) stretchStep() uint64 { return min(max(rec.Interval, 4*overlap), 1<<18) }

func (rec *Recording) stretchSize() uint64 { return rec.stretchStep() + overlap }

// stretches divides the stored messages into stretches. It counts stored messages instead of dividing the range, because
// the sequence numbers may jump far.
func (rec *Recording) stretches() (all []stretch) {
	for held := rec.view.Coverage(); len(held) > 0; held = withoutFirst(held, rec.stretchStep()) {
		s := stretch{First: held[0].First}
		for _, r := range held {
			n := min(r.Len(), rec.stretchSize()-s.Messages)
			if n == 0 {
				break
			}
			s.Messages += n
			s.Last = r.First + moldcast.Seq(n) - 1
		}
		all = append(all, s)
	}
	return all
}

// withoutFirst removes the first n sequence numbers from held, which it changes.
func withoutFirst(held []moldcast.Range, n uint64) []moldcast.Range {
	for len(held) > 0 && held[0].Len() <= n {
		n -= held[0].Len()
		held = held[1:]
	}
	if len(held) > 0 {
		held[0].First += moldcast.Seq(n)
	}
	return held
}

func (rec *Recording) timesFiles() []cache.File {
	return slices.DeleteFunc(cache.List(rec.view), func(f cache.File) bool { return f.Label != timesLabel })
}

func (rec *Recording) loadTimes() map[stretch]stretchTimes {
	known := map[stretch]stretchTimes{}
	for _, f := range rec.timesFiles() {
		var results []stretchTimes
		content, err := cache.Read(rec.view, f)
		if err != nil || json.Unmarshal(content, &results) != nil {
			continue // Its stretches are read again.
		}
		for _, r := range results {
			known[r.Stretch] = r
		}
	}
	return known
}

// storeTimes replaces the stored results with those for the current stretches.
func (rec *Recording) storeTimes(current []stretch, known map[stretch]stretchTimes) error {
	var results []stretchTimes
	file := cache.File{Label: timesLabel}
	for _, s := range current {
		if result, isKnown := known[s]; isKnown {
			results = append(results, result)
			file.Seq = s.Last + 1
		}
	}
	content, _ := json.Marshal(results) // It has only numbers.
	replaced := slices.DeleteFunc(rec.timesFiles(), func(old cache.File) bool { return old.Seq == file.Seq })
	if err := cache.Put(rec.view, file, content); err != nil {
		return err
	}
	for _, old := range replaced { // They are deleted last, so that a concurrent query always finds a file.
		cache.Remove(rec.view, old)
	}
	return nil
}
