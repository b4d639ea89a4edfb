package capture

import (
	"context"
	"log/slog"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
)

// Retention removes old segments while a node captures. Package retention decides what to delete; this type only repeats that,
// and logs the results.
//
// While retention.Guard delays the limits, or the bucket is down, it deletes only what keeps the disk from filling.
type Retention struct {
	Rules retention.Rules
	By    string // the user, for the audit log
	Log   *slog.Logger

	// OnWait is called after each run with the reason why the limits are delayed, or with nil.
	OnWait func(error)

	// OnResult gets the error of each run, or nil.
	OnResult func(error)
}

// Run applies the rules at once and then every minute, until ctx is done.
func (r Retention) Run(ctx context.Context, archive *store.Archive) {
	guard := &retention.Guard{Rules: r.Rules, By: r.By}
	var last retention.Report
	for {
		wasWaiting := guard.Waiting != nil
		report, err := guard.Apply(ctx, archive)
		if guard.Waiting != nil && !wasWaiting {
			r.Log.Warn("retention waits", "why", guard.Waiting)
		}
		r.OnWait(guard.Waiting)
		if report.ClockSteps > last.ClockSteps { // This is logged even if the run has failed later on.
			r.Log.Warn("a pause of more than 7 days between two seals does not count as age; check the clock, or use `moldtape prune --before TIME`", "steps", report.ClockSteps)
			last.ClockSteps = report.ClockSteps
		}
		if ctx.Err() == nil {
			r.OnResult(err)
		}
		if err == nil {
			r.log(report, last)
			last = report
		} else if ctx.Err() == nil {
			r.Log.Error("retention failed; it is tried again", "err", err)
		}
		if r.pause(ctx, archive, guard) != nil {
			return
		}
	}
}

// pause waits for a minute. While the limits are behind, it watches the disk, which could fill in that time.
func (r Retention) pause(ctx context.Context, archive *store.Archive, guard *retention.Guard) error {
	end := time.Now().Add(time.Minute)
	for guard.IsBehind() && time.Now().Before(end) {
		report, err := guard.MakeRoom(ctx, archive)
		if report.Removed > 0 {
			r.Log.Warn("the disk is almost full, so retention has deleted the oldest segments without further delay", "removed", report.Removed)
		}
		if err != nil {
			r.Log.Error("retention cannot make all the room that is needed; it is tried again", "err", err)
		}
		wait := 2 * time.Second
		hasSearched := report.BytesBefore > 0 || err != nil // The report is empty while the disk has room.
		if hasSearched && report.Removed == 0 {             // A search loads many recordings, so one in vain is not repeated soon.
			wait = 15 * time.Second
		}
		if err := mcast.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	return mcast.Sleep(ctx, time.Until(end))
}

// log reports removals, and what has changed since the last run.
func (r Retention) log(report, last retention.Report) {
	if report.NotUploaded > last.NotUploaded {
		r.Log.Warn("retention keeps segments without an intact uploaded copy; if the archive has no bucket any more, `moldtape restore` rebuilds it as one that needs none", "segments", report.NotUploaded)
	}
	if report.Removed > 0 {
		r.Log.Info("retention has deleted segments", "removed", report.Removed, "bytes_before", report.BytesBefore, "bytes_after", report.BytesAfter)
	}
	over, wasOver := report.Over > 0, last.Over > 0 // Over is the number of bytes above the limit.
	switch {
	case over && !wasOver:
		r.Log.Warn("retention cannot reach --max-bytes; lower --segment-size, or release recordings on hold",
			"max_bytes", r.Rules.MaxBytes, "bytes", report.BytesAfter,
			"journal_bytes", report.BytesJournal, "on_hold", report.Held, "unreadable", report.Unreadable)
	case wasOver && !over:
		r.Log.Info("retention: the archive fits --max-bytes again", "max_bytes", r.Rules.MaxBytes, "bytes", report.BytesAfter)
	}
}
