package inventory

import (
	"strings"

	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file lists the differences that can be found between the audit log and the files of an archive. For each kind, it has
// the sentence that users read, the remedy that a repair may apply, and the text from which the ID of the fault is hashed.
//
// A segment is described by the seal inside its file, and by a copy of that in the manifest or in a bucket's seal object. A
// remedy says what ends a fault: Harmless needs no source, CompareRange and CompareAll need a source with the same messages in
// the range or in the whole recording, and AcceptOnly needs a person.

// The kinds of faults that Compare finds in a segment.
const (
	NotLogged      verdict.Kind = "not logged"       // the audit log lacks it
	OtherHash      verdict.Kind = "other hash"       // the audit log has another file under its number
	NotDescribed   verdict.Kind = "not described"    // only the seal inside its file describes it
	OnlyLogged     verdict.Kind = "only logged"      // nothing but the audit log describes it
	MissingFile    verdict.Kind = "missing file"     // it is described, and neither present nor pruned
	UnknownFile    verdict.Kind = "unknown file"     // nothing describes this file
	PruneNotLogged verdict.Kind = "prune not logged" // only its description says that it was pruned
)

// The kinds of faults that concern a whole recording.
const (
	DeletedJournal   verdict.Kind = "deleted journal"    // a journal with a part of it was deleted before it became segments
	NoFiles          verdict.Kind = "no files"           // its folder is empty, and a journal may be missing
	Deleted          verdict.Kind = "deleted"            // its folder was deleted
	DeletedOnHold    verdict.Kind = "deleted on hold"    // its folder was deleted despite a legal hold
	ActionsNotLogged verdict.Kind = "actions not logged" // the audit log lacks a hold or a snapshot that its manifest shows
)

// The kinds of faults that concern the audit log itself.
const (
	BrokenLine      verdict.Kind = "broken line"
	LostBeginning   verdict.Kind = "lost beginning"
	UnknownJournal  verdict.Kind = "unknown journal"
	UnknownJournals verdict.Kind = "unknown journals"
)

// ShowsLostEntries reports whether a fault means that the audit log may lack entries about a
// recording. One of them may have been a legal hold.
func ShowsLostEntries(f verdict.Fault) bool {
	switch f.Kind {
	case BrokenLine, LostBeginning, NotLogged, ActionsNotLogged:
		return true
	}
	return false
}

// Terms say how each kind of fault is worded and ended. A directory uses Files, and a bucket uses Objects.
type Terms map[verdict.Kind]term

type term struct {
	problem  string // for people; it may be reworded at any time
	remedy   verdict.Remedy
	isOfSeal bool // the fault names the seal object, and not the segment

	// label is hashed into the ID of the fault. Audit logs store the IDs of settled faults, so a label must never change.
	// Version 1.0 has hashed its sentences, which is why the labels repeat them.
	//
	// A kind has no label if its repair adds the missing line, because the fault must count again if that line is lost again.
	label string
}

// byContent stands for the remedy that WithRemedyFor chooses.
const byContent verdict.Remedy = -1

// Files are the terms of a directory. They lack MissingFile: readers report the messages of a missing file as holes, and a
// verification reports the file.
var Files = Terms{
	NotLogged:    {problem: "the audit log does not have this segment, so nothing shows that it was recorded here", remedy: verdict.CompareAll},
	OtherHash:    {problem: "the manifest and the audit log have different hashes of this segment", remedy: verdict.AcceptOnly},
	NotDescribed: {problem: "the file is not in the manifest", remedy: verdict.Harmless},
	OnlyLogged:   {problem: "the file is not in the manifest", remedy: verdict.Harmless},
	UnknownFile:  {problem: "the file is not in the manifest and has no valid seal of this recording; `moldtape restore` rebuilds the archive without it"},
	PruneNotLogged: {
		problem: "the manifest says that it was pruned, but the audit log has no such prune", remedy: verdict.AcceptOnly,
		label: "the manifest says that it was pruned, but the audit log has no such prune",
	},
	DeletedJournal: {
		problem: "the journal was deleted before it was sealed, and it held a part of %s", remedy: verdict.CompareAll,
		label: "the journal was deleted before it was sealed, and it held a part of %s",
	},
	NoFiles: {
		problem: "the recording has no files, and a journal may have been deleted", remedy: verdict.CompareAll,
		label: "the recording has no files, and a journal may have been deleted",
	},
	Deleted:       {problem: "the recording was deleted"},
	DeletedOnHold: {problem: "the recording is on hold and was deleted"},
	ActionsNotLogged: {
		problem: "lines are missing: the manifest of %s shows a hold or a snapshot", remedy: verdict.AcceptOnly,
		label: "lines are missing: the manifest of %s shows a hold or a snapshot",
	},
	LostBeginning: {
		problem: "the file is missing, or it has lost its beginning; repair from a backup, or run `moldtape restore` if the file is missing", remedy: verdict.AcceptOnly,
		label: "the file is missing, or it has lost its beginning; if a backup has it, copy it back before a repair",
	},
	UnknownJournal: {
		problem: "the journal is missing, and the audit log does not say what it held", remedy: verdict.AcceptOnly,
		label: "the journal is missing, and the audit log does not say what it held",
	},
	UnknownJournals: {
		problem: "the journals from this one to %s are missing, and the audit log does not say what they held", remedy: verdict.AcceptOnly,
		label: "the journals from this one to %s are missing, and the audit log does not say what they held",
	},
}

// Objects are the terms of an object store. A repair cannot add a missing line to a log there, so each kind has a label.
var Objects = Terms{
	NotLogged: {
		problem: "the audit log does not have this segment, so nothing shows that it was recorded here", remedy: verdict.CompareAll,
		label: "the audit log does not have this segment, so nothing shows that it was recorded here",
	},
	OtherHash: {
		problem: "the seal and the audit log have different hashes of this segment", remedy: verdict.AcceptOnly, isOfSeal: true,
		label: "the seal and the audit log have different hashes of this segment, so it is not used",
	},
	NotDescribed: {
		problem: "the seal is damaged; its copy in the segment is used", remedy: verdict.Harmless, isOfSeal: true,
		label: "the seal is damaged; its copy in the segment is used",
	},
	OnlyLogged: {
		problem: "the audit log has this segment, but its seal is missing or cannot be used", remedy: byContent,
		label: "the audit log has this segment, but its seal is missing or cannot be used",
	},
	MissingFile: {
		problem: "the object is missing", remedy: byContent,
		label: "the object is missing",
	},
	UnknownFile: {
		problem: "the audit log does not have this segment, and it has no valid seal; if no supplier has its messages, use `moldtape repair RECORDING --accept --reason TEXT`", remedy: verdict.AcceptOnly,
		label: "the audit log does not have this segment, so nothing shows that it was recorded here",
	},
	LostBeginning: {
		problem: "the audit log of this node is missing, or it has lost its beginning", remedy: verdict.AcceptOnly,
		label: "the audit log of this node is missing, or it has lost its beginning",
	},
}

// Fault returns a fault of a file.
func (t Terms) Fault(kind verdict.Kind, file string) verdict.Fault {
	return t.fault(kind, file, "", "")
}

// faultAbout is Fault for a kind whose sentence names something.
func (t Terms) faultAbout(kind verdict.Kind, file, subject string) verdict.Fault {
	return t.fault(kind, file, subject, "")
}

// fault builds a fault. The subject replaces %s in its texts. The tag becomes part of the ID, and distinguishes files that
// have had the same name.
func (t Terms) fault(kind verdict.Kind, file, subject, tag string) verdict.Fault {
	term := t[kind]
	f := verdict.Fault{Kind: kind, File: file, Problem: strings.ReplaceAll(term.problem, "%s", subject), Remedy: term.remedy}
	if term.label != "" {
		f.ID = history.HashOf([]byte(file + ": " + strings.ReplaceAll(term.label, "%s", subject) + tag))
	}
	return f
}

// ChangeID identifies the fault of a segment whose file has another hash. A lost file has the hash "".
func ChangeID(want, found string) string { return history.HashOf([]byte(want + found)) }

// WithRemedyFor returns f with the remedy that can prove that a lost or changed segment has cost no message.
func WithRemedyFor(s *segment.Info, f verdict.Fault) verdict.Fault {
	switch {
	case s.Controls.Unsequenced+s.Controls.Strays > 0: // No source can supply these packets, or be compared with them.
		f.Remedy = verdict.AcceptOnly
	case s.IsLost(): // Its seal is lost too, and may have noted a possible restart at any message.
		f.Remedy = verdict.CompareAll
	default:
		f.Remedy = verdict.CompareRange
		f = f.At(s.Bounds.Seqs())
	}
	return f
}
