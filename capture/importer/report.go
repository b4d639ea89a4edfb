package importer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/store"
)

const (
	maxListed = 100 // faults, and refused flows
	maxOfKind = 10  // notes; with hundreds of channels, one kind would otherwise displace all others
)

// Report is the result of an import, and the output of `import --json`. A fault is something that could not be imported. A
// note is an assumption or an oddity. Both lists are bounded, because a damaged file may cause one for each packet.
type Report struct {
	Verdict     store.Verdict `json:"verdict,omitempty"` // the worst of Sessions, and at most the BestVerdict of the files; a dry run has none
	Files       []*File       `json:"files"`
	Skipped     []string      `json:"skipped,omitempty"`  // files that hold nothing to import
	Contents    []*Content    `json:"contents,omitempty"` // of a dry run
	Streams     []Flow        `json:"streams"`            // the flows that parse as a feed
	Refused     []Flow        `json:"refused"`            // the first 100 flows that are not streams
	Unread      []string      `json:"unread,omitempty"`   // what may be a feed, and was not imported
	Sessions    []Result      `json:"sessions"`           // one for each recording
	Messages    uint64        `json:"messages"`           // This and the next four are sums over Sessions.
	Duplicates  uint64        `json:"duplicates"`
	Conflicts   uint64        `json:"conflicts"`
	NotStored   uint64        `json:"not_stored"`
	Holes       int           `json:"holes"`
	Faults      int64         `json:"faults"`
	FaultList   []Fault       `json:"fault_list"` // the first 100
	Notes       []string      `json:"notes"`      // assumptions and oddities, up to 10 of each kind; they are not faults
	Interrupted bool          `json:"interrupted"`
	CanRepeat   bool          `json:"-"` // no file is a pipe

	Recordings []store.Summary `json:"-"` // one for each of Sessions

	kinds map[string]noteKind
}

// A noteKind counts the notes of one kind. It has the index and the text of the last listed one, which gets the number of the
// others appended.
type noteKind struct {
	count, index int
	text         string
}

// File is one input.
type File struct {
	Name    string         `json:"file"`
	Format  capfile.Format `json:"format"`
	Packets int64          `json:"packets"` // valid datagrams of streams; 0 for a message file

	FrameNotes []dissect.Note `json:"frame_notes,omitempty"` // counts the frames that were corrected or skipped
}

// Flow is the datagrams to one destination. A stream has no Reason, and a refused flow has only that.
type Flow struct {
	Group     string   `json:"group"`
	Datagrams int64    `json:"datagrams"`
	Feed      string   `json:"feed,omitempty"`
	Channel   string   `json:"channel,omitempty"`
	Sessions  []string `json:"sessions,omitempty"`
	Reason    string   `json:"reason,omitempty"`

	Merged    int64             `json:"merged,omitempty"` // datagrams that held several packets
	Checksums capfile.Checksums `json:"checksums,omitzero"`
}

// Fault is something that could not be imported.
type Fault struct {
	File     string `json:"file"`
	Position int64  `json:"position"`        // in bytes of the uncompressed file
	Frame    int64  `json:"frame,omitempty"` // in a capture file
	Line     int64  `json:"line,omitempty"`  // in a text file
	Reason   string `json:"reason"`

	// These are set instead of a position if the disk failed.
	Session  string       `json:"session,omitempty"`
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"`
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"`

	refusedBy *take  // the recording with which the packet conflicts, or nil
	place     string // the file and the position, or the messages, as text
}

func (f Fault) String() string { return strings.TrimPrefix(f.place+": "+f.Reason, ": ") }

// newReport returns a Report whose empty lists are [] in JSON.
func newReport() Report {
	return Report{
		Streams: []Flow{}, Refused: []Flow{}, Sessions: []Result{}, FaultList: []Fault{},
		Notes: []string{}, kinds: map[string]noteKind{},
	}
}

// append adds the faults and the notes of another report.
func (r *Report) append(o Report) {
	r.Faults += o.Faults
	for _, f := range o.FaultList {
		r.FaultList = appendBounded(r.FaultList, f)
	}
	r.Notes = append(r.Notes, o.Notes...)
}

func appendBounded[T any](list []T, item T) []T {
	if len(list) >= maxListed {
		return list
	}
	return append(list, item)
}

// notef adds a note. Notes with the same format string count as one kind.
func (r *Report) notef(format string, args ...any) { r.addNote(format, fmt.Sprintf(format, args...)) }

func (r *Report) addNote(kind, text string) {
	k := r.kinds[kind]
	k.count++
	if k.count <= maxOfKind {
		k.index = len(r.Notes)
		k.text = text
		r.Notes = append(r.Notes, text)
	} else {
		r.Notes[k.index] = fmt.Sprintf("%s (and %d more of this kind)", k.text, k.count-maxOfKind)
	}
	r.kinds[kind] = k
}

func (r *Report) addFault(f Fault) {
	r.Faults++
	r.FaultList = appendBounded(r.FaultList, f)
}

// faultf adds a fault of a whole file, or of all files if the name is empty.
func (r *Report) faultf(file, format string, args ...any) {
	r.addFault(Fault{File: file, Reason: fmt.Sprintf(format, args...), place: file})
}

// faultAt adds a fault at a position in a file.
func (r *Report) faultAt(in *file, f Fault, reason string) {
	f.File, f.Reason = in.Name, reason
	f.place = fmt.Sprintf("%s: byte %d", f.File, f.Position)
	if f.Frame > 0 {
		f.place += fmt.Sprintf(" (frame %d)", f.Frame)
	} else if f.Line > 0 {
		f.place += fmt.Sprintf(" (line %d)", f.Line)
	}
	r.addFault(f)
}

// add adds the result of one recording, and a fault for each range that a failed disk may not have stored.
func (r *Report) add(s Result) {
	r.Sessions = append(r.Sessions, s)
	for _, lost := range s.unsynced {
		r.addFault(Fault{
			Session: s.Ref.String(), FirstSeq: lost.First, LastSeq: lost.Next - 1,
			place:  fmt.Sprintf("%v: messages %v", s.Ref, lost),
			Reason: "they may not be stored; import the file again when the disk works",
		})
	}
}

// addVerdicts completes the results and their sums. The archive may be closed.
func (r *Report) addVerdicts() {
	for i, s := range r.Sessions {
		r.Messages += s.Messages
		r.Duplicates += s.Duplicates
		r.Conflicts += s.Conflicts
		r.NotStored += s.NotStored
		r.Holes += s.Holes
		summary := s.view.Summary()
		r.Sessions[i].Verdict = summary.Verdict
		r.Recordings = append(r.Recordings, summary)
	}
}

// judge sets the verdict of an import that has ended with err. After an error, a part of the files was not read or not stored.
func (r *Report) judge(err error) {
	r.Verdict = store.Worst(store.WorstOf(r.Recordings), BestVerdict(r.FaultList, r.Unread))
	if err != nil {
		r.Verdict = store.Incomplete
	}
}

// BestVerdict returns the best verdict that anything from some files can have, given the faults of the files, and what may be
// a feed in them but was not read. The recordings show neither: those of a cut file just end early.
func BestVerdict(faults []Fault, unread []string) store.Verdict {
	switch {
	case len(faults) > 0:
		return store.Incomplete
	case len(unread) > 0:
		return store.Intact // What is stored may be sound, but the files may hold more.
	}
	return store.Complete
}

// addFlows lists the streams and the refused flows that the scan of the files has found.
func (r *Report) addFlows(s *streams) {
	for _, f := range s.Flows() {
		flow := Flow{Group: f.Dst.String(), Datagrams: f.Datagrams}
		if f.Feed == nil {
			flow.Reason = f.Why
			r.Refused = appendBounded(r.Refused, flow)
			if f.Ambiguous { // Several feeds fit it.
				r.faultf("", "%v was not imported: %s", f.Dst, f.Why)
			}
			continue
		}
		flow.Feed, flow.Channel = f.Feed.Properties().FullName(), s.targets[f].channel.name
		for _, name := range f.Sessions {
			flow.Sessions = append(flow.Sessions, name.String())
		}
		flow.Merged, flow.Checksums = f.Merged, f.Checksums
		r.Streams = append(r.Streams, flow)
		if f.Merged > 0 {
			r.notef("%v: %d of %d datagrams were merged by receive offload and have been split", f.Dst, f.Merged, f.Datagrams)
		}
		if n := f.Checksums.NotComputed; n > 0 {
			r.notef("%v: the capture point computed no UDP checksum for %d of %d datagrams, so damage to them cannot be detected",
				f.Dst, n, f.Datagrams)
		}
	}
}

// sessionNames lists the sessions of all streams.
func (r *Report) sessionNames() string {
	var names []string
	for _, s := range r.Streams {
		names = append(names, s.Sessions...)
	}
	slices.Sort(names)
	return brief.List(slices.Compact(names), 20, ", ")
}
