package storetest

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A Plant is a large archive for the tests of cost: it has one complete recording for each channel and day, and each segment
// has one message. Recording years of days would take too long. So only the last day is really recorded. For the others,
// Write produces valid manifests and lines in the audit log, but empty segment files, which a test must not read.
type Plant struct{ Channels, Days, Segments int }

// PlantEnd is the midnight after the last day of each Plant.
var PlantEnd = time.Date(2021, 1, 1, 0, 0, 0, 0, time.UTC)

// Ref names a recording. Both numbers count from 0.
func (p Plant) Ref(channel, day int) store.Ref {
	return Named(fmt.Sprint("feed", channel), fmt.Sprint("D", day))
}

// TimeOf returns the time of a segment's message and seal.
func (p Plant) TimeOf(day, segment int) time.Time {
	return PlantEnd.AddDate(0, 0, day-p.Days).Add(9*time.Hour + time.Duration(segment)*time.Minute)
}

// number returns the number of a segment, which is also that of its journal. It counts from 1 through all days.
func (p Plant) number(day, segment int) uint64 { return uint64(day*p.Segments + segment + 1) }

// Write creates the archive in a directory of the host.
func (p Plant) Write(dir string) {
	d := disk.Dir{FS: vfs.Default, Root: dir}
	Check(Must(store.OpenWriter(dir, store.Options{Batch: true})).Close())
	// The new audit log has a single line, which the invented ones continue. Its hash leaves out the newline.
	log := chain{lines: Must(os.ReadFile(d.Path(disk.AuditFile)))}
	log.prev = history.HashOf(log.lines[:len(log.lines)-1])
	for day := range p.Days - 1 {
		p.writeDay(d, day, &log)
	}
	Check(os.WriteFile(d.Path(disk.AuditFile), log.lines, 0o644))
	// The real writer must continue after the numbers of the invented journals.
	id := Must(identity.Read(d))
	id.LastJournal = uint64((p.Days - 1) * p.Segments)
	Check(errors.Join(d.Remove(disk.IdentityFile), identity.Write(d, id)))
	a := Must(store.OpenWriter(dir, store.Options{Batch: true, Clock: func() time.Time { return p.TimeOf(p.Days-1, p.Segments) }}))
	p.recordDay(a, p.Days-1)
	Check(a.Close())
}

// Record records and seals all days. Unlike Write, it produces segments that a test can read.
//
// It calls open for each day to get a new writer. A writer finishes its journal five seconds after an End of Session. If one
// writer recorded all days on a busy machine, it would do that in the middle of a later day, and shift the segment numbers.
func (p Plant) Record(open func() *store.Archive) {
	for day := range p.Days {
		a := open()
		p.recordDay(a, day)
		Check(a.Close())
	}
}

// recordDay records and seals one day.
func (p Plant) recordDay(a *store.Archive, day int) {
	var recordings []*store.Recording
	for channel := range p.Channels {
		recordings = append(recordings, Must(a.Record(p.Ref(channel, day))))
	}
	for n := range p.Segments {
		for _, r := range recordings {
			packet := Packet(r.Ref(), Seq(n+1), Seq(n+2))
			packet.Time = moldcast.StampOf(p.TimeOf(day, n))
			Must(r.Append(packet))
			if n == p.Segments-1 {
				r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: Seq(n + 2), Stamp: packet.Time})
				Check(r.Close())
			}
		}
		Check(a.Seal(Ctx, nil))
	}
}

// A chain builds a manifest or an audit log in memory. Each line has the hash of the line before.
type chain struct {
	lines []byte
	prev  string
}

func (c *chain) add(entry any) {
	line := Must(history.Line(c.prev, entry))
	c.prev = history.HashOf(line)
	c.lines = append(append(c.lines, line...), '\n')
}

// writeDay writes the manifests and the empty segments of one day, and adds its entries to the audit log.
func (p Plant) writeDay(d disk.Dir, day int, log *chain) {
	manifests := make([]chain, p.Channels)
	for n := range p.Segments {
		opened := history.AuditEntry{Event: history.AuditOpened, Time: p.TimeOf(day, n), File: disk.JournalName(p.number(day, n))}
		sealed := opened
		sealed.Event = history.AuditSealed
		for channel := range manifests {
			s := p.segment(channel, day, n)
			manifests[channel].add(history.Entry{Time: s.Sealed, Sealed: s})
			opened.Recordings = append(opened.Recordings, history.Listed{Session: s.Recording})
			sealed.Recordings = append(sealed.Recordings, history.ListedOf(s))
		}
		log.add(opened)
		log.add(sealed)
	}
	for channel, manifest := range manifests {
		ref := p.Ref(channel, day)
		pathOf := func(n int) string { return d.Path(ref.File(disk.SegmentName(p.number(day, n)))) }
		Check(d.Mkdir(ref.Dir()))
		Check(os.WriteFile(d.Path(ref.File(disk.ManifestFile)), manifest.lines, 0o644))
		Check(os.WriteFile(pathOf(0), nil, 0o644))
		for n := 1; n < p.Segments; n++ {
			Check(os.Link(pathOf(0), pathOf(n))) // A link needs no inode.
		}
	}
}

// segment returns the description that a seal would have written.
func (p Plant) segment(channel, day, n int) *segment.Info {
	at := p.TimeOf(day, n)
	listed := history.Listed{Session: p.Ref(channel, day).String(), SHA256: history.HashOf(fmt.Append(nil, channel, day, n))}
	listed.Bounds.First = Seq(n + 1)
	listed.Bounds.Next = Seq(n + 2)
	listed.Bounds.From = moldcast.StampOf(at)
	listed.Bounds.To = listed.Bounds.From
	s := listed.Lost(p.number(day, n), at) // This builds a description from the entry of the log.
	s.Magic = 1 << 31                      // Without a magic, the description would count as lost.
	s.Messages = 1
	s.Size = 1000
	s.Facts = &ledger.Facts{Revision: uint64(n + 1), WantedFrom: 1, End: Seq(p.Segments + 1), Groups: []string{"239.1.0.1:26400", "239.2.0.1:26400"}}
	s.Captures = []ledger.CaptureInfo{{Started: p.TimeOf(0, 0), Began: p.TimeOf(day, 0), Until: at, Node: "node", Stats: []byte("{}")}}
	return s
}
