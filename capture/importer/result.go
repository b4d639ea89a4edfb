package importer

import (
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Result is what an import did to one take, which is one recording of a session. It is an element of Report.Sessions.
type Result struct {
	Channel     string            `json:"channel"`
	Session     string            `json:"session"`
	Take        int               `json:"take"`
	Verdict     store.Verdict     `json:"verdict"`
	FirstSeq    moldcast.Seq      `json:"first_seq"`
	NextSeq     moldcast.Seq      `json:"next_seq"`   // the first missing message
	HeadSeq     moldcast.Seq      `json:"head_seq"`   // one past the highest stored message
	Messages    uint64            `json:"messages"`   // stored for the first time, and durable
	Duplicates  uint64            `json:"duplicates"` // stored before, with the same bytes
	Conflicts   uint64            `json:"conflicts"`  // stored before, with other bytes
	Heartbeats  uint64            `json:"heartbeats"`
	Unsequenced uint64            `json:"unsequenced"` // packets in the files, of all lines
	Ended       bool              `json:"ended"`
	Holes       int               `json:"holes"`
	HoleList    moldcast.HoleList `json:"hole_list"`
	NotStored   uint64            `json:"not_stored"` // new, but not durable because the disk failed

	Ref      store.Ref `json:"-"`
	view     *store.View
	unsynced []moldcast.Range // what NotStored counts
}

// describe sets the fields that describe the whole recording, as opposed to the counters of this import.
func (r *Result) describe(v *store.View) {
	info := v.Info()
	r.view = v
	r.Ref = v.Ref()
	r.Channel = info.Channel
	r.Session = info.Session
	r.Take = info.Take
	r.FirstSeq = info.FirstSeq
	r.NextSeq = info.NextSeq
	r.HeadSeq = info.HeadSeq
	r.Holes = info.Holes
	r.HoleList = v.Holes()
	_, r.Ended = v.Ended()
}

// finish records the new holes of t, makes it durable and completes its result.
// A take is a recording that the import has open for writing, and t.result has collected its counters.
func (t *take) finish() error {
	for _, o := range t.contributions { // These say which file has added which messages.
		t.storeContribution(o)
	}
	r := &t.result
	r.describe(t.View())
	// Only now is it certain that no further file fills a gap. A take to which no packet has belonged stays unchanged.
	for _, h := range r.HoleList {
		isUnrecorded := h.Time == 0 && h.Reason == moldcast.NotCaptured // A hole that is stored has a time.
		if t.isUsed && isUnrecorded {
			t.AddHole(h)
		}
	}
	if err := t.Recording.Close(); err != nil {
		r.dropUnsynced(t.View().Coverage(), t.Unsynced())
		return fmt.Errorf("%v: %w", t.Ref(), err)
	}
	// A capture that has started meanwhile may have closed the recording, to write it itself. failOn checks for that even
	// without an error, and then stores ErrTakenOver as the failure of the whole import.
	t.failOn(nil)
	return nil
}

// dropUnsynced removes from the result what a failed disk may not have stored, so that the report claims only durable
// messages.
func (r *Result) dropUnsynced(held, unsynced []moldcast.Range) {
	r.unsynced = unsynced
	if len(unsynced) == 0 {
		return
	}
	durable := moldcast.SetOf(held)
	for _, lost := range r.unsynced {
		r.NotStored += lost.Len()
		durable.Remove(lost)
	}
	r.Messages -= min(r.Messages, r.NotStored)
	r.Ended = false
	var lowest moldcast.Range
	if durable.Len() > 0 {
		lowest = durable.Ranges()[0]
	}
	r.FirstSeq, r.NextSeq = lowest.First, lowest.Next
	r.HeadSeq = durable.Bounds().Next
	r.HoleList = slices.DeleteFunc(r.HoleList, func(h moldcast.Hole) bool { return h.Range.First >= r.HeadSeq })
	r.Holes = len(r.HoleList)
}
