package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Patience is how long a Guard delays limits.
const Patience = 24 * time.Hour

// A Guard applies the limits of a node, and gives its user a day to notice a mistake in them, such as 90h instead of 90d.
//
// New or stricter limits wait if they would delete more than half of the archive. Meanwhile the earlier
// limits apply, and the new ones delete only what a full disk needs. MaxBytes waits in the same way if a flood has
// filled it; see flood.go. The audit log has the limits in force and the beginning of a wait, so a restart changes neither.
// A Guard belongs to one goroutine.
type Guard struct {
	Rules Rules // only Keep and MaxBytes
	By    string

	// Waiting is set by Apply, and says why the limits wait. It is nil if they apply.
	Waiting error

	deadline    time.Time // by the monotonic clock, so that a step of the clock does not end the wait
	largestDate uint64    // as last measured; a flood is much larger
	isOffline   bool      // the last run has failed for that reason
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
	log, err := readLimits(a)
	if err != nil {
		return Report{}, err
	}
	wanted, last := limitsOf(g.Rules), log.last
	rules, err := g.decideWait(a, log)
	if err != nil {
		return Report{}, err
	}
	e := store.AuditEntry{Event: history.AuditLimitsWait, Limits: wanted, By: g.By, Reason: wanted.String()}
	if g.Waiting == nil {
		e.Event = history.AuditLimits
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
	g.isOffline = errors.Is(err, store.ErrUnavailable)
	return report, cmp.Or(err, logErr)
}

// A limitsLog is what the audit log says about limits. Without such entries, no limits are in force.
type limitsLog struct {
	inForce history.Limits
	waited  moldcast.Stamp   // when the last wait ended without a change of the limits, or 0
	last    store.AuditEntry // the last entry about limits
}

func readLimits(a *store.Archive) (log limitsLog, err error) {
	entries, err := a.Decisions()
	log.last.Event = history.AuditLimits
	for _, e := range entries {
		switch e.Event {
		case history.AuditLimits:
			if log.isWaiting(e.Limits) {
				log.waited = moldcast.StampOf(e.Time)
			}
			log.inForce = e.Limits
			log.last = e
		case history.AuditLimitsWait:
			log.last = e
		}
	}
	return log, err
}

func (log limitsLog) isWaiting(l history.Limits) bool {
	return log.last.Event == history.AuditLimitsWait && log.last.Limits == l
}

// confirm ends the wait of the limits that a user has applied by hand.
func confirm(a *store.Archive, r Rules, by string) error {
	log, err := readLimits(a)
	if err != nil || !log.isWaiting(limitsOf(r)) {
		return err
	}
	return a.Audit(store.AuditEntry{Event: history.AuditLimits, Limits: log.last.Limits, By: by, Reason: log.last.Reason})
}

// decideWait sets Waiting, and returns the rules that apply now.
func (g *Guard) decideWait(a *store.Archive, log limitsLog) (Rules, error) {
	rules, cause, err := g.findCause(a, log)
	if err != nil {
		return Rules{}, err
	}
	g.Waiting = nil
	if cause == "" {
		g.deadline = time.Time{}
		return g.Rules, nil
	}
	now := a.Now()
	if g.deadline.IsZero() {
		var waited time.Duration
		if log.isWaiting(limitsOf(g.Rules)) { // The wait has begun before this process did.
			waited = max(now.Sub(log.last.Time), 0)
		}
		g.deadline = time.Now().Add(Patience - waited)
	}
	left := time.Until(g.deadline)
	if left <= 0 {
		return g.Rules, nil
	}
	g.Waiting = fmt.Errorf("%s, so %v waits until %s", cause, limitsOf(g.Rules), now.Add(left).UTC().Format("2006-01-02 15:04 MST"))
	return rules, nil
}

// findCause says why the limits should wait, or returns "". It also returns the rules for the time of the wait.
func (g *Guard) findCause(a *store.Archive, log limitsLog) (meanwhile Rules, cause string, err error) {
	wanted := limitsOf(g.Rules)
	meanwhile = loosest(log.inForce, wanted)
	isStricter := limitsOf(meanwhile) != wanted
	if meanwhile.MaxBytes > 0 {
		cause, err = g.findFlood(a, uint64(meanwhile.MaxBytes), log)
	}
	if cause != "" {
		meanwhile.MaxBytes = -1
	}
	if err != nil || cause != "" || !isStricter {
		return meanwhile, cause, err
	}
	selected, total, err := estimate(a, g.Rules)
	// A wait that has begun goes on, even if the limits now select less than half. A user who sees the problem may first place
	// holds on some recordings, and that must not end the wait for all others.
	if selected > total/2 || log.isWaiting(wanted) {
		cause = fmt.Sprintf("the new limits would delete %s of %s", humanize.IBytes(selected), humanize.IBytes(total))
	}
	return meanwhile, cause, err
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
			if v.Protection().IsHeld() {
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
		if p.reasonToRemove(f, age) != "" && !f.View.Protection().IsHeld() {
			selected += f.Occupied()
		}
	}
	// A journal is not compressed, so its size must not hide that most segments would be deleted.
	return selected, total - unsealed, nil
}

// IsBehind reports whether the last Apply has kept what the limits select, because they wait or because the bucket is down.
func (g *Guard) IsBehind() bool { return g.Waiting != nil || g.isOffline }

// MakeRoom lets limits that are behind delete as much as the disk needs to go on storing. It is cheap while the disk has room.
func (g *Guard) MakeRoom(ctx context.Context, a *store.Archive) (Report, error) {
	if !g.IsBehind() {
		return Report{}, nil
	}
	needed := a.RoomNeeded()
	if needed == 0 {
		return Report{}, nil
	}
	rules := g.Rules
	rules.bytesToFree = &needed
	rules.isOffline = g.isOffline
	return Apply(ctx, a, rules, g.By)
}
