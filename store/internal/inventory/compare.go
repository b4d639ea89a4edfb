package inventory

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// A State says what readers make of a segment.
type State int

// The states of a segment.
const (
	Present    State = iota // it is read
	Unrecorded              // the audit log does not vouch for it, so every other copy of its messages is preferred
	Missing                 // its file or its seal is lost, so its messages are holes
	Pruned                  // it was deleted on purpose
	Awaited                 // it is logged, and still on its way to this place
	Ignored                 // it is no segment of this recording
)

// Evidence is what a place has of one segment.
type Evidence struct {
	Number uint64
	File   string

	Description *segment.Info // nil if there is none; without a SHA256 if it is the seal inside the file
	SealFile    string        // the object with the description, if the place has one
	Tag         string        // makes the IDs of faults differ from those of an earlier file of this name

	// IsLossKnown says that a repair has dealt with the loss of a description, without adding another.
	IsLossKnown bool

	HasFile       bool
	IsRemoved     bool // the place says that it was pruned
	IsPruneLogged bool
	IsUnderway    bool // its seal or its upload is not finished, so the log and the place may differ
}

// Input is all that is known about one recording in one place.
type Input struct {
	Ref      disk.Ref
	Terms    Terms
	Recorded Recorded
	Settled  Settled
	Evidence []Evidence // by number, for each segment that is logged, described or present

	// Suspects are those of the previous comparison. Seals, uploads and prunes take several steps,
	// and reading takes time too. So a difference is a fault only if two comparisons show it.
	Suspects Suspects
}

// Suspects is a set of differences.
type Suspects map[suspect]bool

type suspect struct {
	kind verdict.Kind
	file string
}

// A Segment is one that readers know.
type Segment struct {
	Info       *segment.Info
	File       string
	State      State
	Hash       string // the SHA-256 that its file should have, or "" if that is unknown
	IsUnlisted bool   // its description is lost; Info comes from its file or from the log
}

// A Comparison is the result of Compare.
type Comparison struct {
	Segments []Segment // by number
	Faults   []verdict.Fault
	Notes    []verdict.Fault // the faults that have ended
	Awaited  []uint64        // the numbers of the segments in that state
	Suspects Suspects
	IsUnsure bool // a difference is new, so the caller should read everything again, and compare again

	LostTimes ledger.Times // when the recording began in journals that were deleted
}

// Compare compares the audit log, the descriptions and the files of one recording.
func Compare(in Input) Comparison {
	c := Comparison{Suspects: Suspects{}}
	for _, e := range in.Evidence {
		s := in.segmentOf(e)
		state, kind := classify(e, in.Recorded.Segments[e.Number].SHA256)
		if _, isFault := in.Terms[kind]; isFault && !c.report(in, in.faultOf(kind, e, s.Info)) {
			state = whileUnsure(e)
		}
		s.State = state
		switch {
		case state == Awaited:
			c.Awaited = append(c.Awaited, e.Number)
		case state != Ignored && s.Info != nil:
			c.Segments = append(c.Segments, s)
		}
	}
	return c
}

// classify has the rules. The hash is that in the audit log, or "". The kind is "" if all agree.
func classify(e Evidence, logged string) (State, verdict.Kind) {
	switch {
	case e.IsRemoved && e.IsPruneLogged:
		return Pruned, ""
	case e.IsRemoved:
		return Pruned, PruneNotLogged
	case e.Description == nil:
		return classifyUndescribed(e, logged)
	case logged == "" && !e.IsUnderway:
		return Unrecorded, NotLogged
	case e.Description.SHA256 == "" && e.IsLossKnown:
		return Present, ""
	case e.Description.SHA256 == "":
		return Present, NotDescribed
	case logged != "" && logged != e.Description.SHA256:
		return Unrecorded, OtherHash
	case !e.HasFile:
		return Missing, MissingFile
	}
	return Present, ""
}

func classifyUndescribed(e Evidence, logged string) (State, verdict.Kind) {
	switch {
	case logged == "":
		return Ignored, UnknownFile
	case e.IsUnderway:
		return Awaited, ""
	}
	return Missing, OnlyLogged
}

// whileUnsure returns the state of a segment whose difference may be a step of an operation.
func whileUnsure(e Evidence) State {
	switch {
	case e.IsRemoved:
		return Pruned
	case e.Description == nil:
		return Ignored
	}
	return Present
}

// segmentOf takes the best description and the best hash. The state is not set.
func (in Input) segmentOf(e Evidence) Segment {
	logged, isLogged := in.Recorded.Segments[e.Number]
	s := Segment{Info: e.Description, File: e.File, Hash: logged.SHA256, IsUnlisted: true}
	switch {
	case e.Description != nil:
		s.Hash = cmp.Or(s.Hash, s.Info.SHA256)
		s.IsUnlisted = s.Info.SHA256 == ""
	case isLogged:
		s.Info = logged.Lost(e.Number, logged.Time)
	}
	return s
}

func (in Input) faultOf(kind verdict.Kind, e Evidence, info *segment.Info) verdict.Fault {
	file := e.File
	if in.Terms[kind].isOfSeal {
		file = e.SealFile
	}
	f := in.Terms.fault(kind, file, "", e.Tag)
	if f.Remedy == byContent {
		return WithRemedyFor(info, f)
	}
	return f
}

// report notes a difference, and reports whether it is certain.
func (c *Comparison) report(in Input, f verdict.Fault) (isCertain bool) {
	f.Session = in.Ref.String()
	if f.ID != "" && in.Settled.Has(f.ID) {
		c.Notes = append(c.Notes, f)
		return true
	}
	key := suspect{f.Kind, f.File}
	c.Suspects[key] = true
	if !in.Suspects[key] {
		c.IsUnsure = true
		return false
	}
	c.Faults = append(c.Faults, f)
	return true
}

// A Folder is what only a directory knows of a recording, besides its segments.
type Folder struct {
	IsDeleted  bool // it has neither a directory nor a part of a journal
	HasRuns    bool // a journal has a part of it
	HasActions bool // its manifest shows a hold or a snapshot

	Captures []ledger.CaptureInfo // of its parts in journals

	isHeld         bool
	mayLackJournal bool
	lostJournals   map[uint64]moldcast.Stamp // since when each had a part of it
}

// FolderOf returns what the log adds to the Folder of a recording. The journals are those that exist.
func (l *Log) FolderOf(name string, journals []uint64) Folder {
	f := Folder{isHeld: l.Holds[name] != nil, mayLackJournal: l.MayLackJournals, lostJournals: map[uint64]moldcast.Stamp{}}
	for number, recordings := range l.open {
		if slices.Contains(journals, number) {
			continue
		}
		f.mayLackJournal = true
		if i := slices.IndexFunc(recordings, func(o opened) bool { return o.session == name }); i >= 0 {
			f.lostJournals[number] = moldcast.StampOf(recordings[i].since)
		}
	}
	return f
}

// lastPacketOf returns the latest time in some segments, or 0.
func lastPacketOf(segments []Segment) (last moldcast.Stamp) {
	for _, s := range segments {
		last = max(last, s.Info.Bounds.To, s.Info.Controls.To)
	}
	return last
}

// reopenedAfter returns when a capture first opened the recording after a time, or 0. A recording has one writer, so the earlier one had stopped.
func (f Folder) reopenedAfter(segments []Segment, at moldcast.Stamp) moldcast.Stamp {
	var captures []ledger.CaptureInfo
	for _, s := range segments {
		captures = append(captures, s.Info.Captures...)
	}
	for _, c := range append(captures, f.Captures...) {
		if c.Started.After(at.Time()) {
			return moldcast.StampOf(c.Began)
		}
	}
	return 0
}

// AddFolder continues a comparison with the journals and the directory of the recording.
func (c *Comparison) AddFolder(in Input, f Folder) {
	name := in.Ref.String()
	for _, number := range slices.Sorted(maps.Keys(f.lostJournals)) {
		earlier, isSealed := slices.BinarySearchFunc(c.Segments, number, func(s Segment, n uint64) int { return cmp.Compare(s.Info.Number, n) })
		if !isSealed {
			c.LostTimes.Add(f.lostJournals[number])
			fault := Files.faultAbout(DeletedJournal, disk.JournalName(number), name)
			fault.Since = min(lastPacketOf(c.Segments[:earlier]), f.lostJournals[number])
			fault.Until = f.reopenedAfter(c.Segments[earlier:], f.lostJournals[number])
			c.report(in, fault)
		}
	}
	if f.HasActions && !in.Recorded.HasActions {
		c.report(in, Files.faultAbout(ActionsNotLogged, disk.AuditFile, name))
	}
	hasDifferences := len(c.Suspects) > 0
	switch {
	case !f.IsDeleted:
		// After a full disk, the log may not name the recordings of a journal.
		isEmpty := len(in.Evidence) == 0 && !f.HasRuns
		if isEmpty && f.mayLackJournal && !hasDifferences {
			c.report(in, Files.Fault(NoFiles, in.Ref.Dir()))
		}
	case f.isHeld:
		c.report(in, Files.Fault(DeletedOnHold, in.Ref.Dir()))
	case hasDifferences:
		c.report(in, Files.Fault(Deleted, in.Ref.Dir()))
	}
}
