package store

import (
	"cmp"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// View reads one recording from memory, journals and segments. It shows what
// this Archive appends at once, and what other processes do after a Refresh.
// It is safe for concurrent use and valid until the Archive is closed. Only
// methods that return an error use the disk.
type View struct {
	env         *viewEnv
	ref         Ref
	name        string        // of ref
	lastSegment atomic.Uint64 // the highest number of a segment of rank 0
	lastJournal atomic.Uint64 // the highest number of a journal with a run
	isUsed      atomic.Bool   // see UnloadIdle
	firstOfLine atomic.Uint64 // the first message, once a holdSearch has read that a line has delivered it

	// Only methods of View take mu. It is on the path of a datagram, so it is never
	// held during I/O.
	mu    sync.Mutex
	state viewState
}

func newView(env *viewEnv, r Ref) *View {
	return &View{env: env, ref: r, name: r.String(), state: viewState{Sealed: new(Sealed)}}
}

// newPrivateView returns a View of some segments that is in no Registry, so it never gains others.
func newPrivateView(env *viewEnv, r Ref, s Sealed) *View {
	v := newView(env, r)
	v.replace(func(Sealed) Sealed { return s })
	return v
}

// locked runs fn with the mutex held. The parts of a recording, such as its runs and its
// Recording, reach the holdings only in this way.
func (v *View) locked(fn func(*viewState)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fn(&v.state)
}

func (v *View) contents() files {
	v.mu.Lock()
	defer v.mu.Unlock()
	return files{v.state.segments, v.state.runs}
}

// Refresh reads what other processes have added to the recording or removed.
func (v *View) Refresh() error { return v.env.owner.refresh(v) }

func (v *View) logDamage(file string, r moldcast.Range) {
	v.env.opts.Log.Error("stored messages are damaged; run `moldtape verify`, and then `moldtape repair`", "recording", v.ref, "file", file, "range", r)
}

// String returns the name of the recording, such as "itch/DAY1" or "itch/DAY1@2".
func (v *View) String() string { return v.name }

// Ref names the recording.
func (v *View) Ref() Ref { return v.ref }

// Activity ranks recordings that have the same session name.
type Activity struct {
	Local      bool           // this Archive has an open Recording of it
	Writing    bool           // this or another process has one, even if the session has ended
	Superseded bool           // another take answers for its name; see Recording.SetCurrent
	FirstTime  moldcast.Stamp // time of the oldest message, or 0
	LastTime   moldcast.Stamp // time of the newest message, or 0
	Blank      bool           // nothing at all is stored yet, not even its feed
	moldcast.Provenance
}

// Activity reports whether the recording is written, and how recent it is.
func (v *View) Activity() Activity {
	v.mu.Lock()
	defer v.mu.Unlock()
	h := &v.state
	return Activity{
		Local: h.writing != nil, Writing: h.isWritten(), Superseded: h.ledger.NotCurrent,
		FirstTime: h.ledger.Bounds.From, LastTime: h.ledger.Bounds.To, Provenance: h.provenance(),
		Blank: h.ledger.Revision == 0 && h.ledger.HighWaterMark() == 0,
	}
}

// Bounds returns the first sequence and one past the highest stored message.
// Both are 0 for an empty recording.
func (v *View) Bounds() (first, head moldcast.Seq) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.ledger.FirstRetained(), v.state.ledger.Head()
}

// Covers returns the leading part of r that is entirely stored or entirely not
// stored. Pruned messages count as stored.
func (v *View) Covers(r moldcast.Range) (part moldcast.Range, stored bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.ledger.Covers(r)
}

// Coverage lists the ranges that are held, in order.
func (v *View) Coverage() []moldcast.Range {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.state.ledger.Held.Ranges())
}

// Holes lists the missing ranges in order. Damage in a segment is included once
// a read or a Check has found it. The result is never nil.
func (v *View) Holes() []moldcast.Hole {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.AppendSeq([]moldcast.Hole{}, v.eachHole)
}

// eachHole is Ledger.EachHole for a caller that holds the mutex. It releases the
// mutex now and then, so that very many holes do not delay Append.
func (v *View) eachHole(yield func(moldcast.Hole) bool) {
	const holesPerLock = 256
	n := 0
	for h := range v.state.ledger.EachHole {
		h.Awaited = v.state.ledger.IsUnexplained(h) && v.state.isWritten()
		if !yield(h) {
			return
		}
		n++
		if n%holesPerLock == 0 {
			v.mu.Unlock()
			runtime.Gosched()
			v.mu.Lock()
		}
	}
}

// Settled returns the first message that a writer still requests, or else the head of Bounds.
func (v *View) Settled() moldcast.Seq {
	v.mu.Lock()
	defer v.mu.Unlock()
	head := v.state.ledger.Head()
	for h := range v.eachHole {
		if h.Awaited {
			return min(head, h.Range.First)
		}
	}
	return head
}

// Pruned lists the ranges that retention has removed, in order.
func (v *View) Pruned() []moldcast.Range {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.state.ledger.Pruned.Ranges())
}

// Joinable returns the sequence after the highest pruned message, or 0.
func (v *View) Joinable() moldcast.Seq {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.ledger.Pruned.Bounds().Next
}

// Ended returns one past the last message if there is an End of Session.
func (v *View) Ended() (end moldcast.Seq, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.state.ledger.Ended() {
		return 0, false
	}
	return v.state.ledger.End, true
}

// Feed says from which packets the messages came.
func (v *View) Feed() moldcast.Feed {
	v.mu.Lock()
	defer v.mu.Unlock()
	f := v.state.ledger.Feed
	f.Name = cmp.Or(f.Name, moldcast.DefaultFeed)
	return f
}

// InChannel reports whether the recording belongs to the named channel, or to one
// of its units. A copy of a line is not a unit.
func (v *View) InChannel(name string) bool {
	suffix, ok := strings.CutPrefix(v.ref.Channel, name)
	if !ok || suffix == "" {
		return ok
	}
	f := v.Feed()
	unit, hasUnit := strings.CutPrefix(suffix, ".")
	feedHasUnits := f.Name != moldcast.DefaultFeed && !f.LineCopy
	return hasUnit && feedHasUnits && (unit == strconv.Itoa(int(f.Unit)) || unit == moldcast.LineName(int(f.Unit)-1))
}

// Senders says which addresses have sent a recording. Each list has at most 16 elements.
type Senders struct {
	Addrs          []netip.Addr             // see Recording.AddSender
	StaleSenders   []moldcast.StaleSender   // see Recording.AddStaleSender
	SeqRegressions []moldcast.SeqRegression // see Recording.AddSeqRegression
}

// Senders returns a copy of what was recorded about them.
func (v *View) Senders() Senders {
	v.mu.Lock()
	defer v.mu.Unlock()
	l := &v.state.ledger
	return Senders{Addrs: slices.Clone(l.Senders), StaleSenders: slices.Clone(l.StaleSenders), SeqRegressions: slices.Clone(l.SeqRegressions)}
}

// Groups lists the multicast groups of the lines, if they are known.
func (v *View) Groups() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return append([]string{}, v.state.ledger.Groups...)
}

// Extent returns the range from the first message of the recording to its last
// one. Unlike Bounds, it includes the last messages if they are missing.
func (v *View) Extent() moldcast.Range {
	v.mu.Lock()
	defer v.mu.Unlock()
	return moldcast.Range{First: v.state.ledger.FirstRetained(), Next: v.state.ledger.HighWaterMark()}
}

// Held returns what a capture or repair continues from. It reads the disk only
// for the times of the messages next to damaged ones.
func (v *View) Held() (held moldcast.Held) {
	var coverage []moldcast.Range
	var head moldcast.Seq
	var latest, began moldcast.Stamp
	v.locked(func(h *viewState) {
		held = h.ledger.Resume()
		began = h.captureBegan()
		head = h.ledger.Head()
		latest = cmp.Or(h.ledger.Bounds.To, h.ledger.RefusedTime)
		coverage = slices.Clone(h.ledger.Held.Ranges())
	})
	ledger.SetNeighbourTimes(&held, coverage, v.timeOf)
	if held.HeadTime == 0 && held.First != 0 { // Even without a stored message, the next day must not look like a continuation.
		held.HeadTime = cmp.Or(latest, v.PacketTimes().To, began)
	}
	// The index has the latest time of a range. After a step of a switch's clock, Skew belongs to another one.
	if slices.ContainsFunc(slices.Collect(v.Files()), func(f File) bool { return f.Timestamps != nil }) {
		highest, _ := v.Cursor(head - 1).Next() // After an error, the index counts.
		held.HeadTime = cmp.Or(highest.Time, held.HeadTime)
	}
	return held
}

// DiscontinuitiesIn returns the bounds of the possible restarts that have a message in r, or the zero range.
// A discontinuity counts until it is proved, even if it is accepted. It includes the neighbours of its messages in doubt.
func (v *View) DiscontinuitiesIn(r moldcast.Range) (bounds moldcast.Range) {
	v.locked(func(h *viewState) { bounds = h.ledger.Doubts.DiscontinuitiesIn(r) })
	return bounds
}

// UpToDiscontinuity returns the leading part of r that is known to be of one take. It has at most one
// message of each possible restart, and it is empty only if r is.
//
// A discontinuity is stored before its messages. So call UpToDiscontinuity and DiscontinuitiesIn after reading the messages.
func (v *View) UpToDiscontinuity(r moldcast.Range) (part moldcast.Range) {
	v.locked(func(h *viewState) { part = h.ledger.Doubts.UpToDiscontinuity(r) })
	return part
}

// RefsOf names some recordings.
func RefsOf(views []*View) (refs []Ref) {
	for _, v := range views {
		refs = append(refs, v.ref)
	}
	return refs
}
