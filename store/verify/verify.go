// Package verify gives recordings their verdict. It reads every message, and compares the
// audit log, the manifests, the signed statements and the files with each other.
//
// The audit log lists each change of the archive. A manifest lists the files of one recording, with their hashes. A statement
// is a signed list of hashes of messages. A hole is a range of missing messages.
//
// For a date or a period, [Judge] then reads the facts, and package judge has all the rules.
//
// No fault is harmless until that is proved. [Settle] ends those for which a repair has a
// proof, and those that a person accepts.
package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/internal/verdict"
	"github.com/moldtape/moldtape/store/span"
)

// Report is the result of Run.
type Report struct {
	Verdict    store.Verdict `json:"verdict"`  // the worst one
	Complete   bool          `json:"complete"` // the verdict is store.Complete
	Sessions   int           `json:"sessions"`
	Segments   int           `json:"segments"`
	Blocks     int           `json:"blocks"`
	Snapshots  int           `json:"snapshots"`
	Messages   uint64        `json:"messages"` // that can be read
	Missing    uint64        `json:"missing"`  // messages in holes, without those that a capture still requests
	Bytes      uint64        `json:"bytes"`    // read from segments and journals
	Recordings []Recording   `json:"recordings"`
	Faults     []store.Fault `json:"faults"`
	Notes      []store.Fault `json:"notes"` // faults that are settled, or that concern other messages

	Days     []*Day `json:"days,omitempty"`   // for each name that means a day, by date and channel
	IsClosed bool   `json:"closed,omitempty"` // there was nothing to judge, because no channel has traded

	// The verdict leaves out the recordings of an unknown sender, those that a user has deleted,
	// and those whose messages a repair has stored in other recordings.
	FromUnknownSenders []string `json:"strangers,omitempty"`
	Deleted            []string `json:"deleted,omitempty"`
	Redundant          []string `json:"redundant,omitempty"`

	Uncovered  []string    `json:"uncovered,omitempty"`  // for a day: its absent channels, and earlier recordings whose loss may reach it
	Statements *Statements `json:"statements,omitempty"` // nil if the archive has none

	Absences []span.Absence `json:"-"` // the reasons for Uncovered, for each day

	shared      []store.Fault   // those of Faults that no recording has
	unassigned  []store.Fault   // faults of the archive as a whole; a report on only some recordings may list them as notes
	isPending   bool            // a bucket awaits uploads that may change the verdict
	awaited     []store.Awaited // the recordings of which a bucket has no segment yet
	vanished    []store.Fault   // for the recordings that only the statements still have; not counted yet
	chainFaults int             // how many of Faults concern only the statements

	segments map[string]moldcast.Range // the bounds of the segments that differ from their hash, by name
}

// Recording is the result for one recording.
type Recording struct {
	store.Summary
	Period *Period `json:"period,omitempty"` // the trading hours or the typed period; nil if it was judged whole

	Outages store.Outages `json:"outages,omitempty"` // across which a hole or a possible restart lies

	// Blind has the parts of the period that may hide messages, each with its cause.
	Blind store.Outages `json:"blind,omitempty"`

	view *store.View
}

// View returns the recording that was verified.
func (r Recording) View() *store.View { return r.view }

// PeriodOrZero returns the zero Period if the whole recording was judged.
func (r Recording) PeriodOrZero() Period {
	if r.Period == nil {
		return Period{}
	}
	return *r.Period
}

// Run reads the given recordings completely, or all if refs is empty. It compares each file
// with the inventory, decodes every block, and checks the journals and the audit log.
// The function progress may be nil.
//
// Damage is not an error: it is in the report, and in the Views of a. Run stores it with
// View.StoreFindings, and changes no other file. A file that cannot be reached is an error.
func Run(ctx context.Context, a *store.Archive, refs []store.Ref, progress func(store.Progress)) (Report, error) {
	return run(ctx, &verifier{archive: a, storesFindings: true, meter: background.Meter{Report: progress}}, refs)
}

// Inspect is Run for an archive that is only read. It changes no file.
func Inspect(ctx context.Context, a *store.Archive, refs []store.Ref) (Report, error) {
	return run(ctx, &verifier{archive: a}, refs)
}

func run(ctx context.Context, c *verifier, refs []store.Ref) (Report, error) {
	c.report = newReport()
	err := c.run(ctx, refs)
	return c.report, err
}

func newReport() Report {
	return Report{Recordings: []Recording{}, Faults: []store.Fault{}, Notes: []store.Fault{}, segments: map[string]moldcast.Range{}}
}

// A verifier is one verification. Its method run reads the signed statements into chain. Then checkRecording (recording.go)
// reads each recording, and adds it to report. Last, run adds the faults that belong to no recording.
type verifier struct {
	archive *store.Archive
	chain   *statement.Chain
	report  Report
	meter   background.Meter

	storesFindings bool // the faults that are found are written to the manifests, so that later commands know them
}

func (c *verifier) run(ctx context.Context, refs []store.Ref) error {
	if err := c.readChain(ctx, refs); err != nil {
		return err
	}
	all, err := c.archive.Load(store.Query{Refs: refs})
	if err != nil {
		return err
	}
	views, shared := all.Views, all.Shared // shared has the findings that belong to no single recording.
	for _, v := range views {
		c.meter.Total += v.Info().BytesDisk
		if stated := c.chain.Recordings[v.Ref()]; stated != nil {
			c.meter.Total += bytesOf(v.Info(), stated.Listed.Count()) // These messages are read again for their hashes.
		}
	}
	for _, v := range views {
		err := c.checkRecording(ctx, v)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return err
		}
	}
	r := &c.report
	r.shared = slices.Concat(shared.Faults, r.shared)
	r.unassigned = shared.Unassigned
	r.awaited = shared.Awaited
	r.Notes = append(r.Notes, shared.Notes...)
	r.sum()
	// A fault of the archive as a whole is only a note, unless one of the verified recordings has it too.
	r.Notes = append(r.Notes, slices.DeleteFunc(slices.Clone(shared.Unassigned), func(f store.Fault) bool { return slices.Contains(r.Faults, f) })...)
	if err := c.findVanished(shared.Hidden); err != nil {
		return err
	}
	if len(refs) == 0 { // A report on the whole archive also counts what no recording shows.
		r.countVanished()
		r.countUnassigned()
		r.isPending = shared.IsPending
	}
	r.sum()
	return nil
}

// bytesOf estimates how many bytes are read for some messages of a recording.
func bytesOf(info store.Info, messages uint64) uint64 {
	share := min(1, float64(messages)/float64(max(info.Messages, 1)))
	return uint64(share * float64(info.BytesDisk))
}

// leaveOutVoid keeps the recordings out of the verdict that belong to no day: those of an unknown sender, deleted ones and
// redundant ones. One foreign packet would otherwise spoil the verdict for good. It leaves out nothing if the archive has only
// such recordings. One that was not deleted still counts if it has a fault.
func (r *Report) leaveOutVoid() {
	if !slices.ContainsFunc(r.Recordings, func(x Recording) bool { return !x.IsVoid() }) {
		return
	}
	r.Recordings = slices.DeleteFunc(r.Recordings, func(x Recording) bool {
		if x.Deleted {
			r.Deleted = append(r.Deleted, x.Ref().String())
			return true
		}
		if x.Redundant && x.Fault == "" {
			r.Redundant = append(r.Redundant, x.Ref().String())
			return true
		}
		hasDamage := slices.ContainsFunc(x.HoleList, func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged })
		isLeftOut := x.UnknownSender && x.Fault == "" && !hasDamage
		if isLeftOut {
			r.FromUnknownSenders = append(r.FromUnknownSenders, x.Ref().String())
		}
		return isLeftOut
	})
	r.sum()
}

// countUnassigned turns the notes that concern only the whole archive into faults.
func (r *Report) countUnassigned() {
	r.shared = slices.Concat(r.shared, r.unassigned)
	r.Notes = slices.DeleteFunc(r.Notes, func(f store.Fault) bool { return slices.Contains(r.unassigned, f) })
}

// sum computes the totals from the recordings.
func (r *Report) sum() {
	var verdicts []store.Verdict
	var faults []store.Fault
	r.Messages, r.Missing = 0, 0
	for _, recording := range r.Recordings {
		verdicts = append(verdicts, recording.Verdict)
		faults = append(faults, recording.Faults...)
		r.Messages += recording.Messages
		r.Missing += recording.Missing - recording.Awaited
	}
	if len(r.shared) > 0 { // A fault that no recording has still fails the report.
		verdicts = append(verdicts, verdict.Of(verdict.Evidence{Damaged: true}))
	}
	if r.isPending {
		verdicts = append(verdicts, verdict.Of(verdict.Evidence{Pending: true}))
	}
	for _, day := range r.Days {
		verdicts = append(verdicts, day.Verdict)
	}
	verdicts = slices.DeleteFunc(verdicts, func(v store.Verdict) bool { return v == "" }) // A day without trading may have no verdict.
	r.IsClosed = len(r.Days) > 0 && len(verdicts) == 0
	r.Sessions = len(r.Recordings)
	r.Faults = verdict.Union(faults, r.shared)
	r.Verdict = verdict.Worst(verdicts...)
	r.Complete = r.Verdict == store.Complete
}
