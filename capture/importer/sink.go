package importer

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// maxEarlier is the number of earlier session names of a dated feed that are searched
// for a take that is still running. The names between are those of stray takes.
const maxEarlier = 8

// A sink opens the takes of a channel. They stay open until the import ends.
type sink struct{ *channel }

func (s sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	stored, err := s.load(id)
	if s.im.fail(err) != nil {
		return nil, arbiter.ErrUnwanted
	}
	return stored, nil
}

// place returns the channel and the feed of the recordings of a unit.
func (s sink) place(unit uint32) (channel string, f moldcast.Feed) {
	return s.feed.Channel(s.name, unit), s.feed.Feed(unit)
}

// takes lists the recordings that the current batch may continue or repeat, oldest first.
// In a dated feed, they began on a day of the batch, or were still running shortly before it.
func (s sink) takes(id arbiter.ID) (found []store.Ref, err error) {
	channel, f := s.place(id.Unit)
	a := s.archiveOf(id)
	if !s.feed.Dated() {
		takes, err := a.Takes(channel, id.Session)
		return slices.DeleteFunc(takes, func(ref store.Ref) bool { return s.hasOtherSpec(a, ref) }), err
	}
	inFile, earlier := map[moldcast.Session]bool{id.Session: true}, map[moldcast.Session]bool{}
	for midnight := range s.im.batch.days {
		inFile[s.feed.DateName(id.Unit, midnight)] = true
	}
	refs, err := a.Refs(channel)
	for _, ref := range slices.Backward(refs) {
		if !inFile[ref.Session] {
			if bytes.Compare(ref.Session[:], id.Session[:]) > 0 {
				continue
			}
			earlier[ref.Session] = true
			if len(earlier) > maxEarlier {
				continue
			}
		}
		v, err := a.View(ref)
		if err != nil {
			return nil, err
		}
		lastPacket := v.PacketTimes().To // A session of a week sends only heartbeats at night.
		running := lastPacket != 0 && time.Duration(s.offered-lastPacket) < continuity.NewDay
		if v.Feed().WithoutLoop() == f.WithoutLoop() && (inFile[ref.Session] || running) {
			found = append(found, ref)
		}
	}
	slices.Reverse(found)
	return found, err
}

// hasOtherSpec reports whether a recording must not be continued, because it is read with another spec.
func (s sink) hasOtherSpec(a *store.Archive, ref store.Ref) bool {
	v, err := a.View(ref)
	return err == nil && v.Feed().Spec != s.feed.Spec // Load reports the error.
}

// storeSchemas runs before the first message, so that an interrupted import can be decoded too.
func (s sink) storeSchemas() error {
	schemas, hasOwn := s.im.OwnSchemas[s.name]
	if !hasOwn {
		schemas = s.im.Schemas
	}
	return s.im.archive.StoreSchemas(s.name, s.feed.Feed(0).Venue().Name, schemas)
}

func (s sink) load(id arbiter.ID) (stored []arbiter.Stored, err error) {
	im := s.im
	if err := im.openArchive(); err != nil {
		return nil, err
	}
	if err := s.storeSchemas(); err != nil {
		return nil, err
	}
	a := s.archiveOf(id)
	refs, err := s.takes(id)
	refs = slices.DeleteFunc(refs, func(ref store.Ref) bool {
		v, err := a.View(ref) // Record reports the error.
		return err == nil && v.Activity().IsVoid()
	})
	if err != nil || len(refs) == 0 {
		return nil, err
	}
	isCaptured := func(ref store.Ref) bool { return im.byRef[ref] == nil && a.Loaded(ref).Activity().Writing }
	if i := slices.IndexFunc(refs, isCaptured); i >= 0 && remote.HasCapture(a, s.name) {
		return nil, s.divert(id, a.Loaded(refs[i]))
	}
	newest := refs[len(refs)-1]
	current, err := capture.CurrentTake(a, newest.Channel, newest.Session)
	if err != nil {
		return nil, err
	}
	if i := slices.Index(refs, current); i >= 0 {
		refs = append(slices.Delete(refs, i, i+1), current)
	}
	for _, ref := range refs {
		t := im.byRef[ref]
		if t == nil {
			rec, err := a.Record(ref)
			if err != nil {
				return nil, err
			}
			t = s.wrap(rec)
			s.controls.unread = append(s.controls.unread, t)
		}
		held := t.Held()
		history := t.history()
		history.Pruned = held.Floor
		held.Floor = 0 // Pruned messages reach Append, which counts them as duplicates.
		t.ignoreOutliers(&held, &history)
		v := t.View()
		stored = append(stored, arbiter.Stored{
			Writer: t, Session: ref.Session, Held: held, History: history,
			Senders: v.Senders().Addrs, StaleSenders: v.Senders().StaleSenders, SeqRegressions: t.seqRegressions(),
		})
	}
	return stored, nil
}

func (s sink) Create(id arbiter.ID, cause string) (merge.TakeWriter, error) {
	channel, f := s.place(id.Unit)
	name := id.Session
	previous, _ := capture.CurrentTake(s.archiveOf(id), channel, name) // Load has reported a failure already.
	rec, err := s.archiveOf(id).RecordNew(channel, name)
	if err != nil {
		s.im.fail(err)
		return nil, arbiter.ErrUnwanted
	}
	rec.SetFeed(f)
	rec.SetQuiet(s.feed.Quiet)
	if cause != "" && rec.Ref().Take > 1 {
		s.im.takeNotices.Do(func() {
			s.im.Log.Warn("NEW TAKE: the session name is used again, so a new recording begins",
				"channel", channel, "session", name, "take", rec.Ref().Take, "why", cause)
		})
	}
	const manyTakes = 8
	if rec.Ref().Take == manyTakes {
		s.im.report.notef("%s/%v has many takes; if they are the rounds of a snapshot loop, import it with --filter G:P --feed NAME%s", channel, name, feed.LoopSuffix)
	}
	t := s.wrap(rec)
	t.created = true
	t.used = true
	t.previous = s.im.byRef[previous]
	s.noteLaterRecording(t.Archive, rec.Ref(), id.Unit)
	return t, nil
}

// noteLaterRecording adds a note if a new recording of a dated feed may be the earlier part of a
// stored one. A recording cannot be extended backwards across a roll-over, or to an earlier date.
func (s sink) noteLaterRecording(a *store.Archive, created store.Ref, unit uint32) {
	if !s.feed.Dated() || s.feed.Counts == feed.CountsArrivals {
		return
	}
	horizon := s.offered + moldcast.Stamp(continuity.NewDay)
	for _, name := range slices.Compact([]moldcast.Session{created.Session, s.feed.DateName(unit, horizon)}) {
		refs, _ := a.Takes(created.Channel, name) // Load has reported a failure already.
		for _, ref := range refs {
			v, err := a.View(ref)
			isNew := s.im.byRef[ref] != nil && s.im.byRef[ref].created
			if err != nil || isNew {
				continue
			}
			if began, _ := timesOf(v); s.im.batch.files[0].began < began && began < horizon {
				s.im.report.notef("%v is earlier than %v and is stored separately, so messages that are missing between them "+
					"leave no hole; import the oldest file first", created, ref)
				return
			}
		}
	}
}

func (s sink) wrap(rec *store.Recording) *take {
	t := &take{Adapter: capture.Adapter{Recording: rec, Archive: rec.View().Archive()}, channel: s.channel, origin: new(origin)}
	rec.GiveWay(func() { t.isTakenOver.Store(true) })
	rec.SetTimestamps(s.im.Timestamps)
	t.had = everHeld(rec.View())
	t.ownTimes = listing.OwnTimes(rec.View())
	t.isOfCapture = listing.IsCaptured(rec.View())
	t.watched = store.Watched(rec.View())
	t.clocks = map[*file]fileClock{}
	s.im.takes = append(s.im.takes, t)
	s.im.byRef[rec.Ref()] = t
	return t
}

// A take is a recording that the import has opened.
type take struct {
	capture.Adapter
	channel  *channel
	result   Result
	origin   *origin   // of the last change
	origins  []*origin // of the files that may still add messages
	news     news
	created  bool  // by the current batch
	used     bool  // a packet belonged to it
	previous *take // the current take of the name when this one was created, or nil

	had         moldcast.Set // before the import, even if it is damaged
	refusals    int64        // its part of Report.Faults
	notedPruned bool
	isTakenOver atomic.Bool

	ownTimes    moldcast.Set   // before the import; see listing.OwnTimes
	isOfCapture bool           // likewise; see listing.IsCaptured
	watched     *store.TimeSet // likewise; see store.Watched
	clocks      map[*file]fileClock

	// The arbiter compares a waiting packet twice, at different times.
	waiting, accepted reader

	lines [moldcast.AnswerLine]uint8 // its own number for each line of the channel, plus 1; 0 if it has none yet
}

func (t *take) check(err error) {
	if t.isTakenOver.Load() {
		err = ErrTakenOver
	}
	if err != nil {
		t.channel.im.fail(fmt.Errorf("%v: %w", t.Ref(), err))
	}
}

func (t *take) history() merge.History {
	from, to := timesOf(t.View())
	return merge.History{From: from, To: to, Holds: t.holds, Place: t.place}
}

// timesOf returns the times of the first and the last message, or else that of the first control packet, or 0.
func timesOf(v *store.View) (from, to moldcast.Stamp) {
	if info := v.Info(); info.FirstTime != nil && info.LastTime != nil {
		return moldcast.StampOf(*info.FirstTime), moldcast.StampOf(*info.LastTime)
	}
	m, _ := v.Controls(0).Next()
	return m.Stamp, m.Stamp
}

func (t *take) holds(p *merge.Packet) bool {
	stored, err := t.View().Cursor(p.First).Next()
	return err == nil && stored.Time == p.Piece().Time && t.Compare(p.First, p.Msgs) == merge.Same
}

// place finds a datagram of a raw feed by its time. If it is new, it continues a take of this
// import on the same day, so that the files of a folder become one recording.
func (t *take) place(p *merge.Packet) moldcast.Seq {
	v := t.View()
	for p.First = 1; ; p.First++ {
		found, err := store.FirstWithin(v, moldcast.Range{First: p.First, Next: v.Extent().Next}, p.Stamp, p.Stamp+1)
		t.check(err)
		if found == 0 {
			break
		}
		p.First = found
		if t.holds(p) {
			return found
		}
	}
	if from, to := timesOf(v); t.used && to <= p.Stamp && from/day == p.Stamp/day {
		return v.Extent().Next
	}
	return 0
}

// line converts a line of the channel, because the take may have other groups.
func (t *take) line(number uint8) uint8 {
	if int(number) >= len(t.channel.groups) {
		return number
	}
	if t.lines[number] == 0 {
		groups := t.View().Groups()
		for n, group := range t.channel.groups[:number+1] {
			// The lower lines keep their order, unless they may carry only other units.
			if n == int(number) || t.channel.feed.Covers != feed.CoversUnit {
				t.lines[n] = lineIn(&groups, group) + 1
			}
		}
		t.SetLines(groups)
	}
	return t.lines[number] - 1
}

// AddSeqRegression stores d with the take's own number for its line.
func (t *take) AddSeqRegression(d moldcast.SeqRegression) {
	d.Line = t.line(d.Line)
	t.Adapter.AddSeqRegression(d)
}

// AddLineStats stores s with the take's own numbers for its lines. A file of messages
// does not show what the lines have delivered, and invented times show no lag.
func (t *take) AddLineStats(s measure.Second) {
	if !t.channel.im.batch.showsLines {
		return
	}
	for i, l := range s.Lines {
		s.Lines[i].Line = t.line(l.Line)
	}
	t.Adapter.AddLineStats(s)
}

// seqRegressions returns the stored sequence regressions with the channel's numbers for their lines.
func (t *take) seqRegressions() []moldcast.SeqRegression {
	seqRegressions, groups := t.View().Senders().SeqRegressions, t.View().Groups()
	for i, d := range seqRegressions {
		if int(d.Line) < len(groups) {
			seqRegressions[i].Line = lineIn(&t.channel.groups, groups[d.Line])
		}
	}
	return seqRegressions
}

func (t *take) Append(p moldcast.Piece) (int, error) {
	if err := t.channel.im.err; err != nil {
		return 0, err // A comparison may have failed.
	}
	t.used = true
	if line := t.line(p.Line); line != p.Line { // A write would delay the copy of p below.
		p.Line = line
	}
	if t.origin.file != t.channel.file() && t.addsTo(p.Range()) {
		if err := t.beginChange(); err != nil {
			return 0, err
		}
	}
	stored, err := t.Recording.Append(p)
	t.check(err)
	if stored > 0 {
		t.noteAdded(p.Range(), stored)
	}
	if err != nil {
		return stored, err
	}
	t.result.Messages += uint64(stored)
	t.result.Duplicates += uint64(p.Msgs.Len() - stored)
	if stored < p.Msgs.Len() {
		t.notePruned(p.First)
		t.compareClock(&p)
	}
	return stored, nil
}

// notePruned says once that messages are skipped because a prune has deleted them.
func (t *take) notePruned(first moldcast.Seq) {
	if !t.notedPruned && first < t.View().Joinable() {
		t.notedPruned = true
		t.channel.im.report.notef("%v: pruned messages count as duplicates, but are neither compared nor stored again; use another --channel to store them", t.Ref())
	}
}

// A reader speeds up comparisons with the disk that proceed in order.
type reader struct {
	cursor *store.Cursor
	piece  moldcast.Piece
}

// equal reports whether m is stored as one packet that begins at first.
func (r *reader) equal(v *store.View, first moldcast.Seq, m moldcast.Messages) bool {
	if r.piece.First != first {
		if r.cursor == nil || r.cursor.Seq() != first {
			r.cursor = v.Cursor(first)
		}
		r.piece, _ = r.cursor.Next() // The full comparison reports errors.
	}
	return r.piece.First == first && bytes.HasPrefix(r.piece.Msgs.Framed(), m.Framed())
}

func (t *take) compare(r *reader, first moldcast.Seq, m moldcast.Messages) compare.Comparison {
	if same, _ := t.View().CompareRecent(first, m); same == m.Len() || same == 0 && r.equal(t.View(), first, m) {
		return compare.Comparison{Same: m.Len()}
	}
	all := moldcast.Range{First: first, Next: first + moldcast.Seq(m.Len())}
	if part, stored := t.View().Covers(all); part == all && !stored {
		return compare.Comparison{}
	}
	c, err := compare.Messages(t.View(), first, m, true)
	t.check(err)
	return c
}

func (t *take) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	c := t.compare(&t.waiting, first, m)
	return merge.MatchOf(c.Same, c.Different)
}

// CompareRecent also reads the disk, so that no conflict passes as a duplicate.
func (t *take) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	c := t.compare(&t.accepted, first, m)
	return c.Same, c.Different
}

// Refuse reports the place in the file.
func (t *take) Refuse(p *merge.Packet) {
	c := t.compare(&t.accepted, p.First, p.Msgs)
	t.used = true
	t.result.Duplicates += uint64(c.Same)
	t.result.Conflicts += uint64(c.Different)
	reason := fmt.Sprintf("%v: message %d differs from the one in the archive", t.Ref(), c.At)
	switch {
	case c.Same == p.Msgs.Len():
		return
	case c.Different == 0:
		reason = fmt.Sprintf("%v: messages %v were not stored, because they follow a conflict or the End of Session", t.Ref(), p.Range())
	case c.Same+c.Different < p.Msgs.Len():
		reason += fmt.Sprintf(", so the rest of its packet (%v) may be missing", p.Range())
	}
	t.refusals++
	im := t.channel.im
	im.report.faultAt(im.files[p.File], Fault{Position: p.Origin.Pos, Frame: p.Origin.Frame, refusedBy: t}, reason)
}

// Room is always true, because Append waits for the disk.
func (t *take) Room(moldcast.Seq) bool { return true }

// Lose does nothing, because a later file may hold the range.
func (t *take) Lose(moldcast.Range, moldcast.HoleReason) {}

// SetCurrent does nothing, because importing an old file again must not make its
// take the current one. Close decides about new takes.
func (t *take) SetCurrent(bool) {}

func (t *take) Close(closed, next *merge.Take) {
	if !t.created {
		return
	}
	t.created = false
	t.Recording.SetCurrent(closed.IsCurrent())
	// A stray take replaces nothing: it is not current, and no take continues it.
	if t.previous != nil && (closed.IsCurrent() || next != nil) {
		t.previous.Supersede(t.Ref().String())
	}
}
