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

// This file computes the Sealed value of a recording in a directory: the list of its segments, with their faults. Three
// sources say which segments it should have: its manifest (a file with one line for each seal, upload, prune or hold), the
// files in its folder, and the audit log of the archive. Any of them may be damaged or deleted, so all three are passed to
// package inventory, which names the differences.
//
// A refresh is frequent, and usually nothing has changed. So the inputs are kept with the value, only the new lines of the
// manifest are read, and the value is computed again only if an input differs.

// sealedInputs are the three sources from which a Sealed value was computed. What they point to is never changed, so == tells
// whether anything is new.
type sealedInputs struct {
	manifest *history.Manifest
	files    *segmentFiles // nil until the folder is listed
	audit    *auditExcerpt // nil until directory.compare has run
	err      error         // of the last read
}

// segmentFiles says how the files of a recording differ from its manifest.
type segmentFiles struct {
	absent   map[uint64]bool          // the numbers of the segments that have a line, but no file
	unlisted map[uint64]*segment.Info // the seal of each file without a line, or nil if it has none of this recording
}

// An auditExcerpt is what the audit log held about one recording when the two were last compared. It is a copy, so a refresh
// can use it again without reading or locking that log.
type auditExcerpt struct {
	recorded inventory.Recorded // the segments that were sealed and pruned
	folder   inventory.Folder   // what concerns the recording as a whole, such as its deleted journals
	settled  inventory.Settled  // the faults that were repaired or accepted
	gaps     []inventory.Gap    // where the log itself has lost lines
	journals []uint64           // the numbers of the journals that existed
	shared   []Fault            // the faults that concern every recording
	suspects inventory.Suspects // the differences that the comparison before this one has seen
	isRead   bool               // false if the log was not read, so that it proves nothing
}

// readManifest reads the lines that were appended to the manifest. In a bucket it does nothing.
func (v *View) readManifest() error {
	d := v.env.disk
	if d == nil {
		return nil
	}
	old := v.Sealed().inputs
	next := old.refreshed(*d, v.ref)
	if next != old {
		// replace publishes the new value. It calls the function again if another goroutine was faster.
		v.replace(func(s Sealed) Sealed {
			if s.inputs != old { // Another goroutine has read the file too, perhaps later.
				next = s.inputs.refreshed(*d, v.ref)
			}
			return next.toSealed(v.ref)
		})
	}
	return next.err
}

// appendLine adds a line to the manifest, durably, and applies it. It sets the time. The nil means that the audit log gets no
// entry.
func (v *View) appendLine(e history.Entry) error { return v.env.owner.write(nil, v, &e) }

// refreshed returns the inputs with the new lines of the manifest. It lists the folder only at the first call, and when the
// manifest may have lost lines.
func (inputs sealedInputs) refreshed(d disk.Dir, ref Ref) sealedInputs {
	if inputs.manifest == nil {
		inputs.manifest = &history.Manifest{}
	}
	earlier := inputs.manifest
	inputs.manifest, inputs.err = earlier.Continue(d, ref.File(disk.ManifestFile))
	if inputs.manifest.MayHaveLostLines(earlier) {
		inputs.files = nil
	}
	if inputs.err == nil && inputs.files == nil {
		inputs.err = inputs.listFiles(d, ref)
	}
	return inputs
}

// listFiles compares the files with the manifest, and reads the seals of those without a line.
func (inputs *sealedInputs) listFiles(d disk.Dir, ref Ref) error {
	numbers, err := d.PresentNumbers(ref.Dir(), disk.SegmentSuffix)
	if err != nil {
		return err
	}
	files := &segmentFiles{absent: map[uint64]bool{}, unlisted: map[uint64]*segment.Info{}}
	for number := range inputs.manifest.Segments {
		if _, found := slices.BinarySearch(numbers, number); !found {
			files.absent[number] = true
		}
	}
	for _, number := range numbers {
		// While its journal exists, a segment without a line is an unfinished seal.
		if inputs.manifest.Segments[number] == nil && d.Missing(disk.JournalName(number)) {
			files.unlisted[number] = sealOf(d, ref, number)
		}
	}
	inputs.files = files
	// A seal or a removal may have finished since the manifest was read.
	inputs.manifest, err = inputs.manifest.Continue(d, ref.File(disk.ManifestFile))
	return err
}

// sealOf reads the description that a segment has of itself. It returns nil if that cannot be read, or if it is of another
// recording or number than the name of the file says.
func sealOf(d disk.Dir, ref Ref, number uint64) *segment.Info {
	name := ref.File(disk.SegmentName(number))
	seal, err := segment.ReadSeal(d.Opener(name))
	if err != nil || seal.Recording != ref.String() || seal.Number != number {
		return nil
	}
	return &segment.Info{Summary: seal.Summary, Size: d.Status(name).Size}
}

// evidence lists each segment that the manifest, the directory or the audit log has.
func (inputs sealedInputs) evidence(ref Ref, log *auditExcerpt) (list []inventory.Evidence) {
	m, files := inputs.manifest, inputs.files
	if files == nil { // They could not be listed.
		files = &segmentFiles{}
	}
	// The audit log adds the segments that it has seen sealed, and not pruned.
	numbers := slices.Collect(maps.Keys(log.recorded.Segments))
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return log.recorded.Pruned[n] })
	numbers = slices.AppendSeq(numbers, maps.Keys(m.Segments))
	numbers = slices.AppendSeq(numbers, maps.Keys(files.unlisted))
	slices.Sort(numbers)
	for _, n := range slices.Compact(numbers) {
		name := ref.File(disk.SegmentName(n))
		list = append(list, inventory.Evidence{
			Number: n, File: name,
			Description: cmp.Or(m.Segments[n], files.unlisted[n]),
			HasFile:     !files.absent[n] || m.Uploads[n] != nil,
			// A repair has dealt with the damaged lines, and the file has its own seal. So its missing line is no new fault.
			// Such manifests exist because version 1.0 could read a line with one flipped bit.
			IsLossKnown:   m.IsMended() && files.unlisted[n] != nil,
			IsRemoved:     m.Removed[n],
			IsPruneLogged: log.recorded.Pruned[n],
			IsUnderway:    !log.isRead || slices.Contains(log.journals, n), // Its seal may not be in the audit log yet.
		})
	}
	return list
}

// toSealed compares the inputs with each other, and returns the resulting value. It does no I/O.
func (inputs sealedInputs) toSealed(ref Ref) Sealed {
	m, log := inputs.manifest, inputs.audit
	if log == nil { // The audit log is not read yet.
		log = &auditExcerpt{}
	}
	in := inventory.Input{
		Ref: ref, Terms: inventory.Files, Evidence: inputs.evidence(ref, log),
		Recorded: log.recorded, Settled: log.settled, Suspects: log.suspects,
	}
	c := inventory.Compare(in)
	c.AddFolder(in, log.folder)
	sealed := Sealed{
		Snapshots: m.Snapshots, Holds: m.Holds, Found: m.Found, FoundAt: moldcast.StampOf(m.FoundAt),
		Settled: log.settled, LostTimes: c.LostTimes, ManifestSize: m.Size(),
		inputs: inputs, suspects: c.Suspects, isUnsure: c.IsUnsure,
	}
	// A gap in the audit log is a fault of each recording whose lines it may have had, until it is repaired or accepted.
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
	lacksLine := false // A segment is known from its file or from the audit log, but not from the manifest.
	for _, e := range in.Evidence {
		sealed.lastNumber = e.Number // The list is sorted, so the highest number remains.
		lacksLine = lacksLine || m.Segments[e.Number] == nil && !e.IsLossKnown
	}
	if lacksLine || m.IsBroken() {
		sealed.Err = fmt.Errorf("%s is damaged or incomplete", disk.ManifestFile)
	}
	if inputs.err != nil {
		sealed.Err = inputs.err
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
	for _, r := range v.fileSet().runs { // A run is the part of a journal that belongs to this recording.
		for _, f := range r.journal.faults() {
			if f.Session == "" || f.Session == v.name { // Without a name, the fault concerns the whole journal.
				faults = append(faults, f)
			}
		}
		if err := r.journal.scanErr.Load(); err != nil {
			faults = append(faults, Fault{File: r.journal.Name(), Problem: errors.Unwrap(*err).Error()})
		}
	}
	return faults
}
