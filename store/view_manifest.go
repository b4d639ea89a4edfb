package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file makes the Sealed value of a recording in a directory.

// sources are what such a value was made of. They are comparable, and are never changed.
type sources struct {
	manifest *history.Manifest
	files    *segmentFiles
	logged   *logged
	err      error // of the last read
}

// segmentFiles says how the files of a recording differ from its manifest.
type segmentFiles struct {
	absent   map[uint64]bool
	unlisted map[uint64]*segment.Info // the seal of each file without a line, or nil if it has none of this recording
}

// logged is what the audit log had of a recording when they were last compared.
type logged struct {
	recorded inventory.Recorded
	folder   inventory.Folder
	settled  inventory.Settled
	gaps     []inventory.Gap
	journals []uint64           // that existed
	shared   []Fault            // see Shared.Faults
	suspects inventory.Suspects // of the value before that
	isRead   bool
}

// readManifest reads the lines that were appended to the manifest. In a bucket it does nothing.
func (v *View) readManifest() error {
	d := v.env.disk
	if d == nil {
		return nil
	}
	old := v.Sealed().sources
	next := old.refreshed(*d, v.ref)
	if next != old {
		v.replace(func(s Sealed) Sealed {
			if s.sources != old { // Another goroutine has read the file too, perhaps later.
				next = s.sources.refreshed(*d, v.ref)
			}
			return next.compare(v.ref)
		})
	}
	return next.err
}

// appendLine adds a line to the manifest, durably, and applies it. It sets the time.
func (v *View) appendLine(e history.Entry) error { return v.env.owner.write(nil, v, &e) }

// refreshed reads the new lines of the manifest. It lists the files at first, and if lines may be lost.
func (s sources) refreshed(d disk.Dir, ref Ref) sources {
	if s.manifest == nil {
		s.manifest = &history.Manifest{}
	}
	earlier := s.manifest
	s.manifest, s.err = earlier.Continue(d, ref.File(disk.ManifestFile))
	if s.manifest.MayHaveLostLines(earlier) {
		s.files = nil
	}
	if s.err == nil && s.files == nil {
		s.err = s.listFiles(d, ref)
	}
	return s
}

// listFiles compares the files with the manifest, and reads the seals of those without a line.
func (s *sources) listFiles(d disk.Dir, ref Ref) error {
	numbers, err := d.PresentNumbers(ref.Dir(), disk.SegmentSuffix)
	if err != nil {
		return err
	}
	files := &segmentFiles{absent: map[uint64]bool{}, unlisted: map[uint64]*segment.Info{}}
	for number := range s.manifest.Segments {
		if _, found := slices.BinarySearch(numbers, number); !found {
			files.absent[number] = true
		}
	}
	for _, number := range numbers {
		// While its journal exists, a segment without a line is an unfinished seal.
		if s.manifest.Segments[number] == nil && d.Missing(disk.JournalName(number)) {
			files.unlisted[number] = sealOf(d, ref, number)
		}
	}
	s.files = files
	// A seal or a removal may have finished since the manifest was read.
	s.manifest, err = s.manifest.Continue(d, ref.File(disk.ManifestFile))
	return err
}

// sealOf returns nil unless a file has the seal that its name promises.
func sealOf(d disk.Dir, ref Ref, number uint64) *segment.Info {
	name := ref.File(disk.SegmentName(number))
	seal, err := segment.ReadSeal(d.Opener(name))
	if err != nil || seal.Recording != ref.String() || seal.Number != number {
		return nil
	}
	return &segment.Info{Summary: seal.Summary, Size: d.Status(name).Size}
}

// evidence lists each segment that the manifest, the directory or the audit log has.
func (s sources) evidence(ref Ref, log *logged) (list []inventory.Evidence) {
	m, files := s.manifest, s.files
	if files == nil { // They could not be listed.
		files = &segmentFiles{}
	}
	numbers := slices.Collect(maps.Keys(log.recorded.Segments))
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return log.recorded.Pruned[n] })
	numbers = slices.AppendSeq(numbers, maps.Keys(m.Segments))
	numbers = slices.AppendSeq(numbers, maps.Keys(files.unlisted))
	slices.Sort(numbers)
	for _, n := range slices.Compact(numbers) {
		name := ref.File(disk.SegmentName(n))
		list = append(list, inventory.Evidence{
			Number: n, File: name,
			Description:   cmp.Or(m.Segments[n], files.unlisted[n]),
			HasFile:       !files.absent[n] || m.Uploads[n] != nil,
			IsLossKnown:   m.IsMended() && files.unlisted[n] != nil, // Version 1.0 could read a line with one flipped bit.
			IsRemoved:     m.Removed[n],
			IsPruneLogged: log.recorded.Pruned[n],
			IsUnderway:    !log.isRead || slices.Contains(log.journals, n),
		})
	}
	return list
}

// compare returns the value for these sources. It does no I/O.
func (s sources) compare(ref Ref) Sealed {
	m, log := s.manifest, s.logged
	if log == nil { // The audit log is not read yet.
		log = &logged{}
	}
	in := inventory.Input{
		Ref: ref, Terms: inventory.Files, Evidence: s.evidence(ref, log),
		Recorded: log.recorded, Settled: log.settled, Suspects: log.suspects,
	}
	c := inventory.Compare(in)
	c.AddFolder(in, log.folder)
	sealed := Sealed{
		Snapshots: m.Snapshots, Hold: m.Hold, Found: m.Found, FoundAt: moldcast.StampOf(m.FoundAt),
		Settled: log.settled, LostTimes: c.LostTimes, ManifestSize: m.Size(),
		sources: s, suspects: c.Suspects, isUnsure: c.IsUnsure,
	}
	for _, g := range log.gaps {
		if g.Concerns(&log.recorded, c.Segments) && !log.settled.HasFor(g.ID, ref.String()) {
			sealed.Differences = append(sealed.Differences, g.Fault)
		}
	}
	sealed.Differences = slices.Concat(sealed.Differences, c.Faults, log.shared) // A gap comes first, because it may cause the others.
	for _, found := range c.Segments {
		f := FileOf(found, m.Uploads[found.Info.Number])
		f.Label = disk.SegmentName(f.Number)
		sealed.Files = append(sealed.Files, f)
	}
	lacksLine := false
	for _, e := range in.Evidence {
		sealed.lastNumber = e.Number
		lacksLine = lacksLine || m.Segments[e.Number] == nil && !e.IsLossKnown
	}
	if lacksLine || m.IsBroken() {
		sealed.Err = fmt.Errorf("%s is damaged or incomplete", disk.ManifestFile)
	}
	if s.err != nil {
		sealed.Err = s.err
	}
	return sealed
}

// ManifestBreaks reads the whole manifest again, and returns the breaks of its chain. A bucket has none.
func (v *View) ManifestBreaks() ([]Break, error) {
	if v.env.disk == nil {
		return nil, nil
	}
	breaks, err := history.ManifestBreaks(*v.env.disk, v.ref.File(disk.ManifestFile))
	readErr := v.readManifest()
	return breaks, cmp.Or(readErr, err)
}

// JournalFaults lists the damage that was found in the journals of the recording.
func (v *View) JournalFaults() (faults []Fault) {
	for _, r := range v.contents().runs {
		for _, f := range r.journal.faults() {
			if f.Session == "" || f.Session == v.name {
				faults = append(faults, f)
			}
		}
		if err := r.journal.scanErr.Load(); err != nil {
			faults = append(faults, Fault{File: r.journal.Name(), Problem: errors.Unwrap(*err).Error()})
		}
	}
	return faults
}
