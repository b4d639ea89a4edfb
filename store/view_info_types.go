package store

import (
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has the values that describe a recording to users and to jobs. View.Info computes them (view_info.go). Their JSON
// is the output of the commands, so its keys must not change.

// State says whether a recording still grows.
type State string

// The states of a recording.
const (
	Live    State = "live"    // A process records it now.
	Ended   State = "ended"   // Its session has ended, or its sender has begun another session or take.
	Stopped State = "stopped" // The capture or the imported file stopped before the end.
	Deleted State = "deleted" // A user has deleted all of it.
)

// Info describes one recording at one moment: its name, which messages it has, its size, and its verdict. [View.Info] returns
// it, and `moldtape sessions --json` prints one for each recording.
type Info struct {
	Channel string `json:"channel"`
	Session string `json:"session"` // as it is printed; Ref returns the parsed name
	Take    int    `json:"take"`    // counted from 1; it rises when the sender restarts its numbers under the same session name
	State   State  `json:"state"`
	Extent
	BytesRaw       uint64        `json:"bytes_raw"`  // messages with their length fields
	BytesDisk      uint64        `json:"bytes_disk"` // segments and journal records; `sessions` and `show` add checkpoints
	FirstTime      *time.Time    `json:"first_time"` // of the messages, or else of the venue's other packets, or nil
	LastTime       *time.Time    `json:"last_time"`
	Segments       int           `json:"segments"` // the number of segments that are not pruned
	PrunedMessages uint64        `json:"pruned_messages"`
	Hold           *history.Hold `json:"hold"`                    // the first of Holds, or nil
	Holds          history.Holds `json:"holds,omitempty"`         // each forbids deletion
	SupersededBy   string        `json:"superseded_by,omitempty"` // the recording as which the sender has continued
	Fault          string        `json:"fault,omitempty"`         // the first fault, or why the description may be incomplete

	Assessment

	// Earliest and Latest are FirstTime and LastTime with the pruned messages, the unsequenced
	// packets, and the losses at both ends. They decide to which days the recording belongs.
	Earliest *time.Time `json:"-"`
	Latest   *time.Time `json:"-"`

	Feed      string `json:"feed"`                // the name of the framing, which is the format of the packets
	Unit      uint32 `json:"unit,omitempty"`      // the part of a divided feed, such as 3 in "cboe.3"
	Spec      string `json:"row,omitempty"`       // the description of a framing that has no code of its own
	LineCopy  bool   `json:"line_copy,omitempty"` // it is a raw recording of one line, beside the merged recording
	LoopOf    string `json:"loop_of,omitempty"`   // the venue's feed, if this records its repeated snapshots or definitions
	IsFixture bool   `json:"fixture,omitempty"`   // its numbers are not the venue's, so they show no loss; see moldcast.FixtureSender
	moldcast.Provenance

	// Unsequenced counts the stored packets whose messages have no numbers, once for
	// each line. UnsequencedLost counts those that were refused or found damaged.
	Unsequenced     uint64 `json:"unsequenced,omitempty"`
	UnsequencedLost uint64 `json:"unsequenced_lost,omitempty"`

	// Strays counts the messages that have fitted no take, and are kept beside this one. See View.Strays.
	Strays uint64 `json:"strays,omitempty"`
}

// Extent says which messages a recording has, and which it lacks.
// With the messages 1..4 and 7..9 stored, FirstSeq is 1, NextSeq 5, HeadSeq 10, Messages 7, Missing 2 and Holes 1.
type Extent struct {
	FirstSeq      moldcast.Seq `json:"first_seq"`      // the first message that is not pruned; it may be missing
	NextSeq       moldcast.Seq `json:"next_seq"`       // the first missing message, or else HeadSeq
	DurableSeq    moldcast.Seq `json:"durable_seq"`    // each lower message is on disk, or its loss is
	HeadSeq       moldcast.Seq `json:"head_seq"`       // one past the highest stored message
	Messages      uint64       `json:"messages"`       // how many messages can be read
	Missing       uint64       `json:"missing"`        // messages in holes
	Holes         int          `json:"holes"`          // the number of missing ranges
	NeverRecorded uint64       `json:"never_recorded"` // the messages 1..NeverRecorded, before a late join
}

// Assessment is the verdict of a recording with its reasons.
type Assessment struct {
	// Verdict knows only the damage that was found so far, and the last comparison with the audit log.
	Verdict  verdict.Verdict  `json:"verdict"`
	Awaited  uint64           `json:"awaited"` // the part of Missing that a writer still requests
	Doubts   []moldcast.Doubt `json:"doubts"`  // why it may be wrong without a hole, such as a possible restart; includes accepted ones
	Faults   []verdict.Fault  `json:"faults"`  // the damage to its files
	HasEnd   bool             `json:"-"`       // it has an End of Session
	Unsynced bool             `json:"-"`       // some messages are only in the memory of this process
}

// Ref names the recording.
func (i Info) Ref() Ref {
	session, _ := moldcast.ParseSession(i.Session) // It was printed from a Session.
	return Ref{Channel: i.Channel, Session: session, Take: i.Take}
}

// Properties describes the feed of the recording. If this version does not know the feed, the result has only its name.
func (i Info) Properties() feed.Properties {
	framing, err := feed.Of(moldcast.Feed{Name: i.Feed, Spec: i.Spec})
	if err != nil {
		return feed.Properties{Name: i.Feed}
	}
	p := framing.Properties()
	p.LoopOf = i.LoopOf
	return p
}

// BaseChannel returns the channel without the unit or the line that the feed has added.
func (i Info) BaseChannel() string {
	return strings.TrimSuffix(i.Channel, i.Properties().Channel("", i.Unit))
}

// In reports whether the recording is of a channel, or of one of its units or lines.
func (i Info) In(channel string) bool { return i.Channel == channel || i.BaseChannel() == channel }

// Overlaps reports whether the recording reaches into the period [from, to). Its pruned and lost parts count too.
func (i Info) Overlaps(from, to time.Time) bool {
	return i.Earliest != nil && i.Earliest.Before(to) && !i.Latest.Before(from)
}

// IsRaw reports whether the feed has no sequence numbers, so that a loss on the network cannot be seen.
func (i Info) IsRaw() bool { return i.Properties().Counts == feed.CountsArrivals }

// IsIdle reports whether the recording has never had a message, but only heartbeats.
func (i Info) IsIdle() bool { return i.HeadSeq <= i.FirstSeq && i.Unsequenced+i.PrunedMessages == 0 }

// IsPruned reports whether nothing is left of the recording: a user has deleted it, or retention has deleted all its messages
// and nothing needs attention. Lists show such a recording only on request.
func (i Info) IsPruned() bool {
	isEmpty := i.PrunedMessages > 0 && i.Messages == 0 && i.Segments == 0
	return i.Deleted || isEmpty && i.State != Live && i.Hold == nil && i.Verdict.Sound()
}

// Summary is Info with the list of the holes that no writer still requests. Messages below FirstSeq were pruned, or they were
// never recorded because the capture joined late.
type Summary struct {
	Info
	HoleList []moldcast.Hole `json:"hole_list"`
}

// WorstOf returns the worst verdict of several recordings. For an empty list that is Intact, because nothing is proved.
func WorstOf(list []Summary) verdict.Verdict {
	var verdicts []verdict.Verdict
	for _, s := range list {
		verdicts = append(verdicts, s.Verdict)
	}
	return verdict.Worst(verdicts...)
}

func infosOf(views []*View) []Info {
	infos := []Info{}
	for _, v := range views {
		infos = append(infos, v.Info())
	}
	return infos
}
