package store

import (
	"cmp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/moldcast"
)

// View reads one recording from memory, journals and segments. It shows what
// this Archive appends at once, and what other processes do after a Refresh.
// It is safe for concurrent use and valid until the Archive is closed. Only
// methods that return an error use the disk.
type View struct {
	archive     *Archive
	ref         Ref
	manifest    manifest
	lastSegment atomic.Uint64 // the highest number of a segment

	mu     sync.Mutex // on the path of a datagram, so never held during I/O
	ledger ledger
	tail   tail
	files
	places           places
	recording        *Recording // nil unless this Archive writes it
	writtenElsewhere bool
	hold             *Hold
	manifestErr      error
}

// files are the places where a recording is stored. The slices are replaced and
// never changed.
type files struct {
	segments []*segment // by number, without removed ones
	runs     []*run     // that are not sealed
	sources  []*source  // of a recording in a bucket, by rank
}

func newView(a *Archive, r Ref) *View {
	return &View{archive: a, ref: r, manifest: manifest{
		segments:  map[uint64]*segment{},
		snapshots: map[moldcast.Seq]*storedSnapshot{},
		unlisted:  map[uint64]bool{},
	}}
}

func (v *View) contents() files {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.files
}

// Refresh reads what other processes have added to the recording or removed.
func (v *View) Refresh() error {
	journals, err := v.archive.listJournals()
	if err != nil {
		return err
	}
	for _, j := range journals {
		if j.table().holds(v.ref) {
			if err := j.scan(); err != nil {
				return err
			}
		}
	}
	return v.load()
}

// load completes a refresh after the journals were scanned.
func (v *View) load() error {
	err := v.readManifest()
	claimed := !v.Activity().Local && v.archive.dir.claimed(v.ref.dir())
	v.mu.Lock()
	v.writtenElsewhere = claimed && v.recording == nil
	v.mu.Unlock()
	v.archive.addLoaded(v)
	return err
}

// attach begins the run of the recording in a journal.
func (v *View) attach(j *journal) *run {
	r := &run{view: v, journal: j, index: newIndex(), durable: maxSeq}
	r.stats.statistics = newStatistics()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.runs = append(slices.Clip(v.runs), r)
	return r
}

// attachScanned is attach for a run that may have been sealed already.
func (v *View) attachScanned(j *journal) *run {
	r := v.attach(j)
	_ = v.readManifest() // The next load reports an error.
	if s := v.segment(j.number); s != nil && s.replaces(r) {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.detach(r)
	}
	return r
}

// detach ends the use of a run. The caller holds the mutex.
func (v *View) detach(r *run) {
	r.sealed = true
	v.runs = slices.DeleteFunc(slices.Clone(v.runs), func(o *run) bool { return o == r })
}

// abandon ends the use of a run whose journal was removed. If no segment has
// replaced the run, its messages become holes.
func (v *View) abandon(r *run) {
	var lost []moldcast.Range
	v.mu.Lock()
	if !r.sealed {
		lost = slices.Clone(r.held.Ranges())
	}
	v.mu.Unlock()
	r.markDamaged(lost)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.detach(r)
}

// recount finds out which messages of r are still held after one copy was
// damaged or removed. The caller holds the mutex.
func (v *View) recount(r moldcast.Range) {
	l := &v.ledger
	l.held.Remove(r)
	for _, p := range v.places.near(r) {
		for part := range parts(&p.segment.damaged, p.seqs().Intersect(r), false) {
			l.held.Add(part)
		}
	}
	for _, run := range v.runs {
		for part := range parts(&run.held, r, true) {
			l.held.Add(part)
		}
	}
}

// loseCopy notes that one copy of r is damaged. The caller holds the mutex.
func (v *View) loseCopy(r moldcast.Range) {
	v.ledger.addDamaged(r)
	v.recount(r)
	for part := range parts(&v.ledger.held, r, false) {
		v.ledger.synced.Remove(part)
	}
}

// pruneCopy notes that one copy of r was removed. The caller holds the mutex.
func (v *View) pruneCopy(r moldcast.Range) {
	v.recount(r)
	for part := range parts(&v.ledger.held, r, false) {
		v.ledger.pruned.Add(part)
		v.ledger.damaged.Remove(part)
		v.ledger.addSynced(part)
	}
}

func (v *View) logDamage(file string, r moldcast.Range) {
	v.archive.opts.Log.Error("stored messages are damaged; repair can replace them", "session", v.ref, "file", file, "range", r)
}

// Archive returns the archive of the recording.
func (v *View) Archive() *Archive { return v.archive }

// Ref names the recording.
func (v *View) Ref() Ref { return v.ref }

// Activity ranks recordings that have the same session name.
type Activity struct {
	Local      bool           // this Archive has an open Recording of it
	Writing    bool           // this or another process has one, even if the session has ended
	Superseded bool           // another take answers for its name; see Recording.SetCurrent
	FirstTime  moldcast.Stamp // time of the oldest message, or 0
	LastTime   moldcast.Stamp // time of the newest message, or 0
}

// Activity reports whether the recording is written, and how recent it is.
func (v *View) Activity() Activity {
	v.mu.Lock()
	defer v.mu.Unlock()
	local := v.recording != nil
	return Activity{
		Local: local, Writing: local || v.writtenElsewhere, Superseded: v.ledger.NotCurrent,
		FirstTime: v.ledger.bounds.From, LastTime: v.ledger.bounds.To,
	}
}

// Bounds returns the first sequence and one past the highest stored message.
// Both are 0 for an empty recording.
func (v *View) Bounds() (first, head moldcast.Seq) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.ledger.first(), v.ledger.head()
}

// Covers returns the leading part of r that is entirely stored or entirely not
// stored. Pruned messages count as stored.
func (v *View) Covers(r moldcast.Range) (part moldcast.Range, stored bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.ledger.covers(r)
}

// Coverage lists the ranges that are held, in order.
func (v *View) Coverage() []moldcast.Range {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.ledger.held.Ranges())
}

// Holes lists the missing ranges in order. Damage in a segment is included once
// a read or Verify has found it.
func (v *View) Holes() []moldcast.Hole {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(v.eachHole)
}

// eachHole is ledger.eachHole for a caller that holds the mutex. It releases the
// mutex now and then, so that very many holes do not delay Append.
func (v *View) eachHole(yield func(moldcast.Hole) bool) {
	const holesPerLock = 256
	n := 0
	for h := range v.ledger.eachHole {
		if !yield(h) {
			return
		}
		if n++; n%holesPerLock == 0 {
			v.mu.Unlock()
			runtime.Gosched()
			v.mu.Lock()
		}
	}
}

// Pruned lists the ranges that retention has removed, in order.
func (v *View) Pruned() []moldcast.Range {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.ledger.pruned.Ranges())
}

// Joinable returns the sequence after the highest pruned message, or 0.
func (v *View) Joinable() moldcast.Seq {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.ledger.pruned.Bounds().Next
}

// Ended returns one past the last message if there is an End of Session.
func (v *View) Ended() (end moldcast.Seq, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.ledger.ended() {
		return 0, false
	}
	return v.ledger.End, true
}

// Feed says from which packets the messages came.
func (v *View) Feed() moldcast.Feed {
	v.mu.Lock()
	defer v.mu.Unlock()
	f := v.ledger.Feed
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
	f, unit := v.Feed(), suffix[1:]
	return suffix[0] == '.' && f.Name != moldcast.DefaultFeed && !f.LineCopy &&
		(unit == strconv.Itoa(int(f.Unit)) || unit == moldcast.LineName(int(f.Unit)-1))
}

// Groups lists the multicast groups of the lines, if they are known.
func (v *View) Groups() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return append([]string{}, v.ledger.Groups...)
}
