package verify

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Some faults cannot be repaired by fetching messages. If a line of a manifest is damaged or a journal was deleted, all
// messages may be there, but the archive cannot prove it. Such a fault would fail the recording forever, so a repair can settle
// it in one of two ways:
//
//   - It is proved harmless, because a source has the same messages. The remedy of the fault says how much must be compared.
//   - A person accepts it and gives a reason. The recording is then never complete.
//
// A source is the archive or peer from which the repair fetches.
//
// A repair asks Report.Needs what to compare, passes its Proof to Report.Classify, and records the outcome with Settle.
//
// A Report is the result of verifying a recording. Its Faults include those of the signed statements, which chainFaults
// counts.

// Proof is what a repair has compared with its sources, or has taken from them.
type Proof struct {
	Messages moldcast.Set

	// AllUntil says that one archive or peer has the same messages, and has seen no others until this time.
	// It is store.Forever if that source has seen the take end, and 0 if there is no such source.
	AllUntil moldcast.Stamp
}

// Needs says what a Proof must cover to end the faults of a report: some messages, or all of the recording.
func (r Report) Needs() (messages moldcast.Set, all bool) {
	for _, f := range r.Faults {
		all = all || f.Remedy == verdict.CompareAll
		// r.segments has the ranges of the segments that differ from their hash. Even once the missing messages of such a
		// segment are fetched, its others must be compared.
		if segment, ok := r.segments[f.File]; ok {
			messages.Add(segment)
		}
	}
	return messages, all
}

// NeedsRepair is false if there is no fault, or if all concern only the chain of signed statements.
func (r Report) NeedsRepair() bool { return len(r.Faults) > r.chainFaults }

// NeedsItsFile reports whether no comparison with a source can end a fault.
func NeedsItsFile(f store.Fault) bool { return f.Remedy == verdict.AcceptOnly }

// Classify divides the faults of the report on one recording into those that a proof ends, and those that can only be accepted.
// Faults in neither list cannot be settled, and need other files or messages.
func (r Report) Classify(v *store.View, p Proof) (proved, unproved []store.Fault) {
	for _, f := range verdict.Union(r.Faults, r.unassigned) { // unassigned has the faults of the archive as a whole.
		switch {
		case f.Remedy == verdict.NoRemedy: // Its file or its messages must be replaced.
		case p.covers(v, f):
			proved = append(proved, f)
		default:
			unproved = append(unproved, f)
		}
	}
	return proved, unproved
}

// covers reports whether the proof is enough for the remedy of a fault.
func (p *Proof) covers(v *store.View, f store.Fault) bool {
	switch f.Remedy {
	case verdict.Harmless:
		return true
	case verdict.CompareRange: // Each stored message in the range of the fault must have been compared.
		return !slices.ContainsFunc(v.Coverage(), func(held moldcast.Range) bool {
			return len(p.Messages.Missing(held.Intersect(f.Seqs()))) > 0
		})
	case verdict.CompareAll:
		outlastsFault := p.AllUntil >= cmp.Or(f.Until, store.Forever) // Until is the latest time that the fault can affect, or 0.
		// A segment that the audit log lacks (NotLogged) is proved only if the comparison has read that very file.
		return outlastsFault && !(f.Kind == inventory.NotLogged && overlaps(v, f.File))
	}
	return false
}

// overlaps reports whether another segment has messages of a file. A comparison may then
// have read that one instead.
func overlaps(v *store.View, name string) bool {
	var own, others moldcast.Set
	for f := range v.Files() {
		set := &others
		if f.Name == name {
			set = &own
		}
		for _, r := range f.Ranges {
			set.Add(r.Seqs())
		}
	}
	return slices.ContainsFunc(own.Ranges(), others.Overlaps)
}

// Settle records in the audit log that some faults from Classify have ended, and adds the lines that
// the manifest or that log lack. With a reason they are accepted, and without one they are proved.
// For accepted ones, the caller has marked the recording with a doubt, so that it is never complete.
// A gap in the audit log concerns all recordings, but ends only for this one, because the others have no such mark.
func Settle(ctx context.Context, v *store.View, faults []store.Fault, by, reason string) error {
	if len(faults) == 0 {
		return nil
	}
	return v.Change(func(c *store.Change) error {
		for _, f := range faults {
			e := store.AuditEntry{Event: history.AuditAcknowledged, Session: v.Ref().String(), By: by, File: f.File, Reason: f.Problem, SHA256: f.ID}
			if reason != "" {
				e.Event = history.AuditAccepted
				e.Reason = reason + " (" + f.Problem + ")"
			}
			if err := settle(ctx, c, f, e); err != nil {
				return err
			}
		}
		return nil
	})
}

// settle logs the end of one fault, and adds the line that the manifest needs for it, if any.
func settle(ctx context.Context, c *store.Change, f store.Fault, e store.AuditEntry) error {
	var line *history.Entry
	segments := c.View().Segments()
	i := slices.IndexFunc(segments, func(s store.File) bool { return s.Name == f.File })
	switch {
	case strings.HasSuffix(f.File, disk.ManifestFile):
		line = &history.Entry{Acknowledged: f.ID}
	case f.ID == "" && i >= 0: // The manifest or the log lacks the segment.
		file := segments[i]
		info := *file.Info
		if file.Unlisted { // The manifest lacks it, and gets a line with the hash from the audit log.
			info.SHA256 = file.Hash
			line = &history.Entry{Sealed: &info}
		}
		if info.SHA256 == "" {
			var err error
			info.SHA256, _, err = disk.HashFile(ctx, file.Open)
			if err != nil {
				return err
			}
		}
		if f.Remedy != verdict.Harmless { // The audit log lacks it, so the entry lists it.
			e.Recordings = []history.Listed{history.ListedOf(&info)}
		}
	}
	if err := c.Audit(e); err != nil || line == nil {
		return err
	}
	return c.Append(*line)
}
