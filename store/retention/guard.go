package retention

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Patience is how long a Guard delays limits that would delete more than half of the archive.
const Patience = 24 * time.Hour

// A Guard applies the limits of a node, and gives its user a day to notice a mistake in them, such as 90h instead of 90d.
//
// New or stricter limits wait if they would delete more than half of the archive. Meanwhile the earlier
// limits apply, and the new ones delete only what a full disk needs. The audit log has the limits in
// force and the beginning of a wait, so a restart changes neither. A Guard belongs to one goroutine.
type Guard struct {
	Rules Rules // only Keep and MaxBytes
	By    string

	// Waiting is set by Apply, and says why the limits wait. It is nil if they apply.
	Waiting error

	deadline time.Time // by the monotonic clock, so that a step of the clock does not end the wait
}

// limitsOf returns rules as the audit log stores them. There, "no limit" is 0, while in Rules it is negative.
func limitsOf(r Rules) history.Limits {
	return history.Limits{Keep: max(r.Keep, 0), MaxBytes: max(r.MaxBytes, 0)}
}

// loosest returns rules with the longer Keep and the larger MaxBytes of a and b.
func loosest(a, b history.Limits) Rules {
	return Rules{Keep: looser(a.Keep, b.Keep), MaxBytes: looser(a.MaxBytes, b.MaxBytes)}
}

// looser returns the limit that deletes less. In its arguments, 0 means no limit. In its result, -1 does, as in Rules.
func looser[T ~int64](a, b T) T {
	if min(a, b) == 0 {
		return -1
	}
	return max(a, b)
}

// Apply prunes by g.Rules, or by the earlier limits while g.Rules must wait. It writes each change of the limits to the
// audit log. Without limits, it only logs that earlier ones have ended.
func (g *Guard) Apply(ctx context.Context, a *store.Archive) (Report, error) {
	inForce, last, err := readLimits(a)
	if err != nil {
		return Report{}, err
	}
	wanted := limitsOf(g.Rules)
	rules := loosest(inForce, wanted)
	g.Waiting = nil
	if isStricter := limitsOf(rules) != wanted; isStricter {
		if err := g.decideWait(a, last); err != nil {
			return Report{}, err
		}
	}
	e := store.AuditEntry{Event: history.AuditLimitsWait, Limits: wanted, By: g.By, Reason: wanted.String()}
	if g.Waiting == nil {
		e.Event = history.AuditLimits
		rules = g.Rules
	}
	// Only a change is logged. An error does not prevent the prune, because a full disk refuses the entry and still needs room.
	var logErr error
	if e.Event != last.Event || e.Limits != last.Limits {
		logErr = a.Audit(e)
	}
	var report Report
	if hasLimit := limitsOf(rules) != (history.Limits{}); hasLimit {
		report, err = Apply(ctx, a, rules, g.By)
	}
	return report, cmp.Or(err, logErr)
}

// readLimits returns the limits in force, and the last entry about limits.
func readLimits(a *store.Archive) (inForce history.Limits, last store.AuditEntry, err error) {
	entries, err := a.Decisions()
	last.Event = history.AuditLimits // A log without such entries means that no limits are in force.
	for _, e := range entries {
		switch e.Event {
		case history.AuditLimits:
			inForce = e.Limits
			last = e
		case history.AuditLimitsWait:
			last = e
		}
	}
	return inForce, last, err
}

// confirm ends the wait of the limits that a user has applied by hand.
func confirm(a *store.Archive, r Rules, by string) error {
	_, last, err := readLimits(a)
	if err != nil || last.Event != history.AuditLimitsWait || last.Limits != limitsOf(r) {
		return err
	}
	return a.Audit(store.AuditEntry{Event: history.AuditLimits, Limits: last.Limits, By: by, Reason: last.Reason})
}

// decideWait sets Waiting if stricter limits must still wait.
func (g *Guard) decideWait(a *store.Archive, last store.AuditEntry) error {
	now, wanted := a.Now(), limitsOf(g.Rules)
	if g.deadline.IsZero() {
		var waited time.Duration
		if last.Limits == wanted { // The wait has begun before this process did.
			waited = max(now.Sub(last.Time), 0)
		}
		g.deadline = time.Now().Add(Patience - waited)
	}
	left := time.Until(g.deadline)
	if left <= 0 {
		return nil
	}
	selected, total, err := estimate(a, g.Rules)
	// A wait that has begun goes on, even if the limits now select less than half. A user who sees the problem may first place
	// holds (orders to delete nothing) on some recordings, and that must not end the wait for all others.
	isWaiting := last.Event == history.AuditLimitsWait && last.Limits == wanted
	if selected <= total/2 && !isWaiting {
		return err
	}
	g.Waiting = fmt.Errorf("%v would delete %s of %s, so that waits until %s",
		wanted, humanize.IBytes(selected), humanize.IBytes(total), now.Add(left).UTC().Format("2006-01-02 15:04 MST"))
	return nil
}

// estimate returns how many bytes the rules would delete, and the size to compare that with. The limits are judged only
// once. So it also counts what they would delete a little later: after a seal, after an upload, or within an hour.
func estimate(a *store.Archive, r Rules) (selected, total uint64, err error) {
	if r.Keep > 0 {
		r.Keep = max(r.Keep-time.Hour, 0)
	}
	// Only the recordings that may be too old need to be loaded. Of the others, all.Cached has a description.
	all, err := a.Load(store.Query{NeedsView: mayBeTooOld(a, r)})
	if err != nil {
		return 0, 0, err
	}
	const dryRun = true
	p := newPruner(a, r, dryRun, "") // It logs nothing, so it needs no name of a user.
	files := p.addCached(all.Cached) // It adds the size of the recordings that are not loaded to p.BytesBefore.
	var held, unsealed uint64
	for _, v := range all.Views {
		files = append(files, v.Segments()...)
		for f := range v.Files() {
			p.BytesBefore += f.Occupied()
			if v.Protection().Hold != nil {
				held += f.Occupied()
			} else if f.State == store.InJournal {
				unsealed += f.Occupied()
			}
		}
	}
	total = p.BytesBefore
	// MaxBytes alone may delete more than half. Held recordings stay in any case.
	if excess := total - min(total, max(held, uint64(p.rules.MaxBytes))); excess > total/2 {
		return excess, total, nil
	}
	for i, age := range p.sortByAge(files) {
		f := files[i]
		p.BytesAfter = total - selected // reasonToRemove compares this with MaxBytes.
		if p.reasonToRemove(f, age) != "" && f.View.Protection().Hold == nil {
			selected += f.Occupied()
		}
	}
	// A journal is not compressed, so its size must not hide that most segments would be deleted.
	return selected, total - unsealed, nil
}

// MakeRoom lets waiting limits delete as much as the disk needs to go on storing. It is cheap while the disk has room.
func (g *Guard) MakeRoom(ctx context.Context, a *store.Archive) (Report, error) {
	if g.Waiting == nil {
		return Report{}, nil
	}
	needed := a.RoomNeeded()
	if needed == 0 {
		return Report{}, nil
	}
	rules := g.Rules
	rules.bytesToFree = &needed
	return Apply(ctx, a, rules, g.By)
}
