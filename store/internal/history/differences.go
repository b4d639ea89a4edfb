package history

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// The problems of a segment that the manifest or the audit log does not have as it is.
const (
	NotInManifest = "the file is not in the manifest"
	NotInLog      = "the audit log does not have this segment, so nothing shows that it was recorded here"
	OtherHash     = "the manifest and the audit log have different hashes of this segment"
)

// Present is what a directory has of one recording.
type Present struct {
	Ref        disk.Ref
	HasDir     bool
	HasRuns    bool // a journal has a part of it
	HasActions bool // the manifest shows a hold or a snapshot
	Segments   []PresentSegment

	// HasJournal reports whether a journal exists now.
	HasJournal func(number uint64) bool
}

// PresentSegment is a segment that the manifest lists, or that has a file.
type PresentSegment struct {
	segment.Info
	Unlisted bool // the manifest lacks it
	Removed  bool // the manifest says that it was pruned
}

// Differences are those between a recording and an Inventory.
type Differences struct {
	Faults     []verdict.Fault // without the settled ones
	Lost       []segment.Info  // segments of which only the log knows
	Unrecorded []uint64        // segments of which the log does not know
	LostTimes  ledger.Times    // when it began to write into journals that were deleted
}

// HasLost reports whether a segment is among the lost ones.
func (d Differences) HasLost(number uint64) bool {
	return slices.ContainsFunc(d.Lost, func(s segment.Info) bool { return s.Number == number })
}

// comparison is one call of Compare.
type comparison struct {
	Differences
	inventory *Inventory
	present   Present
	recorded  *Recorded
}

// Compare returns whatever the log has and the directory lacks, and the reverse.
func (x *Inventory) Compare(p Present) Differences {
	c := comparison{inventory: x, present: p, recorded: x.Recordings[p.Ref.String()]}
	if c.recorded == nil {
		c.recorded = &Recorded{}
	}
	has := map[uint64]bool{}
	for _, s := range p.Segments {
		has[s.Number] = true
		c.compareSegment(s)
	}
	c.findLostSegments(has)
	c.findLostJournals(has)
	if p.HasActions && !c.recorded.HasActions {
		c.add(disk.AuditFile, fmt.Sprintf("lines are missing: the manifest of %v shows a hold or a snapshot", p.Ref), verdict.AcceptOnly)
	}
	switch {
	case p.HasDir || p.HasRuns:
		c.checkEmpty()
	case c.recorded.IsHeld:
		c.add(p.Ref.Dir(), "the recording is on hold and was deleted", verdict.NoRemedy)
	case len(c.Faults) > 0:
		c.add(p.Ref.Dir(), "the recording was deleted", verdict.NoRemedy)
	}
	return c.Differences
}

func (c *comparison) compareSegment(s PresentSegment) {
	file := c.present.Ref.File(disk.SegmentName(s.Number))
	logged, isLogged := c.recorded.Segments[s.Number]
	switch {
	case s.Removed:
		if !c.recorded.Pruned[s.Number] {
			c.add(file, "the manifest says that it was pruned, but the audit log has no such prune", verdict.AcceptOnly)
		}
	case !isLogged && c.present.HasJournal(s.Number): // The seal is not finished.
	case !isLogged:
		c.Unrecorded = append(c.Unrecorded, s.Number)
		c.add(file, NotInLog, verdict.CompareAll)
	case s.Unlisted:
		c.add(file, NotInManifest, verdict.Harmless)
	case s.SHA256 != logged.SHA256:
		c.Unrecorded = append(c.Unrecorded, s.Number)
		c.add(file, OtherHash, verdict.AcceptOnly)
	}
}

func (c *comparison) findLostSegments(has map[uint64]bool) {
	for _, number := range slices.Sorted(maps.Keys(c.recorded.Segments)) {
		if has[number] || c.recorded.Pruned[number] || c.present.HasJournal(number) {
			continue
		}
		logged := c.recorded.Segments[number]
		c.Lost = append(c.Lost, logged.Lost(number, logged.Time))
		c.add(c.present.Ref.File(disk.SegmentName(number)), NotInManifest, verdict.Harmless)
	}
}

func (c *comparison) findLostJournals(has map[uint64]bool) {
	open := c.inventory.open
	for _, number := range slices.Sorted(maps.Keys(open)) {
		i := slices.IndexFunc(open[number], func(o opened) bool { return o.session == c.present.Ref.String() })
		if i >= 0 && !has[number] && !c.present.HasJournal(number) {
			c.LostTimes.Add(moldcast.StampOf(open[number][i].since))
			problem := fmt.Sprintf("the journal was deleted before it was sealed, and it held a part of %v", c.present.Ref)
			c.add(disk.JournalName(number), problem, verdict.CompareAll)
		}
	}
}

// checkEmpty finds a recording whose only journal was deleted before the log could name
// the recording, as after a full disk.
func (c *comparison) checkEmpty() {
	isEmpty := len(c.present.Segments) == 0 && !c.present.HasRuns
	if !isEmpty || len(c.Faults) > 0 {
		return
	}
	mayLackJournal := c.inventory.isRecreated
	for number := range c.inventory.open {
		mayLackJournal = mayLackJournal || !c.present.HasJournal(number)
	}
	if mayLackJournal {
		c.add(c.present.Ref.Dir(), "the recording has no files, and a journal may have been deleted", verdict.CompareAll)
	}
}

func (c *comparison) add(file, problem string, remedy verdict.Remedy) {
	f := verdict.Fault{Session: c.present.Ref.String(), File: file, Problem: problem, Remedy: remedy}
	// The repair of these adds the missing line, so they count again if it is lost again.
	if problem != NotInManifest && problem != NotInLog && problem != OtherHash {
		f.ID = idOf(f)
	}
	c.Faults = c.inventory.addUnlessSettled(c.Faults, f)
}

// idOf depends on the text of a problem. Audit logs store the result, so these texts must not change.
func idOf(f verdict.Fault) string { return HashOf([]byte(f.String())) }

func (x *Inventory) addUnlessSettled(faults []verdict.Fault, f verdict.Fault) []verdict.Fault {
	if f.ID != "" && x.Settled[f.ID] {
		return faults
	}
	return append(faults, f)
}

// BreakFault describes a break of the audit log.
func BreakFault(b Break) verdict.Fault {
	return verdict.Fault{File: disk.AuditFile, Problem: b.String(), ID: b.ID, Remedy: verdict.AcceptOnly}
}

// LostBeginning returns the fault of a log that is missing or was restarted.
func (x *Inventory) LostBeginning() (f verdict.Fault, isLost bool) {
	f = verdict.Fault{File: disk.AuditFile, Problem: "the file is missing, or it has lost its beginning; if a backup has it, copy it back before a repair", Remedy: verdict.AcceptOnly}
	f.ID = idOf(f)
	return f, x.entries == 0 || x.isRestarted
}

// LogFaults returns the faults of the log itself. Each of them may hide a loss of any recording.
func (f *Follower) LogFaults() (faults, settled []verdict.Fault) {
	var all []verdict.Fault
	if lost, isLost := f.LostBeginning(); isLost {
		all = append(all, lost)
	}
	for _, b := range f.chain.Breaks {
		all = append(all, BreakFault(b))
	}
	for _, fault := range all {
		if f.Settled[fault.ID] {
			settled = append(settled, fault)
		} else {
			faults = append(faults, fault)
		}
	}
	return faults, settled
}

// LostJournals returns a fault for the journals up to last that the log does not name, and
// that are not among the existing ones. Nobody knows whose messages they held.
func (x *Inventory) LostJournals(last uint64, existing []uint64) (faults []verdict.Fault) {
	var known moldcast.Set
	for _, r := range x.named.Ranges() {
		known.Add(r)
	}
	for _, number := range existing {
		known.Add(moldcast.Range{First: moldcast.Seq(number), Next: moldcast.Seq(number) + 1})
	}
	for _, lost := range known.Missing(moldcast.Range{First: 1, Next: moldcast.Seq(last) + 1}) {
		f := verdict.Fault{File: disk.JournalName(uint64(lost.First)), Remedy: verdict.AcceptOnly}
		f.Problem = "the journal is missing, and the audit log does not say what it held"
		if lost.Len() > 1 {
			f.Problem = fmt.Sprintf("the journals from this one to %06d are missing, and the audit log does not say what they held", lost.Next-1)
		}
		f.ID = idOf(f)
		faults = x.addUnlessSettled(faults, f)
	}
	return faults
}
