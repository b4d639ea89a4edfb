package importer

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// A file may be wrong, so a recording (a take) must show which of its messages were imported, from where and by whom. This file
// stores that provenance. It also keeps an export of the recording from ending a discontinuity, which is a doubt whether the
// sender has restarted between two messages.
//
// A take is a recording that the import has opened. It embeds the store's writer, so AddFill, AddDoubt and the like store a
// record with the recording. t.channel.file() is the file that is being imported now, t.contribution is the entry of the file
// that has last changed t, and t.contributions has those of all files that may still add messages.

// A contribution is what one file has added to a take. It is stored twice: marked as unfinished with the first new message,
// and in full when the file has ended.
type contribution struct {
	file  *file      // nil before the first change
	batch *batch     // the files that were read together with it
	fill  store.Fill // the record that is stored

	// controls spans the times of its heartbeats and other control packets. It is set only if a live capture has written the take.
	controls store.Times
}

func (o *contribution) hasControls() bool { return o.controls.From != 0 }

// An addition is a packet with a message that the take never had before the import.
type addition struct {
	file   *file
	packet moldcast.Range
}

// beginChange must precede each change of t. The audit log names a file before anything of
// it is stored, so that not even a kill hides who has added messages.
func (t *take) beginChange() error {
	im := t.channel.im
	f := t.channel.file()
	if i := slices.IndexFunc(t.contributions, func(o *contribution) bool { return o.file == f }); i >= 0 {
		t.contribution = t.contributions[i]
		return nil
	}
	// This is the first change by f. The files that have ended before it can add nothing more, so their records are completed.
	t.contributions = slices.DeleteFunc(t.contributions, func(o *contribution) bool {
		isOver := o.batch != im.batch || o.file.period.to < f.period.from
		if isOver {
			t.storeContribution(o)
		}
		return isOver
	})
	path := f.path()
	t.contribution = &contribution{file: f, batch: im.batch, fill: store.Fill{Time: im.Now().UTC(), By: im.By, Source: path, Lines: t.channel.expectedLines()}}
	if len(f.flows) > 0 { // Only a capture file has a period.
		t.contribution.fill.FileBegan = f.period.from.Time().UTC()
	}
	t.contributions = append(t.contributions, t.contribution)
	err := t.Archive.Audit(store.AuditEntry{Event: store.AuditImport, Session: t.Ref().String(), By: im.By, Reason: "from " + path})
	t.failOn(err) // An error ends the whole import.
	return err
}

// path names the file as the source of messages.
func (f *file) path() string {
	if absolute, err := filepath.Abs(f.Name); err == nil && f.Name != "-" {
		return absolute
	}
	return f.Name
}

func (im *importer) hasExport() bool {
	return slices.ContainsFunc(im.files, func(f *file) bool { return f.mayBeExport })
}

func (t *take) OpenDiscontinuity(d moldcast.Doubt) { t.AddDoubt(d) }

// EndDiscontinuity ends a discontinuity, because a file shows that the sender has not restarted there. The file may be wrong, so
// the audit log names it.
func (t *take) EndDiscontinuity(d moldcast.Doubt) {
	im := t.channel.im
	if t.mayBeOwnExport(d.Range) {
		im.report.notef("%v: %s does not rule out the possible restart %v, because it may be an export of this recording; import a capture of the line, or run `moldtape repair`",
			t.Ref(), t.channel.file().Name, d.Range)
		return
	}
	if t.beginChange() == nil {
		t.EndDoubt(d)
	}
}

// mayBeOwnExport reports whether the current file may be an export of t. An export repeats both sides of any discontinuity (a
// possible restart), so it would seem to rule that out. The file is no export if it has added a message in r that t never had.
// The files of the batch that has created t count as one file.
func (t *take) mayBeOwnExport(r moldcast.Range) bool {
	current := t.channel.file()
	hasAdded := (t.isNewInBatch || t.lastAddition.file == current) && !t.lastAddition.packet.Intersect(r).Empty()
	return current.mayBeExport && !hasAdded
}

// everHeld returns the messages that are stored or damaged.
func everHeld(v *store.View) moldcast.Set {
	held := moldcast.SetOf(v.Coverage())
	for _, h := range v.Holes() {
		if h.Reason == moldcast.Damaged {
			held.Add(h.Range)
		}
	}
	return held
}

// addsTo reports whether a range has a message that t lacks.
func (t *take) addsTo(r moldcast.Range) bool {
	part, isStored := t.View().Covers(r)
	return part != r || !isStored
}

// noteAdded counts the new messages of a packet for the current file.
func (t *take) noteAdded(packet moldcast.Range, stored int) {
	if !t.heldBefore.Includes(packet) {
		t.lastAddition = addition{t.contribution.file, packet}
	}
	f := &t.contribution.fill
	isFirst := f.Imported == 0
	if isFirst || packet.First < f.FirstSeq {
		f.FirstSeq = packet.First
	}
	f.LastSeq = max(f.LastSeq, packet.Next-1)
	f.Imported += uint64(stored)
	f.Untimed = t.contribution.file.lacksTimes
	if isFirst {
		begun := *f
		begun.Unfinished = true
		t.AddFill(begun) // storeContribution replaces it, unless the import is killed.
	}
}

// storeContribution stores with the recording what a file has added.
func (t *take) storeContribution(o *contribution) {
	hasMessages := o.fill.Imported > 0
	if hasMessages {
		t.AddFill(o.fill)
	}
	if o.file.lacksTimes { // The rest is evidence about times, and those of this file are invented.
		return
	}
	if o.hasControls() {
		t.AddControlImport(o.fill, o.controls)
	}
	if offset := t.clocks[o.file].offset; offset != nil && (hasMessages || o.hasControls()) {
		t.AddWitness(store.Witness{Source: o.fill.Source, Offset: offset})
	}
}

// A fileClock measures how far the times of a file differ from those that the take had before the import. To judge whether a day
// is complete, `verify` needs that offset to use the times of the file.
type fileClock struct {
	offset  *moldcast.Stamp // the file's time of a message minus ours, or nil
	highest moldcast.Seq    // Up to here, a packet is the late copy of a slower line.
	due     moldcast.Stamp  // the time in the file for the next measurement
}

// compareClock measures the offset with a packet that the take has already. It reads at most one stored packet for each second
// of the file.
func (t *take) compareClock(p *moldcast.Piece) {
	if !t.ownTimes.Contains(p.First) { // Our time of this message is invented or copied.
		return
	}
	f := t.channel.file()
	clock := t.clocks[f]
	if p.First > clock.highest && p.Time >= clock.due {
		clock.due = p.Time + moldcast.Stamp(time.Second)
		ours, err := t.View().Cursor(p.First).Next() // The comparison of the messages reports an error.
		// A repaired packet has the time of its retransmission.
		if err == nil && (ours.Flags|p.Flags)&moldcast.Repaired == 0 {
			clock.offset = new(p.Time - ours.Time)
		}
	}
	clock.highest = max(clock.highest, p.First)
	t.clocks[f] = clock
}

// expectedLines returns the configured lines for store.Fill.Lines. It is empty unless the feed has units, which are partitions
// with their own sequence numbers.
func (c *channel) expectedLines() string {
	if c.feed.Covers != feed.CoversUnit {
		return ""
	}
	lines := slices.Clone(c.im.Lines[c.name])
	for i, group := range lines {
		addr, _ := netip.ParseAddrPort(group) // It was printed from an address.
		if c.im.Named[addr].IsStandby {
			lines[i] += ",standby"
		}
	}
	return strings.Join(lines, " ")
}
