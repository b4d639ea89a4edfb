package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// The verdict of a date leaves out void recordings, such as that of an unknown sender, and the raw copies of lines. Only the
// manifest says that a recording is of such a kind. An edit of that manifest could therefore hide a whole recording, with its
// holes and doubts. This file compares that claim with the seal inside a segment, and reads no messages.

// leftOutOn returns the recordings of a selected date that count for no verdict, according to their manifests.
func leftOutOn(day span.Day, s span.Selection) (refs []store.Ref) {
	for _, i := range s.All {
		if !i.IsVoid() && !i.LineCopy || !i.Ref().MayBeIn(day.Channel) {
			continue
		}
		date := s.Calendars.Of(i.BaseChannel()).Day(day.Date)
		if i.Segments > 0 && i.Overlaps(date.Begin, date.End) {
			refs = append(refs, i.Ref())
		}
	}
	return refs
}

// checkLeftOut fails the report if the description that keeps a recording out of it was edited. Any other damage of such
// a recording does not concern the date.
func (c *verifier) checkLeftOut(ctx context.Context, refs []store.Ref) error {
	if len(refs) == 0 {
		return nil
	}
	all, _ := c.archive.Load(store.Query{Refs: refs}) // A manifest that cannot be read is such other damage.
	for _, v := range all.Views {
		k := &recordingCheck{verifier: c, view: v, sealed: v.Sealed()}
		for _, f := range withNewestFacts(v) {
			_ = k.checkDescription(f) // A bucket that does not answer must not fail a date for a recording that is not judged.
		}
		c.report.shared = append(c.report.shared, k.faults...)
	}
	return ctx.Err()
}

// withNewestFacts returns the stored segments whose description decides of which kind a recording is. Those have the highest
// revision of its facts, and each node of a bucket counts its own revisions.
func withNewestFacts(v *store.View) []store.File {
	files := slices.DeleteFunc(slices.Collect(v.Files()), func(f store.File) bool { return f.State == store.InJournal || f.Facts == nil })
	newest := map[string]uint64{}
	for _, f := range files {
		newest[f.Uploader()] = max(newest[f.Uploader()], f.Facts.Revision)
	}
	return slices.DeleteFunc(files, func(f store.File) bool { return f.Facts.Revision < newest[f.Uploader()] })
}
