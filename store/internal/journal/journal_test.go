package journal_test

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

var (
	name = disk.JournalName(1)
	day  = Must(moldcast.ParseSession("DAY1"))
	runs = []journal.SlotRun{
		{Ref: disk.Ref{Channel: "a", Session: day, Take: 1}, Stored: Between(2, 3), Messages: 4, Origin: 5, Durable: 6, AnnouncedNext: 7, End: 8, Doubts: 10, Refused: 11},
		{Ref: disk.Ref{Channel: "bc", Session: day, Take: 2}, Unsequenced: 9},
	}

	// These bytes lie in archives. They must never change.
	goldenSlot = Hex(`cd15fe26 000000d5 89abcdef 0000000000000003 0000000000040000
		01 61 44415931202020202020 00000001 0000000000000002 0000000000000003 0000000000000004
		0000000000000005 0000000000000006 0000000000000007 0000000000000008 000000000000000a 000000000000000b
		82 0000000000000009 6263 44415931202020202020 00000002 0000000000000000 0000000000000000 0000000000000000
		0000000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000`)
)

func create(d disk.Dir) *journal.Writer {
	w := Must(journal.Create(d, 1))
	Check(w.Publish())
	w.Slot.Runs = runs[:1]
	return w
}

// write appends a record that is longer than a page. Its First identifies it.
func write(w *journal.Writer, run uint16, first moldcast.Seq) record.Span {
	at := w.Size()
	r := record.Record{Kind: record.KindPackets, Run: run, Body: bytes.Repeat([]byte{1}, 5000),
		First: first}
	Check(w.Write(r.AppendTo(nil, w.Slot.Magic)))
	return record.Span{At: at, End: w.Size()}
}

// commit syncs the records, and then writes a slot that says so.
func commit(w *journal.Writer) {
	Check(w.WriteSlot())
	Check(w.Sync())
	Check(w.WriteSlot())
}

func headerOf(d disk.Dir) journal.Header {
	j := Must(journal.Open(d, 1))
	defer j.Close()
	_ = j.ReadHeader() // The header has the error.
	return j.Header()
}

// scanMore returns First of each new record.
func scanMore(j *journal.Journal, s *journal.Scanner) (found []moldcast.Seq) {
	Check(j.ReadHeader())
	Check(s.Scan(j.Header(), func(_ int64, r record.Record) error {
		found = append(found, r.First)
		return nil
	}))
	return found
}

func scan(d disk.Dir) (found []moldcast.Seq, damage []record.Span) {
	j := Must(journal.Open(d, 1))
	defer j.Close()
	s := journal.NewScanner(j)
	found = scanMore(j, s)
	return found, s.Damage
}

func TestSlotFormat(t *testing.T) {
	d := NewDir()
	w := create(d)
	w.Slot.Magic = 0x89abcdef
	w.Slot.Runs = runs
	Check(w.WriteSlot())
	Equal(t, "bytes", ReadFile(d, name)[:len(goldenSlot)], goldenSlot)
	h := headerOf(d)
	Equal(t, "header: slot", h.Slot, w.Slot)
	Equal(t, "header: intact slots", h.IntactSlots, 2)
}

func TestFlippedBitOfASlotLeavesTheOtherSlot(t *testing.T) {
	d := NewDir()
	WriteFile(d, name, nil)
	for _, at := range []int64{0, journal.SlotSize} {
		Overwrite(d, name, journal.SlotSize-at, goldenSlot)
		for bit := range 8 * len(goldenSlot) {
			Overwrite(d, name, at, Flipped(goldenSlot, bit))
			if h := headerOf(d); h.IntactSlots != 1 || !slices.Equal(h.Runs, runs) {
				t.Fatalf("bit %d of the slot at %d: %+v", bit, at, h)
			}
		}
	}
	Overwrite(d, name, 0, Flipped(goldenSlot, 0))
	j := Must(journal.Open(d, 1))
	defer j.Close()
	failed := []bool{j.ReadHeader() != nil, j.ReadHeader() != nil, j.Header().Err != nil}
	Equal(t, "errors without a slot: first call, second call, header", failed, []bool{true, false, true})
}

func TestSlotHoldsMaxRunsWithTheLongestNames(t *testing.T) {
	d := NewDir()
	w := create(d)
	longest := journal.SlotRun{Ref: disk.Ref{Channel: strings.Repeat("c", 64), Take: 1}, Unsequenced: 1}
	w.Slot.Runs = slices.Repeat([]journal.SlotRun{longest}, journal.MaxRuns)
	commit(w)
	h := headerOf(d)
	Equal(t, "slots", h.IntactSlots, 2)
	Equal(t, "runs", len(h.Runs), journal.MaxRuns)
}

// The input is a slot after its checksum and size, which are always right.
func FuzzSlot(f *testing.F) {
	for _, end := range []int{8, 28, 29, 99, 101, 105, len(goldenSlot)} {
		f.Add(goldenSlot[8:end])
	}
	f.Add(bytes.Replace(goldenSlot[8:], []byte("bc"), []byte(".."), 1))
	f.Fuzz(func(t *testing.T, content []byte) {
		sized := append(binary.BigEndian.AppendUint32(nil, uint32(8+len(content))), content...)
		d := NewDir()
		WriteFile(d, name, append(binary.BigEndian.AppendUint32(nil, record.Checksum(sized)), sized...))
		h := headerOf(d)
		if h.Err != nil {
			return
		}
		for _, r := range h.Runs {
			Equal(t, "valid recording", r.Ref.Valid(), true)
		}
		scan(d)
	})
}

func TestOnlySyncedBytesCanBeDamaged(t *testing.T) {
	for broken := range 5 {
		d := NewDir()
		w := create(d)
		spans := []record.Span{write(w, 0, 0), write(w, 0, 1), write(w, 0, 2)}
		commit(w)
		spans = append(spans, write(w, 0, 3), write(w, 0, 4))
		Overwrite(d, name, spans[broken].End-1, []byte{0})
		var want []record.Span
		if broken < 3 {
			want = spans[broken : broken+1]
		}
		found, damage := scan(d)
		Equal(t, "records", found, slices.Delete([]moldcast.Seq{0, 1, 2, 3, 4}, broken, broken+1))
		Equal(t, "damage", damage, want)
	}
}

func TestTruncationOfSyncedBytesIsDamage(t *testing.T) {
	d := NewDir()
	w := create(d)
	write(w, 0, 1)
	last := write(w, 0, 2)
	commit(w)
	WriteFile(d, name, ReadFile(d, name)[:last.At])
	found, damage := scan(d)
	Equal(t, "records", found, []moldcast.Seq{1})
	Equal(t, "damage", damage, []record.Span{last})
}

func TestCrashLosesNoSyncedRecordAndIsNoDamage(t *testing.T) {
	d := NewDir()
	w := create(d)
	var synced []moldcast.Seq
	crash := func() {
		for _, percent := range []int{0, 30, 60, 80, 100} {
			found, damage := scan(Crash(d, percent))
			Equal(t, "damage", damage, nil)
			Equal(t, "synced records", found[:min(len(found), len(synced))], synced)
		}
	}
	for q := moldcast.Seq(1); q < 7; q += 2 {
		write(w, 0, q)
		write(w, 0, q+1)
		Check(w.WriteSlot())
		crash()
		Check(w.Sync())
		synced = append(synced, q, q+1)
		Check(w.WriteSlot())
		crash()
	}
}

func TestWriterSparesTheSlotThatWasSyncedLast(t *testing.T) {
	d := NewDir()
	w := create(d)
	commit(w)
	Check(w.Sync())
	before := ReadFile(d, name)
	Check(w.WriteSlot())
	Check(w.WriteSlot())
	Equal(t, "the synced slot is unchanged", bytes.Equal(ReadFile(d, name)[journal.SlotSize:], before[journal.SlotSize:]), true)
}

func TestScannerFollowsAGrowingJournal(t *testing.T) {
	d := RealDir(t)
	w := create(d)
	defer w.Journal.Close()
	j := Must(journal.Open(d, 1))
	defer j.Close()
	s := journal.NewScanner(j)
	Check(w.WriteSlot())
	write(w, 0, 1)
	write(w, 1, 2)
	unfinished := write(w, 0, 3)
	write(w, 0, 4)
	Overwrite(d, name, unfinished.End-1, []byte{0})
	Equal(t, "before the slot lists the second run", scanMore(j, s), []moldcast.Seq{1})
	w.Slot.Runs = runs
	Check(w.WriteSlot())
	Equal(t, "during a write", scanMore(j, s), []moldcast.Seq{2})
	Overwrite(d, name, unfinished.End-1, []byte{1})
	Equal(t, "after the write", scanMore(j, s), []moldcast.Seq{3, 4})
	Equal(t, "damage", s.Damage, nil)

	WantError(t, j.Claim(), disk.ErrLocked)
	w.Journal.Close()
	Check(j.Claim())
}

func TestCheckRefusesWhatNoWriterStores(t *testing.T) {
	for _, r := range []record.Record{
		{Kind: record.KindPackets, First: 0, Next: 5},
		{Kind: record.KindPackets, First: 5, Next: 5},
		{Kind: record.KindBlock, First: 1, Next: 5},
		{Kind: record.KindNotes, Body: []byte("{")},
	} {
		if _, ok := journal.Check(r); ok {
			t.Errorf("%+v passes", r)
		}
	}
	notes, ok := journal.Check(record.OfNotes(ledger.Notes{LostControls: 3}))
	Equal(t, "notes: lost controls", notes.LostControls, 3)
	Equal(t, "has notes", ok, true)
}

func TestTailTurnsEachPacketIntoARecordOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tail := journal.NewTail()
		next := moldcast.Seq(1)
		for range 3 {
			var want, got []moldcast.Piece
			var announced, written int64
			for _, count := range rapid.SliceOf(rapid.IntRange(1, 600)).Draw(t, "counts") {
				next += moldcast.Seq(rapid.IntRange(0, 1).Draw(t, "gap"))
				p := Packet(next, next+moldcast.Seq(count))
				want = append(want, p)
				announced += tail.Add(&p)
				next = p.Range().Next
			}
			for _, r := range tail.Take(nil) {
				Equal(t, "at most 16 KiB", len(r.Body) <= 16<<10, true)
				got = slices.AppendSeq(got, r.Packets(0))
				written += r.Size()
			}
			Equal(t, "same packets", slices.EqualFunc(got, want, func(a, b moldcast.Piece) bool { return record.SamePiece(&a, &b) }), true)
			Equal(t, "bytes", written, announced)
			tail.Release(0)
		}
	})
}

// The writer checks each record that it has written.
func TestCheckingPacketsAndControlsDoesNotAllocate(t *testing.T) {
	for _, kind := range []record.Kind{record.KindPackets, record.KindControls} {
		r := record.Record{Kind: kind}
		Equal(t, "allocations", testing.AllocsPerRun(10, func() { journal.Check(r) }), 0.0)
	}
}
