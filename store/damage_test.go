package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

const sampleEnd = 4001

// sample returns an archive with every kind of file, after kill -9.
func sample() *disk {
	d := newDisk()
	d.opts.Batch = true
	a := d.writer()
	defer a.Close()
	addSegment(a, day1, 1, 1001)
	check(a.Hold(day1, "case 7", "test"))
	addSegment(a, day1, 1001, 2001)
	must(a.PutSnapshot(day1, 5, strings.NewReader("state"), "test"))
	r := must(a.Record(day1))
	for q := seq(2001); q < sampleEnd; q += 200 {
		fill(r, q, q+200)
		r.Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Next: q + 200})
		check(a.Flush(ctx))
	}
	return d.crash(100)
}

// checkDamage checks a damaged sample: no message is wrong, at most so many are
// lost, Verify names the file and the range, and a repair restores everything.
func checkDamage(t *testing.T, d *disk, file string, most uint64) {
	a := d.reader()
	defer a.Close()
	v := must(a.View(day1))
	var want []string
	for i, lost := range readAll(t, v).Missing(between(1, sampleEnd)) {
		equal(t, "too much is lost: "+lost.String(), i > 0 || lost.Len() > most, false)
		_, n, _ := v.Append(nil, lost.First, 1, 1400, true)
		equal(t, "damaged messages served", n, 0)
		want = append(want, lost.String()+" damaged")
	}
	equal(t, "holes", holesOf(v), want)
	report := d.verify()
	equal(t, "holes in the report", report.Recordings[0].HoleList, holeInfos(v.Holes()))
	equal(t, "the file is named", slices.ContainsFunc(append(report.Faults, report.Notes...), func(f Fault) bool { return f.File == file }), true)

	w := d.writer()
	defer w.Close()
	check(w.Seal(ctx, nil))
	equal(t, "removed despite the hold", must(w.Prune(ctx, Retention{}, false, "test")).Removed, 0)
	must(w.Acknowledge(ctx, day1, "test"))
	equal(t, "missing after a repair without a source", d.verify().Missing, report.Missing)
	repair(w, day1)
	must(w.PutSnapshot(day1, 5, strings.NewReader("state"), "test"))
	report = d.verify()
	i := report.Recordings[0]
	equal(t, "after the repair", []any{report.Faults, i.Messages, i.Hold != nil, i.Fault}, "[[] 4000 true ]")
	equal(t, "messages are counted twice", must(w.Show(day1)).Lines[0].Messages > 4000, false)
}

func TestFlippedBits(t *testing.T) {
	base := sample()
	size := func(file string) int { return len(base.read(file)) }
	journal, table, manifest := journalName(3), day1.file("000002.sst"), day1.file(manifestFile)
	newline := bytes.IndexByte(base.read(manifest), '\n')
	regions := []struct {
		file     string
		from, to int // bytes; 0 is the end of the file
	}{
		{identityFile, 0, 0}, {auditFile, 0, 0}, {day1.file("snapshots/5"), 0, 0},
		{manifest, 0, 0}, {manifest, newline, newline + 1}, {manifest, size(manifest) - 1, 0},
		{day1.file("000001.sst"), 0, 0}, {table, size(table) - 1500, 0}, {table, size(table) - 53, 0},
		{journal, 0, 100}, {journal, slotSize, slotSize + 100},
		{journal, firstRecord, 0}, {journal, firstRecord, firstRecord + 200}, {journal, size(journal) - 200, 0},
	}
	random := testenv.Rand(15, 0)
	for i := range testenv.Size(700, 210) {
		r := regions[i%len(regions)]
		bit := 8*r.from + random.IntN(8*(cmp.Or(r.to, size(r.file))-r.from))
		t.Run(fmt.Sprintf("%s bit %d", path.Base(r.file), bit), func(t *testing.T) {
			d := base.crash(100)
			d.flip(r.file, bit)
			checkDamage(t, d, r.file, 235) // A block has up to 235 messages, and a record 200.
		})
	}
}

func TestLargerDamage(t *testing.T) {
	base := sample()
	journal, table, manifest := journalName(3), day1.file("000001.sst"), day1.file(manifestFile)
	for name, c := range map[string]struct {
		file    string
		content []byte // nil removes the file
		lost    uint64
	}{
		"journal cut":      {journal, base.read(journal)[:firstRecord], 2000},
		"segment cut":      {table, base.read(table)[:10_000], 700},
		"segment emptied":  {table, []byte{}, 1000},
		"segment removed":  {table, nil, 1000},
		"segment replaced": {table, base.read(day1.file("000002.sst")), 1000},
		"identity removed": {identityFile, nil, 0},
		"line removed":     {manifest, bytes.SplitN(base.read(manifest), []byte("\n"), 2)[1], 0},
	} {
		t.Run(name, func(t *testing.T) {
			d := base.crash(100)
			if d.write(c.file, c.content); c.content == nil {
				check(d.Remove("/a/" + c.file))
			}
			checkDamage(t, d, c.file, c.lost)
		})
	}
}

func TestAcknowledgementCoversOnlyKnownDamage(t *testing.T) {
	for _, file := range []string{auditFile, day1.file(manifestFile), day1.file("000001.sst")} {
		d := sample()
		d.flip(file, 8*100)
		a := d.writer()
		repair(a, day1)
		check(a.Close())
		equal(t, "complete", d.verify().Complete, true)
		d.flip(file, 8*101)
		equal(t, "complete after another change of "+file, d.verify().Complete, false)
	}
}

// The writer finds damage in its own journal, and stores the messages again.
func TestDamageInRunningJournal(t *testing.T) {
	d := newDisk()
	d.opts.Batch = true
	a := d.writer()
	defer a.Close()
	r := must(a.Record(day1))
	for q := seq(1); q < 600; q += 200 {
		must(r.Append(packet(day1, q, q+200)))
		check(a.Flush(ctx))
	}
	check(r.Close())
	d.flip(journalName(1), 8*(firstRecord+5000))
	equal(t, "readable", readAll(t, r.View()).Ranges(), "[1..200 401..600]")
	repair(a, day1)
	report := d.verify()
	equal(t, "verify", []any{report.Complete, report.Messages}, "[true 600]")
}

func TestUnreadableJournalIsKept(t *testing.T) {
	for name, breakIt := range map[string]func(*disk){
		"both slots": func(d *disk) { d.flip(journalName(3), 0); d.flip(journalName(3), 8*slotSize) },
		"I/O error":  func(d *disk) { d.fail(unix.EIO, journalName(3), errorfs.OpFileReadAt) },
	} {
		d := sample()
		breakIt(d)
		a := d.writer()
		fill(must(a.Record(day2)), 1, 10)
		equal(t, name, []any{a.Seal(ctx, nil) == nil && a.Health().SealErr != nil, a.Close(), d.journals(), d.verify().Faults[0].File}, "[true <nil> [3] journal/000003]")
	}
}

// Records of all sizes lie across the windows of the scan, between garbage.
func TestScanFindsEveryIntactRecord(t *testing.T) {
	var file []byte
	var want, got []int64
	m, random := newMagic(), testenv.Rand(16, 0)
	for range 60 {
		if random.IntN(5) == 0 {
			file = append(file, make([]byte, random.IntN(3*maxRecord))...)
		}
		want = append(want, int64(len(file)))
		file = record{body: make([]byte, (maxRecord-recordHeader)>>random.IntN(8))}.appendTo(file, m)
	}
	check(scanRecords(bytes.NewReader(file), m, span{0, int64(len(file))}, func(at int64, _ record) bool {
		got = append(got, at)
		return true
	}))
	equal(t, "offsets", got, want)
}

// FuzzJournal appends any record with a valid checksum to a journal. No reader
// may panic or hang.
func FuzzJournal(f *testing.F) {
	f.Add(uint8(kindPackets), uint64(4001), uint64(4005), moldcast.AppendPiece(nil, new(packet(day1, 4001, 4005))))
	f.Add(uint8(kindPackets), uint64(3000), uint64(7), []byte{})
	f.Add(uint8(kindBlock), uint64(2001), uint64(2002), []byte{1})
	f.Add(uint8(kindNotes), uint64(0), uint64(0), []byte(`{"facts":{"revision":9,"end":5000},"holes":[{"first":9,"next":90},{"first":100,"next":3}]}`))
	base := sample()
	f.Fuzz(func(t *testing.T, kind uint8, first, next uint64, body []byte) {
		decodeSlot(append(be.AppendUint32(nil, checksum(body)), body...))
		d := base.crash(100)
		file := d.read(journalName(3))
		r := record{kind: recordKind(kind), timedRange: timedRange{First: seq(first), Next: seq(next)}, body: body}
		d.write(journalName(3), r.appendTo(file, magic(be.Uint32(file[firstRecord:]))))
		a := d.reader()
		defer a.Close()
		must(must(a.View(day1)).Root(ctx, onward(0)))
		must(a.Show(day1))
		must(a.Verify(ctx, nil, nil))
	})
}

// badSector fails all reads of 4 KiB of one file.
type badSector struct {
	vfs.FS
	name string
	at   int64
}

type badSectorFile struct {
	vfs.File
	at int64
}

func (b badSector) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := b.FS.Open(name, opts...)
	if err == nil && strings.HasSuffix(name, b.name) {
		f = badSectorFile{f, b.at &^ 4095}
	}
	return f, err
}

func (f badSectorFile) ReadAt(p []byte, at int64) (int, error) {
	if at < f.at+4096 && at+int64(len(p)) > f.at {
		return 0, unix.EIO
	}
	return f.File.ReadAt(p, at)
}

func TestBadSectorCostsOnlyItsRecords(t *testing.T) {
	base, table := sample(), day1.file("000001.sst")
	for _, bad := range []badSector{
		{name: journalName(3)},
		{name: journalName(3), at: firstRecord + 9000},
		{name: table},
		{name: table, at: int64(len(base.read(table)) - 1)},
	} {
		d := base.crash(100)
		bad.FS = d.opts.FS
		d.opts.FS = bad
		equal(t, "at most two blocks are lost", d.verify().Messages >= sampleEnd-440, true)
		a := d.writer()
		repair(a, day1)
		check(a.Close())
		equal(t, "messages after the repair", d.verify().Messages, sampleEnd-1)
		equal(t, "the journal is kept", len(d.journals()) == 1, bad.at > firstRecord)
	}
}

func TestJournalWithTheLastGoodCopyIsKept(t *testing.T) {
	d := sample()
	d.fail(unix.EIO, journalDir, errorfs.OpRemove)
	a := d.writer()
	defer a.Close()
	wantError(t, a.Seal(ctx, nil), unix.EIO)
	check(a.Close())
	d.flip(day1.file("000003.sst"), 8*500)
	d.fail(nil, "")
	a = d.writer()
	defer a.Close()
	equal(t, "error, journals", []any{a.Seal(ctx, nil) != nil, d.journals()}, "[true [3]]")
}

func TestUnmountedArchiveIsNoDamage(t *testing.T) {
	d := sample()
	a := d.reader()
	defer a.Close()
	v := must(a.View(day1))
	check(d.Rename("/a", "/away"))
	_, err := v.Cursor(1).Next()
	wantError(t, err, ErrNotArchive)
	wantError(t, a.Refresh(), ErrNotArchive)
	check(errors.Join(d.Rename("/away", "/a"), a.Refresh()))
	equal(t, "messages", readAll(t, v).Count(), sampleEnd-1)
}

// A loss that the journal has recorded must outlast any one flipped bit, and the seal.
func TestFlippedBitErasesNoRecordedLoss(t *testing.T) {
	losses := map[string]func(*disk, *Recording){
		"hole at the end": func(_ *disk, r *Recording) {
			r.Hole(moldcast.Hole{Range: between(151, 201), Reason: moldcast.Unrecoverable})
		},
		"expected messages":  func(_ *disk, r *Recording) { r.Expect(201) },
		"end after the head": func(_ *disk, r *Recording) { r.Mark(moldcast.Mark{Kind: moldcast.End, Next: 201}) },
		"earlier start":      func(_ *disk, r *Recording) { r.Start(1) },
		"refused packet":     func(_ *disk, r *Recording) { r.Mark(unsequenced(1, 1<<16)) },
	}
	for name, lose := range losses {
		for _, hasSegment := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", after a segment: ", hasSegment), func(t *testing.T) {
				d := newDisk()
				a := d.writer()
				defer a.Close()
				r := must(a.Record(day1))
				r.Start(51)
				fill(r, 51, 101)
				if hasSegment {
					check(a.Seal(ctx, nil))
				}
				fill(r, 101, 151)
				check(a.Flush(ctx))
				lose(d, r)
				check(a.Flush(ctx))
				checkLossOutlastsFlips(t, d.crash(100))
			})
		}
	}
}

// checkLossOutlastsFlips flips a bit in each slot and each record of the one journal in turn.
func checkLossOutlastsFlips(t *testing.T, base *disk) {
	want := base.verify().Recordings[0]
	equal(t, "a loss is recorded", want.Missing+want.UnsequencedLost > 0, true)
	name := journalName(base.journals()[0])
	file := base.read(name)
	offsets := []int64{0, slotSize}
	for at := range records(file, magic(be.Uint32(file[firstRecord:]))) {
		offsets = append(offsets, at)
	}
	for _, at := range offsets {
		d := base.crash(100)
		d.flip(name, 8*int(at+20))
		before := d.verify().Recordings[0]
		isKept := before.Missing >= want.Missing && before.UnsequencedLost >= want.UnsequencedLost
		equal(t, fmt.Sprint("the loss is kept after a flip at ", at), isKept, true)
		for range 2 { // The second writer continues from the restored facts.
			a := d.writer()
			must(a.Record(day1)).Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Next: 151})
			check(errors.Join(a.Seal(ctx, nil), a.Close()))
			report := d.verify()
			after := report.Recordings[0]
			got := []any{report.Complete, after.Missing, after.UnsequencedLost, after.State}
			equal(t, fmt.Sprint("sealed after a flip at ", at), got, []any{false, before.Missing, before.UnsequencedLost, before.State})
		}
	}
}
