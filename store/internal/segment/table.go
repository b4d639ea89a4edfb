package segment

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Table is a segment that is open for reading. The file is a Pebble table, in which each value is one record with a
// checksum.
//
// Pebble is used only to learn where each value lies. The value is then read directly and checked as a record, so journals and
// segments share one way of reading, and damage to Pebble's own structures costs no message.
type Table struct {
	*record.File
	record.Index
	Fault error // why Pebble's index was not used, or nil
}

// Open opens a segment whose records begin with m. If the structure of the
// table is damaged, it finds the records by a scan, as in a journal.
func Open(open disk.Opener, m record.Magic) (*Table, error) {
	f, err := open()
	if err != nil {
		return nil, err
	}
	t := &Table{File: record.NewFile(f, m), Index: record.NewIndex()}
	t.Fault = withPebble(f, t.readIndex)
	switch {
	case errors.Is(t.Fault, disk.ErrUnavailable): // The file cannot be reached now, which is no damage.
		err = t.Fault
	case t.Fault != nil:
		err = t.scanIndex(f)
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// readIndex builds the index without reading any record. Each value has a Pebble block of its own, so row i of the stored
// index describes Pebble's data block i.
func (t *Table) readIndex(r *sstable.Reader) error {
	layout, err := r.Layout()
	if err != nil {
		return err
	}
	value, err := valueOf(r, keyIndex)
	if err != nil {
		return err
	}
	rows := make([]indexRow, len(value)/binary.Size(indexRow{}))
	if _, err := binary.Decode(value, be, rows); err != nil {
		return err
	}
	if len(layout.Data) < len(rows)+2 { // The index and the seal follow. A later version may add more.
		return fmt.Errorf("the table has %d values, want %d", len(layout.Data), len(rows)+2)
	}
	for i, row := range rows {
		h := layout.Data[i]
		isTooLarge := h.Length > 2*record.MaxSize // Pebble adds its key and some framing to a record.
		isEmptyBlock := row.Kind == record.KindBlock && row.Range.Seqs().Empty()
		if isTooLarge || isEmptyBlock {
			return fmt.Errorf("value %d has an invalid size or range", i)
		}
		t.Add(row.Kind, row.Range, record.Span{At: int64(h.Offset), End: int64(h.Offset + h.Length)})
	}
	return nil
}

// ReadSeal reads the seal of a segment, which is its last value and describes it.
func ReadSeal(open disk.Opener) (s Seal, err error) {
	f, err := open()
	if err != nil {
		return s, err
	}
	defer f.Close()
	err = withPebble(f, func(r *sstable.Reader) error {
		value, err := valueOf(r, keySeal)
		if err != nil {
			return err
		}
		return s.decode(value)
	})
	return s, err
}

// keptOpen keeps Pebble from closing a file.
type keptOpen struct{ vfs.File }

func (keptOpen) Close() error { return nil }

// withPebble runs fn with Pebble's reader of a table.
func withPebble(f vfs.File, fn func(*sstable.Reader) error) (err error) {
	defer func() {
		// Pebble reports some malformed tables with a panic.
		if p := recover(); p != nil {
			err = fmt.Errorf("the table is malformed: %v", p)
		}
	}()
	readable, err := sstable.NewSimpleReadable(keptOpen{f})
	if err != nil {
		return err
	}
	r, err := sstable.NewReader(context.Background(), readable, sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer r.Close()
	return fn(r)
}

// valueOf returns a copy of the value whose key is a single byte.
func valueOf(r *sstable.Reader, key byte) ([]byte, error) {
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil, err
	}
	defer it.Close()
	kv := it.SeekGE([]byte{key}, 0)
	if kv == nil || !bytes.Equal(kv.K.UserKey, []byte{key}) {
		if err := it.Error(); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("the table has no key %q", key)
	}
	value, _, err := kv.Value(nil)
	return slices.Clone(value), err
}

// scanIndex builds the index from the intact records of the whole file, and skips unreadable sectors.
func (t *Table) scanIndex(f vfs.File) error {
	t.Index = record.NewIndex()
	wholeFile := record.Span{End: math.MaxInt64}
	return record.Scan(&disk.SectorReader{File: f}, t.Magic, wholeFile, func(at int64, r record.Record) bool {
		t.Add(r.Kind, r.TimedRange, record.Span{At: at, End: at + r.Size()})
		return true
	})
}
