package books

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/store/cache"
)

const (
	setbacksLabel = "setbacks"

	maxLate     = witnesses / 2 // After more late messages, the times before them may be the wrong ones.
	maxSetbacks = 256           // of a stretch; further ones widen the last
)

// A Setback is a place where the venue's times go back for more than one message.
// A reader that has stopped before it, at a time that it covers, may lack messages.
type Setback struct {
	Seq      moldcast.Seq   // the first late message
	From, To moldcast.Stamp // the times that occur again, both included
}

// Repeating returns the first setback that covers a time in the range [from, to).
func Repeating(setbacks []Setback, from, to moldcast.Stamp) (_ Setback, found bool) {
	for _, s := range setbacks {
		if max(s.From, from) <= min(s.To, to-1) {
			return s, true
		}
	}
	return Setback{}, false
}

// A stretch is a part of a recording that is searched at once. It reaches into the next
// one, because the messages around a setback decide about it.
type stretch struct {
	First, Last moldcast.Seq
	Messages    uint64 // So a repair makes it another stretch.
}

// searched is the result for a stretch. The cache has a list of them as JSON.
type searched struct {
	Stretch  stretch
	Setbacks []Setback `json:",omitempty"`
}

// Setbacks returns those from a sequence on, in order. The first call reads the rest of the recording.
// It stores the results beside the checkpoints, also if ctx ends.
func (rec *Recording) Setbacks(ctx context.Context, from moldcast.Seq) (found []Setback, err error) {
	known := rec.loadSearched()
	all := rec.stretches()
	stored := len(known)
	store := func() {
		if len(known) > stored && rec.NotStored == nil {
			rec.NotStored = rec.storeSearched(all, known)
			rec.SearchStored = rec.NotStored == nil
			stored = len(known)
		}
	}
	defer store()
	for _, s := range all {
		setbacks, isKnown := known[s]
		if !isKnown && s.Last >= from {
			times, err := rec.readTimes(ctx, s)
			if err != nil {
				return nil, err
			}
			setbacks = times.setbacks(int(rec.stretchStep()))
			// The last stretch may still grow, and a damaged one may be repaired.
			if uint64(len(times.list)) == rec.stretchSize() {
				known[s] = setbacks
			}
		}
		if !rec.SearchStored {
			store() // The caller learns early whether it may interrupt the search.
		}
		found = append(found, setbacks...)
	}
	return slices.DeleteFunc(found, func(s Setback) bool { return s.Seq < from }), nil
}

// stretchStep returns the number of messages from one stretch to the next.
func (rec *Recording) stretchStep() uint64 { return min(max(rec.Interval, 8*maxLate), 1<<18) }

func (rec *Recording) stretchSize() uint64 { return rec.stretchStep() + 2*maxLate }

// stretches divides the stored messages. It counts them, because sequences may jump.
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

// withoutFirst removes n sequences. It changes held.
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

// A timeline has the own times of consecutive messages.
type timeline struct {
	list     []timed
	disorder moldcast.Stamp
}

type timed struct {
	seq  moldcast.Seq
	time moldcast.Stamp // for a message without a time, that of its predecessor
}

func (rec *Recording) readTimes(ctx context.Context, s stretch) (timeline, error) {
	t := timeline{list: make([]timed, 0, s.Messages), disorder: rec.disorder()}
	books := book.New(rec.cfg)
	var m book.Message
	last := moldcast.Stamp(math.MaxInt64) // The time before the stretch is unknown, and may be any.
	for c := rec.view.Scan(s.First); c.Seq() <= s.Last; {
		block, err := c.NextBlock()
		if err == io.EOF {
			break
		}
		if _, isHole := errors.AsType[*moldcast.HoleError](err); err != nil && !isHole {
			return t, err
		}
		for i := range block {
			p := &block[i]
			for seq, rest := p.First, p.Msgs; rest.Len() > 0 && seq <= s.Last; seq++ {
				books.Decode(&m, rest.Next(), seq, p)
				if m.Time != 0 {
					last = m.Time
				}
				t.list = append(t.list, timed{seq, last})
			}
		}
	}
	rec.reportProgress(s.Last)
	return t, ctx.Err()
}

// setbacks returns those that begin in the n messages after the first.
func (t timeline) setbacks(n int) (found []Setback) {
	for i := 1; i < len(t.list) && i <= n; i++ {
		if t.list[i].time >= t.list[i-1].time-t.disorder {
			continue
		}
		s, late := t.setbackAt(i)
		switch {
		case late == 1:
		case len(found) < maxSetbacks:
			found = append(found, s)
		default:
			last := &found[len(found)-1]
			*last = Setback{Seq: s.Seq, From: min(s.From, last.From), To: max(s.To, last.To)}
		}
	}
	return found
}

// setbackAt follows the times from a late message until they have caught up.
func (t timeline) setbackAt(first int) (s Setback, late int) {
	before, began := t.list[first-1].time, t.list[first].time
	isLate := func(i int) bool { return t.list[i].time < before-t.disorder }
	s = Setback{Seq: t.list[first].seq, From: began}
	for i := first; i < len(t.list) && late <= maxLate; i++ {
		if !isLate(i) && !isLate(i-1) { // One message alone may have a wrong time.
			break
		}
		if !isLate(i) {
			continue
		}
		late++
		own := t.list[i].time
		s.To = max(s.To, own+t.disorder)
		if own >= began-t.disorder { // An earlier time begins a setback of its own.
			s.From = min(s.From, own)
		}
	}
	if late > maxLate {
		s.To = before - 1
	}
	return s, late
}

func (rec *Recording) searchFiles() []cache.File {
	return slices.DeleteFunc(cache.List(rec.view), func(f cache.File) bool { return f.Label != setbacksLabel })
}

func (rec *Recording) loadSearched() map[stretch][]Setback {
	known := map[stretch][]Setback{}
	for _, f := range rec.searchFiles() {
		var results []searched
		content, err := cache.Read(rec.view, f)
		if err != nil || json.Unmarshal(content, &results) != nil {
			continue // Its stretches are searched again.
		}
		for _, r := range results {
			known[r.Stretch] = r.Setbacks
		}
	}
	return known
}

// storeSearched replaces the stored results with those for the current stretches.
func (rec *Recording) storeSearched(current []stretch, known map[stretch][]Setback) error {
	var results []searched
	file := cache.File{Label: setbacksLabel}
	for _, s := range current {
		if setbacks, isKnown := known[s]; isKnown {
			results = append(results, searched{s, setbacks})
			file.Seq = s.Last + 1
		}
	}
	for _, old := range rec.searchFiles() {
		cache.Remove(rec.view, old)
	}
	content, err := json.Marshal(results)
	if err != nil {
		return err
	}
	return cache.Put(rec.view, file, content)
}
