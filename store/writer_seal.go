package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file seals one finished journal: it rewrites each run (the journal's part of one recording) as a compressed segment,
// and then removes the journal. The sealer calls it (writer_sealer.go).
//
// The journal is removed last, after every segment was compared with it, is listed in its manifest, and is in the audit log.
// So a crash at any point loses nothing, and any later writer repeats the seal.
//
// An openJournal has the runs of the file, and j.dir is the archive's directory, with the options and the audit log. Each run
// has the View of its recording. That reads and appends to the manifest, the list of the recording's segments.

// claim takes the lock of a journal that was left behind, and scans it. It returns ErrLocked if a process still writes or
// seals the journal. An error that wraps ErrUnknown is final.
func (j *openJournal) claim() error {
	if j.own {
		if j.Claimed() { // The write loop of this process has finished it, and its runs are known without a scan.
			return nil
		}
		return ErrLocked
	}
	if j.refusal != nil {
		return j.refusal
	}
	if err := j.Claim(); err != nil {
		return err
	}
	j.readHeader()
	// A segment must not hold more than its journal would after a power failure.
	if err := j.Sync(); err != nil {
		return err
	}
	if err := j.scan(); err != nil {
		return err
	}
	if err := j.refuseUnknown(); err != nil {
		return err
	}
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	return j.scanner.CheckSectors()
}

// refuseUnknown gives up a claimed journal whose seal would drop what a later version has written, and logs that. The file
// stays as it is, so readers go on using it, and that version can seal it.
func (j *openJournal) refuseUnknown() error {
	err := j.CheckUnderstood()
	if !errors.Is(err, ErrUnknown) {
		return err
	}
	j.Unclaim()
	j.refusal = fmt.Errorf("%s is not sealed: %w", j.dir.disk.Path(j.Name()), err)
	j.dir.opts.Log.Error("a journal is left as it is; its messages stay readable, and recording goes on", "err", j.refusal)
	return j.refusal
}

// seal writes a segment for each run of a claimed journal, and removes the
// journal. After a crash it is repeated for the runs without a segment.
func (j *openJournal) seal(ctx context.Context, workers func() int, m *background.Meter) (failure error) {
	// A later version may have upgraded the archive since this process has opened it.
	if err := identity.CheckFormat(j.dir.disk); err != nil {
		return err
	}
	planner, decoded := new(segment.Planner), new(record.Scratch)
	for _, r := range j.runs {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := j.dir.checkSealRoom(r.file().Size); err != nil { // A segment is no larger than its part of the journal.
			return err
		}
		s := &runSeal{run: r, dir: j.dir, workers: workers, planner: planner, decoded: decoded}
		if err := s.seal(ctx, m); err != nil && failure == nil {
			failure = fmt.Errorf("%s cannot be sealed for %v: %w", j.Name(), r.view.ref, err)
		}
	}
	if failure != nil {
		return failure
	}
	if faults := j.faults(); len(faults) > 0 {
		if err := j.dir.log(AuditEntry{Event: history.AuditDamage, File: j.Name(), Reason: disk.SomeOf(faults)}); err != nil {
			return err
		}
	}
	if err := j.logSealed(); err != nil {
		return err
	}
	gently := !j.dir.opts.Batch           // Beside a capture, the space is freed in small steps, which delay no write.
	why := disk.Copied(j.checkReplaced()) // If that check fails, Remove refuses.
	return j.Remove(ctx, why, gently, func() { j.dir.journals.close(j) })
}

// checkReplaced fails unless the manifests list a segment of this very journal for each run.
func (j *openJournal) checkReplaced() error {
	for _, r := range j.runs {
		if s := r.view.segment(r.id()); s == nil || !s.replaces(r) {
			return fmt.Errorf("%v has no segment with its messages", r.view.ref)
		}
	}
	return nil
}

// A runSeal turns one run of a journal into a segment.
//
// The journal is the only copy of its messages until the segment is proved, so the steps have this order:
// write under a temporary name, read back and compare with the journal, rename, add the line to the manifest.
// A crash after any step leaves the journal in place, and the next attempt continues from what it finds.
type runSeal struct {
	*run
	dir     *directory
	workers func() int // returns the number of cores that may compress now

	// All runs of a journal share these.
	planner *segment.Planner
	decoded *record.Scratch

	whole [][]moldcast.Piece // all packets, if the sample for the plan has covered them; else nil
}

// each is run.each, but reads no file if the run is in memory. visit must not change the packets.
func (r *runSeal) each(ctx context.Context, visit func([]moldcast.Piece) error) error {
	if r.whole == nil {
		return r.run.each(ctx, visit)
	}
	for _, pieces := range r.whole {
		if err := visit(pieces); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// seal makes sure that a durable segment has replaced the run.
func (r *runSeal) seal(ctx context.Context, m *background.Meter) error {
	v, dir := r.view, r.dir.disk
	name := v.ref.File(disk.SegmentName(r.journal.Number))
	if err := v.readManifest(); err != nil {
		return err
	}
	if s := v.segment(r.id()); s != nil {
		return r.checkSealed(ctx, s)
	}
	temp := name + disk.TempSuffix
	defer dir.Remove(temp)
	var s segment.Info
	var err error
	s.Summary, err = r.writeTable(ctx, temp, m)
	if err != nil {
		return err
	}
	if err := r.compareTable(ctx, temp, s.Magic); err != nil {
		return fmt.Errorf("read back %s: %w", temp, err)
	}
	s.SHA256, s.Size, err = disk.HashFile(ctx, dir.Opener(temp))
	if err != nil {
		return err
	}
	// Replace overwrites a file only with a reason. Here it refuses if protectUnlisted has failed.
	if err := dir.Replace(temp, name, disk.Copied(r.protectUnlisted(name, s.Summary))); err != nil {
		return err
	}
	if err := v.appendLine(history.Entry{Sealed: &s}); err != nil {
		return err
	}
	level := slog.LevelInfo
	if r.dir.opts.Batch {
		level = slog.LevelDebug
	}
	r.dir.opts.Log.Log(ctx, level, "segment sealed", "recording", v.ref, "segment", disk.SegmentName(s.Number), "messages", s.Messages, "bytes", s.Size)
	return nil
}

// protectUnlisted looks at a file that has the name of the new segment, although the manifest does not list it. That file may
// be overwritten only if it is an earlier attempt with the same content. Any other is kept under another name: it may have
// messages that were since damaged in the journal, or be of another journal that had this number before a restore.
func (r *runSeal) protectUnlisted(name string, s segment.Summary) error {
	dir := r.dir.disk
	if dir.Missing(name) {
		return nil
	}
	old, err := segment.ReadSeal(dir.Opener(name))
	if err == nil && old.Journal == s.Journal && old.Totals == s.Totals {
		return nil
	}
	aside, err := dir.SetAside(name)
	if err != nil {
		return err
	}
	r.dir.opts.Log.Warn("another file had the name of a new segment, and is kept under another name", "file", dir.Path(aside))
	return nil
}

// checkSealed checks the segment of an earlier attempt, before its journal is
// removed.
func (r *runSeal) checkSealed(ctx context.Context, s *storedSegment) error {
	dir := r.dir.disk
	if !s.replaces(r.run) {
		return fmt.Errorf("%s comes from another archive; %s", s.name, disk.RestoreAdvice)
	}
	sum, _, err := disk.HashFile(ctx, s.open)
	if err != nil && !disk.LostForGood(err) {
		return err
	}
	if sum != s.SHA256 && !s.isPruned() { // The sum of a missing file is empty.
		return fmt.Errorf("%s is damaged, and the journal still has its messages; %s", s.name, disk.RestoreAdvice)
	}
	// An earlier process may have written this line of the manifest and stopped before it synced.
	return dir.Sync(r.view.ref.File(disk.ManifestFile))
}

// writeTable writes the messages, the control packets and the notes of the run into a new file, and returns its description.
func (r *runSeal) writeTable(ctx context.Context, name string, m *background.Meter) (_ segment.Summary, err error) {
	v, d := r.view, r.dir
	if err := d.disk.Mkdir(v.ref.Dir()); err != nil {
		return segment.Summary{}, err
	}
	source := segment.Source{Extents: r.extents, Count: r.extentCount(), Read: r.readExtent}
	encoding, whole, err := r.planner.Plan(ctx, source, d.opts.BlockSize)
	if err != nil {
		return segment.Summary{}, err
	}
	r.whole = whole
	encoding.Workers = r.workers()
	f, err := d.disk.Create(name)
	if err != nil {
		return segment.Summary{}, err
	}
	s := segment.Summary{
		Recording: v.name, Number: r.journal.Number, Journal: r.journal.Magic, Magic: record.NewMagic(),
		Sealed: d.opts.Clock().UTC(), Node: d.opts.Node,
	}
	w := segment.NewWriter(f, s, encoding)
	defer func() {
		closeErr := w.Close()
		if err == nil {
			err = closeErr
		}
	}()
	err = r.each(ctx, func(pieces []moldcast.Piece) error {
		before := w.Seal.Raw // The seal describes the segment at its end. Raw counts the bytes before compression.
		err := w.AddPieces(pieces)
		w.Seal.Add(r.firstCopies(pieces))
		m.Add(w.Seal.Raw - before)
		return err
	})
	if err != nil {
		return s, err
	}
	if err := r.openControls().Each(w.AddControls); err != nil {
		return s, err
	}
	var notes ledger.Notes
	v.locked(func(*viewState) {
		notes = r.notes
		notes.LostControls += r.damagedControls
	})
	w.Seal.LineSeconds = r.counts.LineSeconds()
	err = w.AddSeal(notes)
	return w.Seal.Summary, err
}

// firstCopies returns the packets that the traffic counts of the new segment include. It leaves out those that replace
// damaged ones of an earlier segment, because the seal of that segment has counted them.
func (r *runSeal) firstCopies(pieces []moldcast.Piece) []moldcast.Piece {
	var sealed ledger.Places[*storedSegment]
	r.view.locked(func(st *viewState) { sealed = st.places })
	// Near finds the earlier segments that may have a part of a range. Usually none reaches up to the first piece.
	if len(pieces) == 0 || len(sealed.Near(ledger.Onward(pieces[0].First))) == 0 {
		return pieces
	}
	return slices.DeleteFunc(slices.Clone(pieces), func(p moldcast.Piece) bool { return len(sealed.Near(p.Range())) > 0 })
}

// compareTable reads a new segment and compares every packet with the journal.
func (r *runSeal) compareTable(ctx context.Context, name string, m record.Magic) error {
	if r.dir.opts.Temporary { // The capture file still has the messages, and each reader verifies the checksums.
		return nil
	}
	open := r.dir.disk.Opener(name)
	t, err := segment.Open(open, m)
	if err != nil {
		return err
	}
	defer t.Close()
	c, err := segment.NewComparer(t, r.workers(), r.decoded)
	if err != nil {
		return err
	}
	if err := r.each(ctx, c.Pieces); err != nil {
		return err
	}
	if err := r.openControls().Each(c.Controls); err != nil {
		return err
	}
	_, err = segment.ReadSeal(open)
	return err
}
