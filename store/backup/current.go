package backup

import (
	"bytes"
	"math"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// The copy already has nearly all recordings of an old archive. This file finds those, so that a backup need not load them. It
// remembers nothing of an earlier backup, and looks at the copy each time. So it notices a file that the copy has lost.
//
// A store.CachedInfo stands only for a recording without a fault, which has no other files than its manifest and its segments.

// newSelector returns the store.Query.NeedsView of one attempt. Load may call it twice for one recording, so the
// selector keeps its first answer.
func (j *job) newSelector() func(*store.CachedInfo) bool {
	isInJournal := map[store.Ref]bool{} // checkHasJournals needs the messages of these recordings.
	for _, runs := range j.to.journals {
		for _, run := range runs {
			isInJournal[run.Ref] = true
		}
	}
	answers := map[store.Ref]bool{}
	return func(x *store.CachedInfo) bool {
		ref := x.Ref()
		if _, isKnown := answers[ref]; !isKnown {
			answers[ref] = isInJournal[ref] || !j.hasSegments(ref, x.OnDisk.Numbers) || !j.hasManifest(ref)
		}
		return answers[ref]
	}
}

// hasSegments reports whether the copy has each of the numbered segments of a recording.
func (j *job) hasSegments(ref store.Ref, numbers []uint64) bool {
	return !slices.ContainsFunc(numbers, func(n uint64) bool { return j.to.dir.Missing(ref.File(disk.SegmentName(n))) })
}

// hasManifest reports whether the copy has all lines of a manifest. It compares their bytes, because a damaged sector of either
// disk changes neither the size nor the time of a file. After an error, copyRecording finds its cause.
func (j *job) hasManifest(ref store.Ref) bool {
	name := ref.File(disk.ManifestFile)
	original, err := j.from.ReadFile(name, math.MaxInt64)
	if err != nil {
		return false
	}
	copied, err := j.to.dir.ReadFile(name, int64(len(original)))
	return err == nil && bytes.Equal(copied, original)
}
