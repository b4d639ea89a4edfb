package importer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file handles the import of a session that a running capture is writing. A recording has only one writer. So the packets
// of that session go to a temporary archive. At the end, that archive is the source of a repair, which passes the difference
// to the capture through its socket.
//
// The importer (im) runs one import into im.archive, and collects results and faults in im.report. It has a channel for each feed,
// and a take for each recording that it has opened. channel.captured maps each diverted session to the capture's recording.

// ErrTakenOver means that a capture has started, and needs a recording of the import. Importing the files again adds the rest.
var ErrTakenOver = errors.New("a capture has taken the recording over; run the import again")

// keyOf returns an ID that is equal for all takes (recordings) that the same packet could continue. Usually these are the takes
// of one session. A dated feed has no session names, and its takes are named after their dates, so there the name is ignored.
func (c *channel) keyOf(id arbiter.ID) arbiter.ID {
	if c.feed.Dated() {
		id.Session = moldcast.Session{}
	}
	return id
}

// archiveOf returns the archive that receives the packets of a session.
func (c *channel) archiveOf(id arbiter.ID) *store.Archive {
	if c.captured[c.keyOf(id)] != nil {
		return c.im.temporary
	}
	return c.im.archive
}

// divert sends a session to the temporary archive, because a capture writes one of its takes.
func (c *channel) divert(id arbiter.ID, live *store.View) error {
	c.captured[c.keyOf(id)] = live
	return c.im.openTemporary()
}

// openTemporary creates the temporary archive unless it exists.
func (im *importer) openTemporary() error {
	if im.temporary != nil {
		return nil
	}
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return err
	}
	im.temporary, err = store.OpenWriter(dir, store.Options{Batch: true, Sync: time.Minute, MinFree: im.Reserve.On(dir), Log: im.Log})
	if err != nil {
		remove()
		return err
	}
	im.removeTemporary = func() {
		im.temporary.Close() // Nothing of it is needed any more.
		remove()
	}
	return nil
}

// repairLiveRecording repairs the archive from a closed take of the temporary one, and adds the result to the report.
func (t *take) repairLiveRecording(ctx context.Context) {
	im, theirs := t.channel.im, listing.Describe(t.View())
	site := repair.ArchiveSite(t.Archive, t.contribution.fill.Source)
	// The repair must see only t, and not the other takes of the temporary archive.
	listAll := site.List
	site.List = func(ctx context.Context, q listing.Query) ([]*listing.Recording, error) {
		list, err := listAll(ctx, q)
		list = slices.DeleteFunc(list, func(r *listing.Recording) bool { return r.View != t.View() })
		for _, r := range list {
			t.distrustExport(r)
		}
		return list, err
	}
	s := repair.NewSync(im.archive, im.By, im.Log)
	// OwnLines reads the trading hours without the rest of the audit log. After an error, the repair works without them.
	calendars, _ := im.archive.Calendars(im.archive.Now(), store.OwnLines)
	if err := s.Channel(ctx, site, calendars, t.channel.name, theirs.Times); err != nil {
		im.report.faultf("", "%v: %v", t.Ref(), err)
	} else if len(s.Results) == 0 {
		im.report.faultf("", "%v: nothing was stored, because the live recording has other messages or a fault; use another --channel", t.Ref())
	}
	if t.result.Unsequenced > 0 {
		im.report.notef("%v is being captured, so the packets without numbers were not stored; import the file again later", t.Ref())
	}
	for _, ref := range slices.SortedFunc(maps.Keys(s.Results), store.Ref.Compare) {
		r := t.result
		r.describe(s.Results[ref].View)
		r.Messages = s.Results[ref].Messages
		// What was new to the temporary archive, but not to the real one, is a duplicate.
		r.Duplicates += t.result.Messages - min(r.Messages, t.result.Messages)
		im.report.add(r)
	}
}

// distrustExport weakens theirs, the description of t, if the files may have been exported from the live recording. That
// recording may have doubts: places where the sender may have restarted. An export has the messages on both sides of such a
// place, and so would seem to rule the restart out. So theirs gets each of those doubts, unless it has new messages within it.
// It also loses its evidence of when packets arrived (Witness and Relayed), because those times may be our own estimates.
func (t *take) distrustExport(theirs *listing.Recording) {
	c := t.channel
	if !c.im.hasExport() {
		return
	}
	live := c.captured[c.keyOf(arbiter.ID{Session: theirs.Session, Unit: theirs.Feed.Unit})]
	had := everHeld(live)
	theirs.Witness = store.Witness{}
	theirs.Relayed = nil
	theirs.Doubts = append(theirs.Doubts, slices.DeleteFunc(listing.Describe(live).Doubts, func(d moldcast.Range) bool {
		return moldcast.CountIn(theirs.Held, d) > moldcast.CountIn(had.Ranges(), d)
	})...)
}
