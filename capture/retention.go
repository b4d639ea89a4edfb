package capture

import (
	"context"
	"log/slog"
	"time"

	"github.com/moldtape/moldtape/store"
)

// Retention removes old segments while a node captures.
type Retention struct {
	Rules store.Retention
	Every time.Duration
	By    string // the user, for the audit log
	Log   *slog.Logger
}

// Run applies the rules at once and then periodically, until ctx is done.
func (r Retention) Run(ctx context.Context, archive *store.Archive) {
	tick := time.NewTicker(r.Every)
	defer tick.Stop()
	wasOver, notUploaded := false, 0
	for {
		report, err := archive.Prune(ctx, r.Rules, false, r.By)
		if err == nil {
			r.log(report, wasOver)
			if report.NotUploaded > notUploaded {
				r.Log.Warn("retention keeps segments that are not uploaded; if the archive has no bucket any more, delete its directory upload", "segments", report.NotUploaded)
			}
			wasOver, notUploaded = report.Over > 0, report.NotUploaded
		} else if ctx.Err() == nil {
			r.Log.Error("retention failed; it is tried again", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// log reports removals, and each time the archive crosses its size limit.
func (r Retention) log(report store.PruneReport, wasOver bool) {
	if report.Removed > 0 {
		r.Log.Info("retention has deleted segments", "removed", report.Removed, "bytes_before", report.BytesBefore, "bytes_after", report.BytesAfter)
	}
	switch over := report.Over > 0; {
	case over && !wasOver:
		r.Log.Warn("retention cannot reach --max-bytes; lower --segment-size, or release recordings on hold",
			"max_bytes", r.Rules.MaxBytes, "bytes", report.BytesAfter,
			"journal_bytes", report.BytesJournal, "on_hold", report.Held, "unreadable", report.Unreadable)
	case wasOver && !over:
		r.Log.Info("retention: the archive fits --max-bytes again", "max_bytes", r.Rules.MaxBytes, "bytes", report.BytesAfter)
	}
}
