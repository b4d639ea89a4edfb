package arbiter

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/joins"
)

// noteUnchecked opens a join.
func (t *Take) noteUnchecked(reason moldcast.DoubtReason, r moldcast.Range) {
	if reason == moldcast.Conflict && t.conflicts.Includes(r) {
		return
	}
	t.joins.Open(reason, r)
	t.noteConflicts(moldcast.Doubt{Reason: reason, Range: r})
}

// noteConflicts lets all conflicts form one doubt, as the archive does.
func (t *Take) noteConflicts(d moldcast.Doubt) {
	if d.Reason == moldcast.Conflict {
		t.conflicts = t.conflicts.Span(d.Range)
		t.joins.Load(moldcast.Doubt{Reason: d.Reason, Range: t.conflicts})
	}
}

// report passes a new or ended join on.
func (t *Take) report(d moldcast.Doubt) {
	cfg := &t.arbiter.cfg
	report := cfg.Unchecked
	if d.State == moldcast.Proved {
		t.cancelProof(d.Range)
		d.State = moldcast.Open
		report = cfg.Proved
	} else if d.Reason != moldcast.Conflict || t.conflicts.Empty() {
		t.arbiter.Counters.UncheckedJoins++
	}
	if report != nil {
		report(t.rec, d)
	}
}

// proveByLine ends the joins whose sides the stretch of snd has delivered, and those that p
// has closed. p is stored already, and isNew says that it had new messages.
func (t *Take) proveByLine(snd *sender, p *Packet, isNew bool) {
	r, from := p.Range(), snd.stretch.from
	t.joins.End(func(j *joins.Join) bool {
		if r.Contains(j.Range.First) && t.compare(p) == Same {
			j.LowerBy = snd
		}
		// The lower side of a skip was delivered before the join existed.
		hasLower := from != 0 && from <= j.Range.First && (j.LowerBy == snd || j.Reason == moldcast.Skipped)
		if hasLower && r.Contains(j.Last()) && t.compare(p) == Same {
			return true
		}
		j.Filled = j.Filled || isNew && j.Inner().Overlaps(r)
		return r.Overlaps(j.Range) && t.skipIsGone(j)
	})
}

// skipIsGone reports whether the lines have delivered all that j had skipped, and none of
// it is in doubt. Each packet then has the next number, which needs no proof.
func (t *Take) skipIsGone(j *joins.Join) bool {
	if j.Reason != moldcast.Skipped || !j.Filled || j.Repaired {
		return false
	}
	missing, _ := t.gaps.Missing(j.Range)
	doubtsFill := func(o joins.Join) bool { return o.Reason != moldcast.Skipped && j.Inner().Overlaps(o.Range) }
	return missing.Empty() && !j.Inner().Overlaps(t.conflicts) && !slices.ContainsFunc(t.joins.Joins(), doubtsFill)
}
