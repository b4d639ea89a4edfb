package store_test

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/restore"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/snapshot"
	"github.com/moldtape/moldtape/store/verify"
)

// checkDamage checks a damaged sample: no message is wrong, at most so many are
// lost, Verify names the file and the range, and a repair restores everything.
func checkDamage(t *testing.T, d, backup *Disk, file string, most uint64) {
	a := d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	var want []string
	for i, lost := range ReadAll(t, v).Missing(Between(1, SampleEnd)) {
		Equal(t, "too much is lost: "+lost.String(), i > 0 || lost.Len() > most, false)
		_, n, _ := v.Append(nil, lost.First, 1, 1400, true)
		Equal(t, "damaged messages served", n, 0)
		want = append(want, lost.String()+" damaged")
	}
	Equal(t, "holes", HolesOf(v), want)
	verified := d.Verify()
	Equal(t, "holes in the report", Strings(verified.Recordings[0].HoleList), Strings(v.Holes()))
	Equal(t, "the file is named", slices.ContainsFunc(append(verified.Faults, verified.Notes...), func(f store.Fault) bool { return f.File == file }), true)

	Must(restore.AuditLog(a, backup.Reader(), "test"))
	w := d.Writer()
	defer w.Close()
	Check(w.Seal(Ctx, nil))
	Equal(t, "removed despite the hold", Must(retention.Prune(Ctx, w, retention.Rules{}, false, "test")).Removed, 0)
	Acknowledge(w, Day1, verify.Proof{})
	Equal(t, "missing after a repair without a source", d.Verify().Missing, verified.Missing)
	Repair(w, Day1)
	Must(snapshot.Put(Must(w.LoadOne(Day1, store.FilesOnly)), 5, strings.NewReader("state"), "test"))
	verified = d.Verify()
	i := verified.Recordings[0]
	Equal(t, "after the repair: faults", verified.Faults, nil)
	Equal(t, "after the repair: messages", i.Messages, 4000)
	Equal(t, "after the repair: has hold", i.Hold != nil, true)
	Equal(t, "after the repair: fault", i.Fault, "")
	Equal(t, "messages are counted twice", Must(report.Show(w, Day1)).Lines[0].Messages > 4000, false)
}

func TestFlippedBits(t *testing.T) {
	t.Parallel()
	envtest.NotWithRace(t)
	base := Sample()
	size := func(file string) int { return len(base.Read(file)) }
	journalFile, table, manifest := disk.JournalName(3), Day1.File("000002.sst"), Day1.File(disk.ManifestFile)
	newline := bytes.IndexByte(base.Read(manifest), '\n')
	regions := []struct {
		file     string
		from, to int // bytes; 0 is the end of the file
	}{
		{disk.IdentityFile, 0, 0}, {disk.AuditFile, 0, 0}, {Day1.File("snapshots/5"), 0, 0},
		{manifest, 0, 0}, {manifest, newline, newline + 1}, {manifest, size(manifest) - 1, 0},
		{Day1.File("000001.sst"), 0, 0}, {table, size(table) - 1500, 0}, {table, size(table) - 53, 0},
		{journalFile, 0, 100}, {journalFile, journal.SlotSize, journal.SlotSize + 100},
		{journalFile, journal.FirstRecord, 0}, {journalFile, journal.FirstRecord, journal.FirstRecord + 200}, {journalFile, size(journalFile) - 200, 0},
	}
	random := envtest.Rand(15, 0)
	for i := range envtest.Size(700, 42) {
		r := regions[i%len(regions)]
		bit := 8*r.from + random.IntN(8*(cmp.Or(r.to, size(r.file))-r.from))
		t.Run(fmt.Sprintf("%s bit %d", path.Base(r.file), bit), func(t *testing.T) {
			d := base.Crash(100)
			d.Flip(r.file, bit)
			checkDamage(t, d, base, r.file, 235) // A block has up to 235 messages, and a record 200.
		})
	}
}

func TestLargerDamage(t *testing.T) {
	base := Sample()
	journalFile, table, manifest := disk.JournalName(3), Day1.File("000001.sst"), Day1.File(disk.ManifestFile)
	for name, c := range map[string]struct {
		file    string
		content []byte // nil removes the file
		lost    uint64
	}{
		"journal cut":      {journalFile, base.Read(journalFile)[:journal.FirstRecord], 2000},
		"segment cut":      {table, base.Read(table)[:10_000], 700},
		"segment emptied":  {table, []byte{}, 1000},
		"segment removed":  {table, nil, 1000},
		"segment replaced": {table, base.Read(Day1.File("000002.sst")), 1000},
		"identity removed": {disk.IdentityFile, nil, 0},
		"line removed":     {manifest, bytes.SplitN(base.Read(manifest), []byte("\n"), 2)[1], 0},
	} {
		t.Run(name, func(t *testing.T) {
			d := base.Crash(100)
			if d.Write(c.file, c.content); c.content == nil {
				Check(d.Remove("/a/" + c.file))
			}
			checkDamage(t, d, base, c.file, c.lost)
		})
	}
}

// The writer finds damage in its own journal, and stores the messages again.
func TestDamageInRunningJournal(t *testing.T) {
	d := NewDisk()
	d.Options.Batch = true
	a := d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	for q := Seq(1); q < 600; q += 200 {
		Must(r.Append(Packet(Day1, q, q+200)))
		Check(a.Flush(Ctx))
	}
	Check(r.Close())
	d.Flip(disk.JournalName(1), 8*(journal.FirstRecord+5000))
	Equal(t, "readable", ReadAll(t, r.View()).Ranges(), []moldcast.Range{Between(1, 201), Between(401, 601)})
	Repair(a, Day1)
	report := d.Verify()
	Equal(t, "verify: verdict", report.Verdict, store.Intact)
	Equal(t, "verify: messages", report.Messages, 600)
}

func TestUnreadableJournalIsKept(t *testing.T) {
	for name, breakIt := range map[string]func(*Disk){
		"both slots": func(d *Disk) { d.Flip(disk.JournalName(3), 0); d.Flip(disk.JournalName(3), 8*journal.SlotSize) },
		"I/O error":  func(d *Disk) { d.Fail(unix.EIO, disk.JournalName(3), errorfs.OpFileReadAt) },
	} {
		d := Sample()
		breakIt(d)
		a := d.Writer()
		Fill(Must(a.Record(Day2)), 1, 10)
		Equal(t, name+": error of Seal", a.Seal(Ctx, nil), nil)
		Equal(t, name+": Health has a seal error", a.Health().SealErr != nil, true)
		Equal(t, name+": close", a.Close(), nil)
		Equal(t, name+": journals", d.Journals(), []uint64{3})
		Equal(t, name+": file", d.Verify().Faults[0].File, "journal/000003")
	}
}

// FuzzJournal appends any record with a valid checksum to a journal. No reader
// may panic or hang.
func FuzzJournal(f *testing.F) {
	f.Add(uint8(record.KindPackets), uint64(4001), uint64(4005), moldcast.AppendPiece(nil, new(Packet(Day1, 4001, 4005))))
	f.Add(uint8(record.KindPackets), uint64(3000), uint64(7), []byte{})
	f.Add(uint8(record.KindBlock), uint64(2001), uint64(2002), []byte{1})
	f.Add(uint8(record.KindNotes), uint64(0), uint64(0), []byte(`{"facts":{"revision":9,"end":5000},"holes":[{"first":9,"next":90},{"first":100,"next":3}]}`))
	base := Sample()
	f.Fuzz(func(t *testing.T, kind uint8, first, next uint64, body []byte) {

		d := base.Crash(100)
		file := d.Read(disk.JournalName(3))
		r := record.Record{Kind: record.Kind(kind), First: Seq(first), Next: Seq(next), Body: body}
		d.Write(disk.JournalName(3), r.AppendTo(file, record.Magic(binary.BigEndian.Uint32(file[journal.FirstRecord:]))))
		a := d.Reader()
		defer a.Close()
		Must(compare.Hashes(Ctx, Must(a.LoadOne(Day1, store.FilesOnly)), ledger.Onward(0), nil))
		Must(report.Show(a, Day1))
		Must(verify.Run(Ctx, a, nil, nil))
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
	if err == nil && name == "/a/"+b.name {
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
	base, table := Sample(), Day1.File("000001.sst")
	for _, bad := range []badSector{
		{name: disk.JournalName(3)},
		{name: disk.JournalName(3), at: journal.FirstRecord + 9000},
		{name: table},
		{name: table, at: int64(len(base.Read(table)) - 1)},
	} {
		d := base.Crash(100)
		bad.FS = d.Options.FS
		d.Options.FS = bad
		Equal(t, "at most two blocks are lost", d.Verify().Messages >= SampleEnd-440, true)
		a := d.Writer()
		Repair(a, Day1)
		Check(a.Close())
		Equal(t, "messages after the repair", d.Verify().Messages, SampleEnd-1)
		Equal(t, "the journal is kept", len(d.Journals()) == 1, bad.at > journal.FirstRecord)
		if len(d.Journals()) == 1 {
			_, r := restoreAndSeal(t, d)
			Equal(t, "messages after a restore", r.Messages, SampleEnd-1)
		}
	}
}

func TestJournalWithTheLastGoodCopyIsKept(t *testing.T) {
	d := Sample()
	d.Fail(unix.EIO, disk.JournalDir, errorfs.OpRemove)
	a := d.Writer()
	defer a.Close()
	WantError(t, a.Seal(Ctx, nil), unix.EIO)
	Check(a.Close())
	d.Flip(Day1.File("000003.sst"), 8*500)
	d.Fail(nil, "")
	a = d.Writer()
	defer a.Close()
	Equal(t, "the seal fails", a.Seal(Ctx, nil) != nil, true)
	Equal(t, "journals", d.Journals(), []uint64{3})
	Check(a.Close())
	_, r := restoreAndSeal(t, d)
	Equal(t, "messages after a restore", r.Messages, SampleEnd-1)
}

// restoreAndSeal follows the advice for a journal that cannot be sealed, and verifies the result.
func restoreAndSeal(t *testing.T, d *Disk) (backup.Restored, verify.Report) {
	t.Helper()
	old := d.Reader()
	defer old.Close()
	o := backup.RestoreOptions{Options: bucket.Options{Options: d.Options}, Repairer: repair.ForRestore{Log: slog.New(slog.DiscardHandler)}}
	restored := Must(backup.Restore(Ctx, []*store.Archive{old}, "/r", o))
	a := Must(store.OpenWriter("/r", d.Options))
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	Equal(t, "journals after a restore", Must(d.Options.FS.List("/r/"+disk.JournalDir)), nil)
	return restored, Must(verify.Run(Ctx, a, nil, nil))
}

func TestARestoreFreesAJournalFromAnUnusableSegment(t *testing.T) {
	table, manifest := Day1.File("000003.sst"), Day1.File(disk.ManifestFile)
	for _, isForeign := range []bool{false, true} {
		d := Sample()
		sealed := d.Crash(100)
		if isForeign {
			Check(sealed.Remove("/a/" + disk.JournalName(3)))
			sealed.Write(disk.JournalName(3), Sample().Read(disk.JournalName(3)))
		}
		a := sealed.Writer()
		Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
		d.Write(table, sealed.Read(table))
		d.Write(manifest, sealed.Read(manifest))
		if !isForeign {
			d.Flip(table, 8*500)
		}
		a = d.Writer()
		Equal(t, "advice", strings.Contains(fmt.Sprint(a.Seal(Ctx, nil)), "moldtape restore"), true)
		Check(a.Close())
		_, r := restoreAndSeal(t, d)
		Equal(t, "messages", r.Messages, SampleEnd-1)
		Equal(t, "faults", len(r.Faults), 0)
	}
}

func TestARestoreReportsAJournalWithoutHeadersAsLost(t *testing.T) {
	name := disk.JournalName(3)
	for _, state := range LogStates {
		d := SampleWith(state)
		content := d.Read(name)
		clear(content[:journal.FirstRecord])
		d.Write(name, content)
		restored, verified := restoreAndSeal(t, d)
		Equal(t, string(state)+": restore has a fault", len(restored.Faults) > 0, true)
		Equal(t, string(state)+": verify has a fault", len(verified.Faults) > 0, true)
	}
}

func TestUnmountedArchiveIsNoDamage(t *testing.T) {
	d := Sample()
	a := d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	Check(d.Rename("/a", "/away"))
	_, err := v.Cursor(1).Next()
	WantError(t, err, store.ErrNotArchive)
	WantError(t, a.Resident().Update(), store.ErrNotArchive)
	Check(errors.Join(d.Rename("/away", "/a"), a.Resident().Update()))
	Equal(t, "messages", ReadAll(t, v).Count(), SampleEnd-1)
}

// A loss that the journal has recorded must outlast any one flipped bit, and the seal.
func TestFlippedBitErasesNoRecordedLoss(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	envtest.NotWithRace(t)
	losses := map[string]func(*store.Recording){
		"hole at the end": func(r *store.Recording) {
			r.AddHole(moldcast.Hole{Range: Between(151, 201), Reason: moldcast.Unrecoverable})
		},
		"expected messages":  func(r *store.Recording) { r.Expect(201) },
		"end after the head": func(r *store.Recording) { r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 201}) },
		"hole after a withdrawn end": func(r *store.Recording) {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 151})
			Check(r.View().Archive().Flush(Ctx))
			r.Withdraw()
			r.Expect(201)
		},
		"earlier start":  func(r *store.Recording) { r.Start(1) },
		"refused packet": func(r *store.Recording) { r.AddControl(unsequenced(1, 1<<16)) },
	}
	for name, lose := range losses {
		for _, hasSegment := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", after a segment: ", hasSegment), func(t *testing.T) {
				d := NewDisk()
				a := d.Writer()
				defer a.Close()
				r := Must(a.Record(Day1))
				r.Start(51)
				Fill(r, 51, 101)
				if hasSegment {
					Check(a.Seal(Ctx, nil))
				}
				Fill(r, 101, 151)
				Check(a.Flush(Ctx))
				lose(r)
				Check(a.Flush(Ctx))
				checkLossOutlastsFlips(t, d.Crash(100))
			})
		}
	}
}

// A writer takes a recording up again, which another writer has continued meanwhile.
func TestFlippedBitErasesNoLossAfterAChangeOfWriters(t *testing.T) {
	t.Parallel()
	envtest.NotWithRace(t)
	for _, otherSeals := range []bool{false, true} {
		dir := t.TempDir() // The writers need real locks.
		a, b := Must(store.OpenWriter(dir, store.Options{MinFree: 1})), Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
		for i, writer := range []*store.Archive{a, b} {
			r := Must(writer.Record(Day1))
			Fill(r, Seq(1+75*i), Seq(76+75*i))
			Check(r.Close())
		}
		if otherSeals {
			Check(b.Seal(Ctx, nil))
		}
		Must(a.Record(Day1)).Expect(201)
		Check(errors.Join(a.Close(), b.Close()))
		d := NewDisk()
		Must(vfs.Clone(vfs.Default, d.MemFS, dir, "/a", vfs.CloneSync))
		checkLossOutlastsFlips(t, d)
	}
}

// checkLossOutlastsFlips flips a bit in each slot and each record of each journal in turn.
func checkLossOutlastsFlips(t *testing.T, base *Disk) {
	want := base.Verify().Recordings[0]
	Equal(t, "a loss is recorded", want.Missing+want.UnsequencedLost > 0, true)
	for _, number := range base.Journals() {
		checkFlipsOfJournal(t, base, disk.JournalName(number), want)
	}
}

func checkFlipsOfJournal(t *testing.T, base *Disk, name string, want verify.Recording) {
	file := base.Read(name)
	offsets := []int64{0, journal.SlotSize}
	for at := range record.All(file, record.Magic(binary.BigEndian.Uint32(file[journal.FirstRecord:]))) {
		offsets = append(offsets, at)
	}
	for _, at := range offsets {
		d := base.Crash(100)
		d.Flip(name, 8*int(at+20))
		before := d.Verify().Recordings[0]
		isKept := before.Missing >= want.Missing && before.UnsequencedLost >= want.UnsequencedLost
		Equal(t, fmt.Sprint("the loss is kept after a flip at ", at), isKept, true)
		for range 2 { // The second writer continues from the restored facts.
			a := d.Writer()
			Must(a.Record(Day1)).AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 151})
			Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
			report := d.Verify()
			after := report.Recordings[0]
			what := fmt.Sprint("sealed after a flip at ", at)
			Equal(t, what+": complete", report.Complete, false)
			Equal(t, what+": missing", after.Missing, before.Missing)
			Equal(t, what+": lost unsequenced packets", after.UnsequencedLost, before.UnsequencedLost)
			Equal(t, what+": state", after.State, before.State)
		}
	}
}

// A finding is about one file. A copy of the intact file ends it, also in a process that is running.
func TestARestoredFileIsReadWithoutAnotherVerification(t *testing.T) {
	for _, finder := range []string{"reader", "verification"} {
		dir := t.TempDir()
		w := Must(store.OpenWriter(dir, store.Options{Batch: true}))
		AddSegment(w, Day1, 1, 101)
		Check(w.Close())
		file := filepath.Join(dir, Day1.File("000001.sst"))
		intact := Must(os.ReadFile(file))
		Check(os.WriteFile(file, formattest.Flipped(intact, 8*100), 0o644))

		// The findings are dated back, because the times of files are coarse.
		o := store.Options{Clock: func() time.Time { return time.Now().Add(-time.Second) }}
		running := Must(store.Open(dir, o))
		v := Must(running.LoadOne(Day1, store.FilesOnly))
		if finder == "verification" {
			Must(verify.Run(Ctx, running, nil, nil))
		}
		Equal(t, finder+": damaged: messages", ReadAll(t, v).Count(), 0)
		Equal(t, finder+": damaged: verdict", v.Info().Verdict, store.Incomplete)
		envtest.Eventually(t, "the running reader uses the restored file", func() bool {
			Check(errors.Join(os.WriteFile(file+".copy", intact, 0o644), os.Rename(file+".copy", file), v.Refresh()))
			return ReadAll(t, v).Count() == 100
		})
		later := Must(store.Open(dir, o))
		Equal(t, finder+": verdict", v.Info().Verdict, store.Intact)
		Equal(t, finder+": verdict in a later reader", Must(later.LoadOne(Day1, store.FilesOnly)).Info().Verdict, store.Intact)
		Check(errors.Join(running.Close(), later.Close()))
	}
}

func TestASealKeepsAnEarlierAttemptThatHasMoreThanItsJournal(t *testing.T) {
	for _, isDamaged := range []bool{false, true} {
		d := Sample()
		sealed := d.Crash(100)
		a := sealed.Writer()
		Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
		attempt := sealed.Read(Day1.File("000003.sst"))
		d.Write(Day1.File("000003.sst"), attempt)
		if isDamaged {
			d.Flip("journal/000003", 8*(len(d.Read("journal/000003"))-10_000))
		}
		a = d.Writer()
		Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
		isKept := slices.ContainsFunc(Must(d.List("/a/"+Day1.Dir())), func(name string) bool {
			return strings.HasPrefix(name, "000003") && bytes.Equal(d.Read(Day1.File(name)), attempt)
		})
		Equal(t, "kept", isKept, isDamaged)
	}
}
