package importer

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// A take is the recording of one session from one start of its sender. If a capture was down while the sender restarted, its
// recording may mix two takes: the low numbers from before the restart, and the high ones from after it. A file that covers the
// restart can reveal that, and this file then splits the recording.
//
// In the real archive, the mix has already attracted packets of both takes. So the files are imported again into a temporary
// archive, where only their own packets decide. That is then the source of a repair, which does the split.
//
// The importer runs one import: im.takes are the recordings that it has opened, and im.report is its result. A take knows the
// messages that it had before the import (heldBefore), and how many faults of the report are conflicts with it (refusals).

// mayBeMixed reports whether t is older than the import, and the files have another take of its session at the same time.
func (t *take) mayBeMixed() bool {
	isRival := func(o *take) bool { return o != t && o.isUsed && o.key() == t.key() && o.overlaps(t) }
	return t.heldBefore.Len() > 0 && slices.ContainsFunc(t.channel.im.takes, isRival)
}

func (t *take) overlaps(o *take) bool {
	a, b := t.View().Activity(), o.View().Activity()
	return max(a.FirstTime, b.FirstTime) < min(a.LastTime, b.LastTime)
}

// key is equal for the takes that the same packet could continue.
func (t *take) key() store.Ref {
	return store.Ref{Channel: t.Ref().Channel, Session: t.channel.keyOf(arbiter.ID{Session: t.Ref().Session}).Session}
}

// splitMixed runs when all takes are closed. It does nothing if a file may be an export of ours, which would only repeat the
// mix.
func (im *importer) splitMixed(ctx context.Context) error {
	mixed := slices.DeleteFunc(slices.Clone(im.takes), func(t *take) bool { return !t.mayBeMixed() })
	if len(mixed) == 0 || im.hasExport() {
		return nil
	}
	again := im.repeatFor(mixed)
	if err := again.openTemporary(); err != nil {
		return err
	}
	defer again.removeTemporary()
	again.archive = again.temporary
	err := again.secondPass(ctx) // This stores the packets. The first pass, which finds the channels, is not repeated.
	for _, t := range again.takes {
		err = errors.Join(err, t.finish())
	}
	if err != nil {
		return err
	}
	s := repair.NewSync(im.archive, im.By, im.Log)
	var paths []string
	for _, f := range im.files {
		paths = append(paths, f.path())
	}
	site := repair.ArchiveSite(again.archive, brief.List(paths, 3, ", "))
	// OwnLines reads the trading hours without the rest of the audit log. After an error, the repair works without them.
	calendars, _ := im.archive.Calendars(im.archive.Now(), store.OwnLines)
	for _, t := range mixed {
		err = errors.Join(err, s.Channel(ctx, site, calendars, t.channel.name, listing.Describe(t.View()).Times))
	}
	im.report.addSync(s)
	if err != nil || again.report.Faults > 0 {
		return err
	}
	for _, t := range mixed {
		// The repair has replaced t by its parts. The packets that conflicted with t are now stored, and so are no faults.
		if t.View().Activity().Redundant {
			im.report.Faults -= t.refusals
			im.report.FaultList = slices.DeleteFunc(im.report.FaultList, func(f Fault) bool { return f.refusedBy == t })
		}
	}
	return nil
}

// repeatFor returns a second importer for the same files, which logs nothing and skips all channels but those of the takes. It
// takes over what im has found out about the files (im.streams) and redirects it, so im must read no more.
func (im *importer) repeatFor(takes []*take) *importer {
	again := newImporter(im.Config)
	again.Log = slog.New(slog.DiscardHandler)
	again.Progress = func(_, _ uint64) {}
	again.Preview = nil
	again.files = im.files
	again.wrongClocks = im.wrongClocks
	again.isReadLast = im.isReadLast
	again.streams = im.streams
	for flow, to := range im.streams.targets {
		c := again.channel(to.channel.name, flow.Feed)
		c.groups = to.channel.groups
		c.isUnwanted = !slices.ContainsFunc(takes, func(t *take) bool { return t.channel == to.channel })
		to.channel = c
		again.streams.targets[flow] = to
	}
	for i, f := range im.files {
		im.report.Files[i] = new(f.File) // The report keeps a copy, because reading f again counts its packets again.
	}
	return again
}

// addSync updates the results after a repair: it adds the recordings that have got messages, and removes those that are replaced.
func (r *Report) addSync(s *repair.Sync) {
	for _, ref := range slices.SortedFunc(maps.Keys(s.Results), store.Ref.Compare) {
		i := slices.IndexFunc(r.Sessions, func(o Result) bool { return o.Ref == ref })
		if i < 0 {
			i = len(r.Sessions)
			r.add(Result{})
		}
		r.Sessions[i].describe(s.Results[ref].View)
		r.Sessions[i].Messages += s.Results[ref].Messages
	}
	for _, ref := range s.Redundant {
		r.notef("%v mixes or repeats takes; other recordings now hold all its messages, so it is kept but not judged", ref)
		r.Sessions = slices.DeleteFunc(r.Sessions, func(o Result) bool { return o.Ref == ref })
	}
}
