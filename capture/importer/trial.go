package importer

import (
	"context"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A permanent archive cannot take anything back, so an import into it surveys all packets before it stores the first. A temporary
// archive can be discarded. So there the plan is made from the beginning of the file, and the file is read only once:
//
//	survey the beginning   ─►   store the whole file, and survey it meanwhile   ─►   compare the two plans
//
// If the whole file needs another plan, for example because a line begins late, it is stored again with that one. So the result is
// that of two passes.

const (
	beginningPackets = 4096 // with messages; heartbeats do not show which lines belong together
	beginningShare   = 16   // The beginning is also at least this part of the size of the file, so that quiet channels are in it.
)

// A trial is the survey of a whole file while it is stored. Only the goroutine that reads the file uses it until that has ended.
type trial struct {
	*scanner
	isInVain bool // a stream has begun that the plan lacks, so nothing more is stored
}

// mayReadOnce reports whether a trial is possible. Several files are ordered and merged by the times of all their packets, and a
// preview must know that no later packet changes it.
func (im *importer) mayReadOnce() bool {
	return im.Discard != nil && im.Preview == nil && len(im.files) == 1 && im.files[0].Format.HasFrames()
}

// endsBeginning reports whether enough of f is surveyed at a position.
func endsBeginning(f *file, s *capfile.Survey, pos int64) bool {
	return s.DataPackets() >= beginningPackets && pos >= f.size/beginningShare
}

// holdsFor surveys p, and reports whether the plan may still be right. planned is its stream in that plan, or nil.
func (t *trial) holdsFor(p *dissect.Packet, planned *capfile.Flow) bool {
	t.add(p)
	if planned == nil && t.survey.HasLeader(p.Dst) {
		t.isInVain = true
	}
	return !t.isInVain
}

// end notes why the reading has ended. t may be nil.
func (t *trial) end(err error) {
	if t != nil {
		t.file.damage = damageOf(err)
	}
}

// readOnce is readFiles with a trial.
func (im *importer) readOnce(ctx context.Context) (err error) {
	f, found := im.files[0], im.report
	im.trial = new(trial)
	im.report = newReport()
	im.total = uint64(f.size + f.size/beginningShare)
	im.streams, err = im.firstPass(ctx)
	if err != nil {
		found.append(im.report)
		im.report = found
		return err
	}
	im.total = im.done + uint64(f.size)
	im.report = newReport() // The report on the flows must describe the whole file.
	whole, surveyed := im.newSurvey(), *f
	im.trial.scanner = newScanner(&surveyed, whole.Survey) // It gets a copy, because the stage that stores reads f meanwhile.
	err = im.secondPass(ctx)
	stored := im.report
	im.report = found
	if err != nil {
		im.report.append(stored)
		return err
	}
	isConfirmed := im.endTrial(whole)
	if !isConfirmed {
		if err := im.discard(); err != nil {
			return err
		}
	}
	im.streams, err = im.plan(ctx, whole)
	if err != nil {
		return err
	}
	if isConfirmed {
		im.report.append(stored)
		return nil
	}
	im.total = im.done + uint64(f.size)
	return im.secondPass(ctx)
}

// endTrial finishes the survey of the whole file, and reports whether it leads to the same plan as that of the beginning.
func (im *importer) endTrial(whole *streams) (isConfirmed bool) {
	t, f := im.trial, im.files[0]
	im.trial = nil
	lackedTimes := f.lacksTimes
	t.file.File = f.File
	t.file.mayBeExport = f.mayBeExport
	*f = *t.file
	t.file = f
	whole.scans = []fileScan{t.finish()}
	whole.Finish()
	// The channel of a fixture is named after all its packets.
	isSameFile := !t.hasFixture && f.lacksTimes == lackedTimes
	return !t.isInVain && isSameFile && whole.Confirms(im.streams.Survey) && len(whole.WrongClocks(moldcast.StampOf(im.Now()))) == 0
}

// discard deletes all that a trial has stored.
func (im *importer) discard() error {
	im.files[0].Packets = 0
	im.channels = nil
	im.takes = nil
	clear(im.byRef)
	if im.archive == nil {
		return nil
	}
	err := im.archive.Close()
	im.archive = nil
	if err != nil {
		return err
	}
	return im.Discard()
}
