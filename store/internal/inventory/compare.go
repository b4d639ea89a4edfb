package inventory

import (
	"cmp"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file compares the three sources that know a segment: the audit log, its description and its file. A directory or a
// bucket (the place) collects what it has as Evidence, and calls Compare for each recording. The rules are in classify.
//
// The sources are written and read one after another, so they also differ briefly during a seal, an upload or a prune. A new
// difference is therefore only a suspect. It becomes a fault if the caller reads everything again, and it is still there.
//
// The seal is a segment's own description, which is written into its file when it is made from a journal. The description that
// readers use is a copy of it: a line of the manifest in a directory, and a seal object in a bucket.

// A State says what readers make of a segment.
type State int

// The states of a segment.
const (
	Present    State = iota // its messages are served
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

	Description *segment.Info // nil if there is none; lacks the SHA256 if only the seal inside the file is left
	SealFile    string        // the object with the description, if the place has one
	Tag         string        // makes the IDs of faults differ from those of an earlier file of this name

	// IsLossKnown says that the description is lost, and that a repair has already dealt with this loss without writing a new
	// description.
	IsLossKnown bool

	HasFile       bool
	IsRemoved     bool // the place says that it was pruned
	IsPruneLogged bool
	IsUnderway    bool // its seal or its upload is not finished, so the log and the place may differ
}

// Input is all that is known about one recording in one place.
type Input struct {
	Ref      disk.Ref
	Terms    Terms      // how the place words each kind of fault: Files for a directory, Objects for a bucket
	Recorded Recorded   // what the audit log says about the recording
	Settled  Settled    // the faults that a repair or a person has ended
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
	Notes    []verdict.Fault // the faults that a repair or a person has settled
	Awaited  []uint64        // the numbers of the segments with the State Awaited
	Suspects Suspects
	IsUnsure bool // a difference is new, so the caller should read everything again, and compare again

	LostTimes ledger.Times // when the recording was logged as a part of journals that were then deleted
}

// Compare compares the audit log, the descriptions and the files of one recording.
func Compare(in Input) Comparison {
	c := Comparison{Suspects: Suspects{}}
	for _, e := range in.Evidence {
		s := in.segmentOf(e)
		state, kind := classify(e, in.Recorded.Segments[e.Number].SHA256)
		if _, isFault := in.Terms[kind]; isFault { // The terms list only the kinds that are faults in this place.
			if isCertain := c.report(in, in.faultOf(kind, e, s.Info)); !isCertain {
				state = whileUnsure(e)
			}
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

// classify returns the state of a segment, and the kind of its fault, which is "" if all sources agree. The argument logged is
// its hash in the audit log, or "". The first rule that applies counts.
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
	case e.Description.SHA256 == "": // Only the seal inside the file is left.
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

// whileUnsure returns the state of a segment whose difference is new. It assumes that an operation is in progress, so that
// readers see no hole during an ordinary seal or prune.
func whileUnsure(e Evidence) State {
	switch {
	case e.IsRemoved:
		return Pruned
	case e.Description == nil:
		return Ignored
	}
	return Present
}

// segmentOf describes a segment. It prefers the hash in the audit log, and falls back on the log's summary if the description
// is lost. It does not set the state.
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
	if in.Terms[kind].isOfSeal { // The fault lies in the description, and not in the segment.
		file = e.SealFile
	}
	const noSubject = "" // The sentences about a segment name nothing else.
	f := in.Terms.fault(kind, file, noSubject, e.Tag)
	if f.Remedy == byContent { // The way to end the fault depends on what the segment held.
		return WithRemedyFor(info, f)
	}
	return f
}

// report adds a difference as a note if it is settled, as a suspect if it is new, and else as a fault. It returns false only
// for a new one.
func (c *Comparison) report(in Input, f verdict.Fault) (isCertain bool) {
	f.Session = in.Ref.String()
	if f.ID != "" && in.Settled.Has(f.ID) { // A fault without an ID cannot be settled.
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
