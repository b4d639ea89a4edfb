package importer

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store"
)

// A user who looks at the first messages of a large file should not wait for the import of the rest. This file finds a moment at
// which the beginning of the recordings is final, and passes that beginning to Config.Preview.
//
// The rest of the files could change the beginning in four ways: by a packet with an earlier time, by a lower number, by filling
// a hole, or by another recording. The first pass has seen all packets, so it can rule those out. Otherwise there is no preview.

// A Beginning is the part of an import that the rest of the files will not change.
type Beginning struct {
	Archive *store.Archive // It is valid only during the call of Config.Preview.
	Refs    []store.Ref    // the recordings so far, in the order of Report.Sessions
	UpTo    moldcast.Stamp // All messages up to this time are stored. It may be store.Forever.
}

// wantsPreview reports whether a preview is still to come. A pipe gets none, because its import cannot be cancelled.
func (im *importer) wantsPreview() bool { return im.Preview != nil && im.report.CanRepeat }

// previewMessages offers a preview of a single BinaryFILE, whose messages are always in order.
func (im *importer) previewMessages() {
	if im.wantsPreview() && len(im.files) == 1 && im.files[0].Format == capfile.BinaryFile {
		im.preview(store.Forever)
	}
}

// earliestUnread returns the lowest time that a datagram may have which the sorter has not released. queue has the readers of
// the files that have not ended.
func (im *importer) earliestUnread(queue []*fileReader) moldcast.Stamp {
	earliest := im.sorter.earliest()
	for _, s := range queue {
		earliest = min(earliest, s.due-s.file.disorder)
	}
	return earliest
}

// previewCaptures offers a preview of capture files, which have no further datagram before the time earliest.
func (im *importer) previewCaptures(earliest moldcast.Stamp) {
	areMergedByTime := im.batch.showsLines && len(im.batch.files) == len(im.files) && len(im.wrongClocks) == 0
	if im.wantsPreview() && areMergedByTime && im.hasBegunAll() {
		im.preview(earliest - 1)
	}
}

// hasBegunAll reports whether each session and unit of each line has a recording, which holds its lowest message.
func (im *importer) hasBegunAll() bool {
	for flow, to := range im.streams.targets {
		if flow.Resends && !to.hasUnknownLines { // It only fills holes.
			continue
		}
		for _, start := range flow.Starts() {
			start.Unit = to.unitOf(start.Unit)
			if !slices.ContainsFunc(im.takes, func(t *take) bool { return t.channel == to.channel && t.begins(start) }) {
				return false
			}
		}
	}
	return true
}

// begins reports whether t is a recording of that session and unit, and holds that message.
func (t *take) begins(s capfile.Start) bool {
	isOfSession := t.channel.feed.Dated() || t.Ref().Session == s.Session
	_, isStored := t.View().Covers(moldcast.Only(s.First))
	return isOfSession && t.View().Feed().Unit == s.Unit && (s.First == 0 || isStored)
}

// preview calls Config.Preview, unless packets still wait for their recording. The files have no further packet up to upTo.
func (im *importer) preview(upTo moldcast.Stamp) {
	for _, c := range im.channels {
		c.flush()
	}
	if slices.ContainsFunc(im.channels, func(c *channel) bool { return len(c.waiting) > 0 || c.arbiter.IsUndecided() }) {
		return
	}
	b := Beginning{Archive: im.archive, UpTo: upTo}
	for _, t := range im.takes {
		b.Refs = append(b.Refs, t.Ref())
		for _, h := range t.View().Holes() { // A later packet may fill it, and gets a time between its neighbours.
			b.UpTo = min(b.UpTo, h.Before-1)
		}
	}
	im.Preview(b)
	im.Preview = nil
}
