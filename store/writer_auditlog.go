package store

import (
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/journal"
)

// This file records the journals of a writer in the audit log. Until it is sealed, a journal has the only copy of its
// messages, and nothing in the folder of a recording shows that it exists. If somebody deleted it, the recording would just
// seem shorter.
//
// So the log gets an entry "opened" that names the recordings in the journal, and later an entry "sealed" with their
// segments. A journal that is opened, not sealed and absent is then a fault of exactly those recordings.
//
// The writer stores all that one process records, and an openJournal is one journal of the directory. j.runs has its part of
// each recording, and grows as recordings are added. j.logged and j.sealIsLogged remember what the audit log has already, so
// that a call can be repeated after a failure.

// logEvery is how often the writer checks for runs (the parts of recordings in a journal) that the audit log lacks.
const logEvery = 100 * time.Millisecond

// logJournals keeps the audit log up to date with the journals of this process. It has its
// own goroutine, because a capture must not wait for that log.
func (w *writer) logJournals() {
	warning := rate.Sometimes{Interval: time.Minute}
	w.repeat(logEvery, func() {
		for _, j := range w.dir.journals.all() {
			// Health already reports a full disk and a failed writer, so those need no warning here.
			if err := j.logRuns(); err != nil && !disk.IsFull(err) && w.gate.Err() == nil {
				warning.Do(func() { w.opts.Log.Error("the audit log cannot be written", "err", err) })
			}
		}
	})
}

// logRuns appends an entry "opened" with the recordings that would lose something if this journal were deleted, unless
// earlier entries name them. The first entry is written even if it names none. Journals of other processes are skipped.
func (j *openJournal) logRuns() error {
	if !j.own || !j.isPublished.Load() { // A new journal is published when it has got its final file name.
		return nil
	}
	j.logMu.Lock()
	defer j.logMu.Unlock()
	j.scanMu.Lock()
	runs := slices.Clone(j.runs)
	j.scanMu.Unlock()
	runs = slices.DeleteFunc(runs, func(r *run) bool { return j.logged[r] || !r.isNeeded() })
	hasFirstEntry := j.logged != nil
	if j.sealIsLogged || hasFirstEntry && len(runs) == 0 {
		return nil
	}
	e := AuditEntry{Event: history.AuditOpened, File: j.Name()}
	logged := map[*run]bool{}
	maps.Copy(logged, j.logged)
	for _, r := range runs {
		e.Recordings = append(e.Recordings, history.Listed{Session: r.view.name})
		logged[r] = true
	}
	if err := j.dir.log(e); err != nil {
		return err
	}
	j.logged = logged
	return nil
}

// isNeeded is false for a run that adds only heartbeats and statistics to a sealed
// recording. If the journal is lost, that recording keeps its verdict.
func (r *run) isNeeded() (needed bool) {
	r.view.locked(func(st *viewState) {
		l := &st.ledger
		hasData := r.count() != journal.Count{}
		hasNoSegment := len(st.segments) == 0
		lacksAnnounced := l.HighWaterMark() > l.Head() // More messages are known to exist than are stored.
		mayKnowOfLoss := lacksAnnounced || l.Doubts.Unproved() > 0
		needed = hasData || hasNoSegment || mayKnowOfLoss
	})
	return needed
}

// logSealed adds the segments of a journal to the audit log, before the journal is removed.
func (j *openJournal) logSealed() error {
	j.logMu.Lock()
	defer j.logMu.Unlock()
	if j.sealIsLogged {
		return nil
	}
	e := AuditEntry{Event: history.AuditSealed, File: j.Name()}
	for _, r := range j.runs {
		e.Recordings = append(e.Recordings, history.ListedOf(r.view.Sealed().file(r.id()).Info))
	}
	// If the disk was full when the journal began, the identity file does not count its number yet.
	if err := j.dir.identity.CountJournal(j.Number); err != nil {
		return err
	}
	err := j.dir.log(e)
	j.sealIsLogged = err == nil
	return err
}
