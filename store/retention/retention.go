// Package retention deletes old segments by age, size or date. A segment may be deleted
// only if all of this is true:
//
//   - A rule selects it. Whole segments are deleted, the oldest first, and never a journal.
//   - Its recording is not on hold, or covered by the hold of a date or of a recording that it replaces.
//   - The manifest of its recording is intact, because a damaged line may have been a hold.
//   - The audit log has lost no entry that may concern its recording, for the same reason.
//   - The backend of the archive does not keep it; see [store.Backend]. It does so if the
//     segment is locked, or if its uploaded copy is missing or differs.
//
// A segment is a finished file of a recording, and a journal is a file that a capture still appends to. The manifest lists the
// segments and the hold of one recording.
//
// Snapshots (states of an application) and cached results are deleted together with the messages that follow them.
// Cached results count in the size of the archive, but no segment is deleted for their sake.
//
// A hold is a user's order to delete nothing of a recording, for example during a legal case.
//
// A [Guard] delays limits that may be a mistake, and those that a flood has reached.
//
// A [Deletion] removes one whole recording under the same conditions.
//
// [Hold] and [Release] place and end the holds of the recordings and dates that a user names.
package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Rules say which segments Prune removes. One matching rule is enough.
type Rules struct {
	Keep     time.Duration // segments of at least this age; negative: no limit
	MaxBytes int64         // the oldest segments until the archive fits; negative: no limit
	Before   time.Time     // segments sealed before this date; zero: no limit

	// Only Guard.MakeRoom sets these.
	bytesToFree *uint64 // it counts down, and the prune ends at 0
	isOffline   bool    // the prune does not ask the bucket

	// Only a Deletion sets these.
	only           []*store.View // the recordings to delete; all others are kept
	snapshotsBelow moldcast.Seq  // the snapshots below this number are removed in any case
	reason         string        // for the audit log
}

// Limits below these delete nearly everything, so they are more often a forgotten unit than a wish.
const (
	UsualKeep     = 24 * time.Hour
	UsualMaxBytes = 1_000_000_000
)

// Slip says which rule looks like a typing error, or returns "". The user must confirm such rules.
func (r Rules) Slip(now time.Time) string {
	switch {
	case 0 <= r.Keep && r.Keep < UsualKeep:
		return fmt.Sprintf("--keep %v keeps less than a day", r.Keep)
	case 0 <= r.MaxBytes && r.MaxBytes < UsualMaxBytes:
		return fmt.Sprintf("--max-bytes keeps only %s", humanize.Bytes(uint64(r.MaxBytes)))
	case r.Before.After(now):
		return "--before lies in the future"
	}
	return ""
}

func (r Rules) hasFreedEnough() bool { return r.bytesToFree != nil && *r.bytesToFree == 0 }

// Item is a segment or a snapshot that Prune removes.
type Item struct {
	Session  string       `json:"session"`
	Segment  string       `json:"segment"`   // "000012.sst" or "snapshots/SEQ"
	FirstSeq moldcast.Seq `json:"first_seq"` // 0 if it holds no message
	LastSeq  moldcast.Seq `json:"last_seq"`  // inclusive
	Messages uint64       `json:"messages"`
	Bytes    uint64       `json:"bytes"`
	Sealed   time.Time    `json:"sealed"`
	Reason   string       `json:"reason"` // "age", "date" or "size"; "pruned" for a snapshot; the text of a Deletion
}

// Report says what Prune removed, or what it would remove in a dry run.
type Report struct {
	DryRun       bool     `json:"dry_run"`
	Items        []Item   `json:"segments"`  // oldest first
	Snapshots    []Item   `json:"snapshots"` // the messages that follow them were pruned
	Removed      int      `json:"removed"`   // segments; 0 in a dry run
	BytesBefore  uint64   `json:"bytes_before"`
	BytesAfter   uint64   `json:"bytes_after"`
	BytesJournal uint64   `json:"bytes_journal"`     // part of BytesAfter that is not sealed yet
	BytesCache   uint64   `json:"bytes_checkpoints"` // of the cached results that were removed
	Over         uint64   `json:"over_bytes"`        // part of BytesAfter above MaxBytes
	Held         []string `json:"held"`              // recordings on hold
	Unreadable   []string `json:"unreadable"`        // recordings kept because their manifest is damaged
	Locked       []Item   `json:"locked"`            // kept by a lock of the storage
	NotUploaded  int      `json:"not_uploaded"`      // segments kept because they have no intact uploaded copy
	ClockSteps   int      `json:"clock_steps"`       // steps of the clock that did not count as age
}

// Prune removes whole segments, oldest first, and the snapshots whose following messages are then missing. It works beside
// writers and readers. The argument by names the user for the audit log. After an error, the report says what was removed
// until then. If a Guard is delaying the same limits, this call confirms them and ends the delay.
func Prune(ctx context.Context, a *store.Archive, r Rules, dryRun bool, by string) (Report, error) {
	// The filter says which recordings are loaded, which here is all of them.
	p := newPruner(a, r, dryRun, by)
	report, err := p.prune(ctx, func(*store.CachedInfo) bool { return true })
	if err = errors.Join(err, p.holdErr); err != nil || dryRun {
		return report, err
	}
	return report, confirm(a, r, by)
}

// Apply is Prune for a node, which calls it often. To stay cheap in a large archive, it loads only the recordings that may
// be too old. While the archive exceeds Rules.MaxBytes, it repeats the prune, and each time also loads the recordings with
// the oldest remaining segment. The lists of the report describe only the last round.
func Apply(ctx context.Context, a *store.Archive, r Rules, by string) (Report, error) {
	isOld := mayBeTooOld(a, r)
	last := new(pruner) // the previous round
	for {
		const dryRun = false
		p := newPruner(a, r, dryRun, by)
		p.Removed = last.Removed
		_, err := p.prune(ctx, func(x *store.CachedInfo) bool {
			// Files are numbered through the whole archive, the oldest first. OnDisk.First is the recording's lowest number, and
			// firstUnloaded the lowest of any recording that the last round has not loaded, or MaxUint64 if there is none.
			return isOld(x) || x.OnDisk.First <= last.firstUnloaded
		})
		p.BytesBefore = max(p.BytesBefore, last.BytesBefore)
		fits, isAllLoaded := p.Over == 0, p.firstUnloaded == math.MaxUint64
		if err != nil || fits || isAllLoaded || r.hasFreedEnough() {
			return p.Report, errors.Join(err, p.holdErr)
		}
		r.isOffline = p.rules.isOffline
		last = p
	}
}

// mayBeTooOld returns a filter for the recordings in which Keep or Before may select a segment.
func mayBeTooOld(a *store.Archive, r Rules) func(*store.CachedInfo) bool {
	// latest is the latest time of a seal that a rule selects. Unlike UnixNano, Sub does not overflow for the zero time.
	latest := r.Before.Sub(time.Unix(0, 0))
	if r.Keep >= 0 {
		latest = max(latest, a.Now().Add(-r.Keep).Sub(time.Unix(0, 0)))
	}
	return func(x *store.CachedInfo) bool { return x.Oldest <= moldcast.Stamp(latest) }
}
