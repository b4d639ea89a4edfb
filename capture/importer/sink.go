package importer

import (
	"bytes"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// A dated feed has no session names, so its recordings are named after the day on which they began. maxEarlier is how many
// earlier names are searched for a recording that is still running. One is not enough, because isolated packets may have begun
// recordings with later names.
const maxEarlier = 8

// A sink opens the recordings of an imported channel for its arbiter, which merges the redundant lines of the feed. The arbiter
// calls Load for the first packet of a session, and Create to begin a take (one recording of the session; a sender that restarts
// its numbers begins another).
//
// A live capture continues only the current take. But a file may be old, or imported for the second time. So Load returns
// every stored take that the packets may continue or repeat, and the arbiter chooses among them. The takes stay open until the
// import ends.
//
// A recording has only one writer. So a session that a running capture writes is diverted to a temporary archive, from which the
// capture's recording is repaired at the end (beside.go). s.archiveOf returns the real or the temporary archive accordingly.
//
// s.im is the state of the whole import. im.byRef has the takes that it has opened, and im.fail keeps the first error of the
// archive, which ends the import; the arbiter only learns that the session is unwanted. Several methods load a recording with
// store.FilesOnly, which skips the comparison with the audit log, because they need only its feed, its times or its state.
type sink struct{ *channel }

func (s sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	stored, err := s.load(id)
	if s.im.fail(err) != nil {
		return nil, arbiter.ErrUnwanted
	}
	return stored, nil
}

// channelAndFeed returns the channel and the feed of the recordings of a unit, which is a partition with its own numbers.
func (s sink) channelAndFeed(unit uint32) (channel string, f moldcast.Feed) {
	return s.feed.Channel(s.name, unit), s.feed.Feed(unit)
}

// takes lists the recordings that the files being read (the batch) may continue or repeat, oldest first. Usually these are the
// takes of the session. In a dated feed they are the takes that began on a day of the batch, or were still running shortly
// before it.
func (s sink) takes(id arbiter.ID) (found []store.Ref, err error) {
	channel, f := s.channelAndFeed(id.Unit)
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
		if s.im.trial != nil { // It knows only the first days of its file, but the archive has nothing from another file.
			inFile[ref.Session] = true
		}
		if !inFile[ref.Session] {
			if isLater := bytes.Compare(ref.Session[:], id.Session[:]) > 0; isLater {
				continue
			}
			earlier[ref.Session] = true
			if len(earlier) > maxEarlier {
				continue
			}
		}
		v, err := a.LoadOne(ref, store.FilesOnly)
		if err != nil {
			return nil, err
		}
		// A take may still run if its last packet is of the same period as the one being imported (s.offered). A stream may also
		// outlast its period, and its next number counts for NewDay. Heartbeats count as packets.
		lastPacket := v.PacketTimes().To
		isRecent := time.Duration(s.offered-lastPacket) < continuity.NewDay
		running := lastPacket != 0 && (isRecent || s.periods.At(s.offered).Has(lastPacket))
		// The feeds are compared in the form that version 1.1 stores (WithoutLoop), so that its recordings can be continued too.
		if v.Feed().WithoutLoop() == f.WithoutLoop() && (inFile[ref.Session] || running) {
			found = append(found, ref)
		}
	}
	slices.Reverse(found)
	return found, err
}

// hasOtherSpec reports whether a recording must not be continued, because the user has described its packet format
// (the spec) differently.
func (s sink) hasOtherSpec(a *store.Archive, ref store.Ref) bool {
	v, err := a.LoadOne(ref, store.FilesOnly)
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

// load opens the takes for Load, with the current one last. If a running capture writes one of them, it diverts the session to
// the temporary archive, and returns none.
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
	views := map[store.Ref]*store.View{}
	refs = slices.DeleteFunc(refs, func(ref store.Ref) bool {
		v, err := a.LoadOne(ref, store.FilesOnly) // Record reports the error.
		views[ref] = v
		return err == nil && v.Activity().IsVoid() // Nothing continues a take that is deleted or replaced.
	})
	if err != nil || len(refs) == 0 {
		return nil, err
	}
	// A take that is being written, but not by this import, may belong to a capture.
	isCaptured := func(ref store.Ref) bool {
		return im.byRef[ref] == nil && views[ref] != nil && views[ref].Activity().Writing
	}
	if i := slices.IndexFunc(refs, isCaptured); i >= 0 && remote.HasCapture(a, s.name) {
		return nil, s.divert(id, views[refs[i]])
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
			t = s.newTake(rec)
			// Its stored heartbeats must be counted before the import adds one, so that none is stored twice (controls.go).
			s.controls.uncounted = append(s.controls.uncounted, t)
		}
		// The arbiter matches packets to a take by the numbers that it holds, and by the times that its history spans.
		held := t.Held()
		history := t.history()
		t.ignoreOutliers(&held, &history) // One stored packet with a wrong time must not stretch the take into another day.
		v := t.View()
		// Heartbeats show that the take has lasted through a night, as they do for a capture.
		idleUntil := capture.IdleUntil(v, held)
		history.To = max(history.To, idleUntil)
		// Retention has deleted the messages below the floor, but the files may have them. Given a floor, the arbiter would drop
		// them unreported. Without one they reach take.Append, which counts them as duplicates and explains that to the user.
		history.Pruned = held.Floor
		held.Floor = 0
		stored = append(stored, arbiter.Stored{
			Writer: t, Session: ref.Session, Held: held, History: history, IdleUntil: idleUntil,
			Senders: v.Senders().Addrs, StaleSenders: v.Senders().StaleSenders, SeqRegressions: t.seqRegressions(),
		})
	}
	return stored, nil
}

func (s sink) Create(id arbiter.ID, cause string) (merge.TakeWriter, error) {
	channel, f := s.channelAndFeed(id.Unit)
	name := id.Session
	previous, _ := capture.CurrentTake(s.archiveOf(id), channel, name) // Load has reported a failure already.
	rec, err := s.archiveOf(id).RecordNew(channel, name)
	if err != nil {
		s.im.fail(err)
		return nil, arbiter.ErrUnwanted
	}
	rec.SetFeed(f)
	rec.SetQuiet(s.feed.Quiet) // the longest pause of an idle sender
	if cause != "" && rec.Ref().Take > 1 {
		s.im.takeNotices.Do(func() {
			s.im.Log.Warn("NEW TAKE: the session name is used again, so a new recording begins",
				"channel", channel, "session", name, "take", rec.Ref().Take, "why", cause)
		})
	}
	// A loop of snapshots restarts its numbers in each round, and so begins one take after another.
	const manyTakes = 8
	if rec.Ref().Take == manyTakes {
		s.im.report.notef("%s/%v has many takes; if they are the rounds of a snapshot loop, import it with --filter G:P --feed NAME%s", channel, name, feed.LoopSuffix)
	}
	t := s.newTake(rec)
	t.isNewInBatch = true
	t.isUsed = true
	t.previous = s.im.byRef[previous] // take.Close decides whether t supersedes it.
	s.noteLaterRecording(t.Archive, rec.Ref(), id.Unit)
	return t, nil
}

// noteLaterRecording warns in the report if a new recording of a dated feed may be the earlier part of a
// stored one. A recording cannot be extended backwards across a reset of the numbers, or to an earlier date.
func (s sink) noteLaterRecording(a *store.Archive, created store.Ref, unit uint32) {
	if !s.feed.Dated() || s.feed.Counts == feed.CountsArrivals {
		return
	}
	// After a silence of NewDay, a session counts as a new one. So only a recording that begins before horizon can continue this.
	horizon := s.offered + moldcast.Stamp(continuity.NewDay)
	for _, name := range slices.Compact([]moldcast.Session{created.Session, s.feed.DateName(unit, horizon)}) {
		refs, _ := a.Takes(created.Channel, name) // Load has reported a failure already.
		for _, ref := range refs {
			v, err := a.LoadOne(ref, store.FilesOnly)
			isNew := s.im.byRef[ref] != nil && s.im.byRef[ref].isNewInBatch
			if err != nil || isNew {
				continue
			}
			began, _ := timesOf(v)
			followsSoon := s.im.batch.files[0].began < began && began < horizon
			if followsSoon {
				s.im.report.notef("%v is earlier than %v and is stored separately, so messages that are lost between them "+
					"leave no hole; import the oldest file first", created, ref)
				return
			}
		}
	}
}

// newTake wraps an opened recording, and remembers its state before the import changes it:
//
//   - heldBefore has its messages, so that the import can tell new ones from those that only replace damaged ones.
//   - ownTimes has the messages whose times are neither invented nor copied. The clock of each file is measured against those,
//     and clocks keeps the results.
//   - captureTimes is when a capture was running. A repeated End of Session is added only if it was sent outside those times.
func (s sink) newTake(rec *store.Recording) *take {
	t := &take{Recording: rec, Archive: rec.View().Archive(), channel: s.channel, contribution: new(contribution)}
	rec.GiveWay(func() { t.isTakenOver.Store(true) }) // A capture that starts takes precedence.
	rec.SetTimestamps(s.im.Timestamps)
	t.heldBefore = everHeld(rec.View())
	t.ownTimes = listing.OwnTimes(rec.View())
	t.isOfCapture = listing.IsCaptured(rec.View())
	t.captureTimes = store.Watched(rec.View())
	t.clocks = map[*file]fileClock{}
	s.im.takes = append(s.im.takes, t)
	s.im.byRef[rec.Ref()] = t
	return t
}
