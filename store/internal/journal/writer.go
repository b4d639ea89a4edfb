package journal

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// tempName is the name of a journal until it is locked and has valid slots.
const tempName = disk.JournalDir + "/next" + disk.TempSuffix

// A Writer appends to a new journal. Its caller repeats these steps:
//
//  1. Write appends records.
//  2. Sync makes them durable.
//  3. WriteSlot stores the new synced length in the header, which the next Sync makes durable in turn.
//
// So the header never claims bytes that are not on disk. The header has two slots, which change roles at each Sync, so a crash
// during WriteSlot leaves the other one intact. A Writer belongs to one goroutine, but others may read its Journal.
type Writer struct {
	Journal *Journal

	// Slot is what WriteSlot writes next. The caller keeps its Runs, the entries of the recordings, up to date.
	Slot Slot

	file         vfs.File
	size         int64
	slotAt       int64  // offset of the slot that may be overwritten
	slotData     []byte // memory for encoding
	slotUnsynced bool   // the last Sync has raised the length, so the slot that says so needs another Sync
}

// Create begins a journal under a temporary name, so that no reader finds it without valid slots. Until Publish, the caller
// must keep other writers from calling Create. On a full disk, it uses the file of PrepareSpare, so that the header can still
// record which messages were refused.
func Create(d disk.Dir, number uint64) (*Writer, error) {
	f, err := createWithSlots(d)
	if disk.IsFull(err) && d.Rename(disk.SpareFile, tempName) == nil {
		f, err = d.OpenReadWrite(tempName)
	}
	if err != nil {
		return nil, err
	}
	magic := record.NewMagic()
	w := &Writer{
		Journal: &Journal{File: record.NewFile(f, magic), Number: number, dir: d},
		Slot:    Slot{Magic: magic, Length: FirstRecord},
		file:    f,
		size:    FirstRecord,
	}
	if err := w.initialize(); err != nil {
		w.Journal.Close()
		return nil, err
	}
	return w, nil
}

// createWithSlots creates a file that has the space of both slots.
func createWithSlots(d disk.Dir) (vfs.File, error) {
	f, err := d.Create(tempName)
	if err != nil {
		return nil, err
	}
	// Any other error means that the file system cannot preallocate, or it will occur again at the first write.
	if err := f.Preallocate(0, FirstRecord); disk.IsFull(err) {
		f.Close()
		return nil, err
	}
	return f, nil
}

// PrepareSpare reserves the space of two slots in an empty file, from which Create can make
// a journal on a full disk. If that fails, the next call tries again.
func PrepareSpare(d disk.Dir) {
	if f, err := d.OpenReadWrite(disk.SpareFile); err == nil {
		_ = f.Preallocate(0, FirstRecord)
		f.Close()
	}
}

// initialize locks the file, and writes both slots.
func (w *Writer) initialize() error {
	if err := w.Journal.takeLock(); err != nil {
		return fmt.Errorf("create %s: %w", w.Journal.Name(), err)
	}
	for range 2 { // Each Sync turns to the other slot.
		if err := w.WriteSlot(); err != nil {
			return err
		}
		if err := w.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// Publish gives the journal its name, durably.
func (w *Writer) Publish() error { return w.Journal.dir.Publish(tempName, w.Journal.Name()) }

// Size returns the offset of the next record.
func (w *Writer) Size() int64 { return w.size }

// Write appends encoded records. It can be repeated after an error.
func (w *Writer) Write(records []byte) error {
	if _, err := w.file.WriteAt(records, w.size); err != nil {
		return err
	}
	w.size += int64(len(records))
	return nil
}

// WriteSlot writes Slot, but never in the place of the slot that was synced last.
func (w *Writer) WriteSlot() error {
	w.Slot.serial++
	w.slotData = w.Slot.encode(w.slotData)
	_, err := w.file.WriteAt(w.slotData, w.slotAt)
	return err
}

// Sync makes the file durable, and sets Slot.Length. The caller then calls WriteSlot.
func (w *Writer) Sync() error {
	if err := w.Journal.Sync(); err != nil {
		return err
	}
	w.slotUnsynced = w.Unsynced()
	w.Slot.Length = w.size
	w.slotAt = SlotSize - w.slotAt // The slots lie at 0 and at SlotSize. The one just synced must now stay untouched.
	return nil
}

// Unsynced reports whether records were written since the last Sync.
func (w *Writer) Unsynced() bool { return w.size > w.Slot.Length }

// SlotUnsynced reports whether the newest slot describes more than the synced one.
func (w *Writer) SlotUnsynced() bool { return w.slotUnsynced }

// Finish ends the writing. The Journal stays open and keeps its lock, so this process may seal it.
func (w *Writer) Finish() { w.Journal.claimed.Store(true) }
