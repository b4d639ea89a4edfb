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

// A View reads one recording. [Archive.Load] returns it.
//
// The messages of a recording lie in up to three places, and move on while they are read:
//
//	Recording.Append ──▶ tail (memory) ── within 50 ms ──▶ journal ── seal ──▶ segment (local or uploaded)
//
// A View hides this. A message stays readable under its sequence number while it moves, because it enters the next place
// before it leaves the previous one. A message whose last copy is damaged becomes a hole, and is never served.
//
// Use [View.Cursor] or [View.Scan] to read packets in order, [View.Append] to answer a request, and [View.Info] for the
// description and the verdict. A View shows at once what this Archive appends, and shows the work of other processes after
// [View.Refresh].
//
// It is safe for concurrent use, and valid until the Archive is closed. Most methods answer from memory. Those that may use
// the disk return an error, or say so.
type View struct {
	env           *viewEnv // what all Views of the archive share, such as the caches
	ref           Ref
	name          string        // ref.String()
	lastSegment   atomic.Uint64 // the highest number of a segment that this directory has sealed for it
	lastJournal   atomic.Uint64 // the highest number of a journal that has had a part of it
	isUsed        atomic.Bool   // set by each load, and cleared by Resident.UnloadIdle
	firstFromLine atomic.Uint64 // the number of the first message, once a read has shown that it was received live; see mayReachBack

	// Only methods of View take mu. It is on the path of a datagram, so it is never
	// held during I/O.
	mu    sync.Mutex
	state viewState // its ledger tracks which sequence numbers are stored, missing, pruned or in doubt
}

func newView(env *viewEnv, r Ref) *View {
	return &View{env: env, ref: r, name: r.String(), state: viewState{Sealed: new(Sealed)}}
}

// newPrivateView returns a View of only the given segments. The Archive does not know it, so it is never refreshed.
func newPrivateView(env *viewEnv, r Ref, s Sealed) *View {
	v := newView(env, r)
	v.replace(func(Sealed) Sealed { return s })
	return v
}

// locked runs fn with the mutex held. Other types, such as a run or a Recording, reach the state only in this way. The
// function must not do I/O, or call a method that takes the mutex.
func (v *View) locked(fn func(*viewState)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fn(&v.state)
}

// fileSet returns the segments that the recording has now, and its runs, which are its parts of the unsealed journals. The
// caller may use the lists without the mutex.
func (v *View) fileSet() fileSet {
	v.mu.Lock()
	defer v.mu.Unlock()
	return fileSet{v.state.segments, v.state.runs}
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

// Activity says whether a recording is being written, and how recent it is. It is much cheaper than an Info. A server uses it
// to choose among the recordings that have the same session name.
type Activity struct {
	Local      bool           // this Archive has an open Recording of it
	Writing    bool           // this or another process has one, even if the session has ended
	Superseded bool           // another take answers the requests for this session; see Recording.SetCurrent
	FirstTime  moldcast.Stamp // time of the oldest message, or 0
	LastTime   moldcast.Stamp // time of the newest message, or 0
	Blank      bool           // nothing at all is stored yet, not even its feed
	moldcast.Provenance
}

// Activity reports whether the recording is written, and how recent it is.
func (v *View) Activity() Activity {
	v.mu.Lock()
	defer v.mu.Unlock()
	st := &v.state
	return Activity{
		Local: st.writing != nil, Writing: st.isWritten(), Superseded: st.ledger.NotCurrent,
		FirstTime: st.ledger.Bounds.From, LastTime: st.ledger.Bounds.To, Provenance: st.provenance(),
		Blank: st.ledger.Revision == 0 && st.ledger.HighWaterMark() == 0,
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

// Coverage lists the ranges of the messages that can be read, in order.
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
	for hole := range v.state.ledger.EachHole {
		// A hole may still be filled if no writer has given it up, and the recording has a writer.
		hole.Awaited = v.state.ledger.IsUnexplained(hole) && v.state.isWritten()
		if !yield(hole) {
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

// Settled returns the first missing message that a writer still requests, or else one past the highest stored message. Below
// the result, each message is stored or given up, so a reader in order has nothing to wait for.
func (v *View) Settled() moldcast.Seq {
	v.mu.Lock()
	defer v.mu.Unlock()
	head := v.state.ledger.Head()
	for hole := range v.eachHole {
		if hole.Awaited {
			return min(head, hole.Range.First)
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

// Joinable returns the sequence after the highest pruned message, or 0 if none is pruned. A reader that begins there or later
// meets no pruned range.
func (v *View) Joinable() moldcast.Seq {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.ledger.Pruned.Bounds().Next
}

// Ended returns one past the last message of the session. ok is false until the sender's End of Session is recorded.
func (v *View) Ended() (end moldcast.Seq, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.state.ledger.Ended() {
		return 0, false
	}
	return v.state.ledger.End, true
}

// Feed returns the framing, which is the venue's format of the packets from which the messages came.
func (v *View) Feed() moldcast.Feed {
	v.mu.Lock()
	defer v.mu.Unlock()
	f := v.state.ledger.Feed
	f.Name = cmp.Or(f.Name, moldcast.DefaultFeed)
	return f
}

// InChannel reports whether the recording belongs to the named channel, or to one of its units. A unit is a part of a feed
// with its own numbers, so "cboe.3" is in "cboe". A copy of a single line is not a unit.
func (v *View) InChannel(name string) bool {
	suffix, ok := strings.CutPrefix(v.ref.Channel, name)
	if !ok || suffix == "" {
		return ok
	}
	f := v.Feed()
	unit, hasUnit := strings.CutPrefix(suffix, ".")
	feedHasUnits := f.Name != moldcast.DefaultFeed && !f.LineCopy
	// A feed that is recorded line by line has a letter in place of the number: unit 1 is "A".
	return hasUnit && feedHasUnits && (unit == strconv.Itoa(int(f.Unit)) || unit == moldcast.LineName(int(f.Unit)-1))
}

// Senders says which addresses have sent a recording. Each list has at most 16 elements.
type Senders struct {
	Addrs          []netip.Addr             // the addresses that have sent messages
	StaleSenders   []moldcast.StaleSender   // those that the feed has left, and that keep sending heartbeats
	SeqRegressions []moldcast.SeqRegression // those that have announced a number below the stored messages
}

// Senders returns a copy of what was recorded about the senders of the recording.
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

// Held returns what a capture or a repair must know to continue the recording, such as its head, its holes and the times
// around them. It reads the disk only for times that the index does not have.
func (v *View) Held() (held moldcast.Held) {
	var coverage []moldcast.Range
	var head moldcast.Seq
	var latest, began, lastPruned moldcast.Stamp
	v.locked(func(st *viewState) {
		held = st.ledger.Resume()
		began = st.captureBegan()
		lastPruned = st.prunedControls.Last // Of pruned heartbeats, only this time remains.
		head = st.ledger.Head()
		// Without a stored message, the last one that a full disk has refused gives the time.
		latest = cmp.Or(st.ledger.Bounds.To, st.ledger.RefusedTime)
		coverage = slices.Clone(st.ledger.Held.Ranges())
	})
	ledger.SetNeighbourTimes(&held, coverage, v.timeOf)
	// HeadTime is the time of the highest message. A recording that has begun needs such a time even without a stored message,
	// or the next day would look like its continuation.
	if held.HeadTime == 0 && held.First != 0 {
		held.HeadTime = cmp.Or(latest, v.PacketTimes().To, began, lastPruned)
	}
	// The index has only the latest time of a range. If the packets were stamped by another clock than the host's, such as
	// that of a switch, that clock may have stepped back. The latest time is then not that of the highest message, which the
	// caller needs. So that message is read.
	hasOtherClock := func(f File) bool { return f.Timestamps != nil }
	if slices.ContainsFunc(slices.Collect(v.Files()), hasOtherClock) {
		highest, _ := v.Cursor(head - 1).Next() // After an error, the time from the index remains.
		held.HeadTime = cmp.Or(highest.Time, held.HeadTime)
	}
	return held
}

// DiscontinuitiesIn returns the bounds of the discontinuities that have a message in r, or the zero range. A discontinuity is
// a place where the sender may have restarted unseen. It counts until it is proved harmless, even if a user has accepted it.
// Its range includes the neighbours of the messages in doubt.
func (v *View) DiscontinuitiesIn(r moldcast.Range) (bounds moldcast.Range) {
	v.locked(func(st *viewState) { bounds = st.ledger.Doubts.DiscontinuitiesIn(r) })
	return bounds
}

// UpToDiscontinuity returns the leading part of r that is known to have no restart of the sender within it. It has at most one
// message of each possible restart, and it is empty only if r is.
//
// A discontinuity is stored before its messages. So call UpToDiscontinuity and DiscontinuitiesIn after reading the messages.
func (v *View) UpToDiscontinuity(r moldcast.Range) (part moldcast.Range) {
	v.locked(func(st *viewState) { part = st.ledger.Doubts.UpToDiscontinuity(r) })
	return part
}

// RefsOf names some recordings.
func RefsOf(views []*View) (refs []Ref) {
	for _, v := range views {
		refs = append(refs, v.ref)
	}
	return refs
}
