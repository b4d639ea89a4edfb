package store

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
)

// unsequenced returns a packet that arrives before all numbered ones, on line A or B.
func unsequenced(i seq, size int) moldcast.Mark {
	return moldcast.Mark{Kind: moldcast.Unsequenced, Stamp: stamp(i), Line: uint8(i % 2), Datagram: bytes.Repeat([]byte{byte('a' + i)}, size)}
}

func marksOf(v *View, from seq) (marks []moldcast.Mark) {
	for c := v.Marks(from); ; {
		m, err := c.Next()
		if err == io.EOF {
			return marks
		}
		marks = append(marks, must(m, err))
	}
}

func TestRecordingOfOnlyMarks(t *testing.T) {
	var want []moldcast.Mark
	for i := range seq(41) { // Together they are larger than any record.
		want = append(want, unsequenced(i, []int{1, 9000, 65535}[i%3]))
	}
	want = append(want, moldcast.Mark{Kind: moldcast.Heartbeat, Stamp: stamp(50), Datagram: []byte("beat")})
	inEachForm(t, func(r *Recording) {
		for _, m := range want {
			m.Datagram = slices.Clone(m.Datagram)
			r.Mark(m)
			clear(m.Datagram)
		}
	}, func(t *testing.T, a *Archive, v *View) {
		equal(t, "all marks are equal", slices.EqualFunc(marksOf(v, 0), want, sameMark), true)
		equal(t, "marks from 1", marksOf(v, 1), "[]")
		d := must(a.Show(day1))
		equal(t, "counts", []any{d.FirstSeq, d.Unsequenced, d.Lines[0].Unsequenced, d.Lines[1].Unsequenced}, "[0 41 21 20]")
		equal(t, "times", []any{d.FirstTime, d.LastTime}, []any{stamp(0).Time(), stamp(50).Time()})
		equal(t, "latest", must(a.SelectOne(time.Now(), "latest")), day1)
		report := must(a.Verify(ctx, nil, nil))
		equal(t, "verify", []any{report.Complete, report.Faults}, "[true []]")
	})
}

func TestRecordingOfOnlyMarksIsContinuedAndPruned(t *testing.T) {
	d := newDisk()
	a := d.writer()
	must(a.Record(day1)).Mark(unsequenced(1, 10))
	check(errors.Join(a.Seal(ctx, nil), a.Close()))

	a = d.writer()
	defer a.Close()
	r := must(a.Record(day1))
	equal(t, "held", r.Held(), moldcast.Held{})
	fill(r, 7, 20)
	later := unsequenced(2, 10)
	later.Next = 20
	r.Mark(later)
	check(errors.Join(r.Close(), a.Seal(ctx, nil)))
	i := d.verify().Recordings[0]
	equal(t, "continued", []any{i.FirstSeq, i.Missing, i.Unsequenced, i.FirstTime}, []any{7, 0, 2, stamp(7).Time()})
	equal(t, "marks", marksOf(r.View(), 0), []moldcast.Mark{unsequenced(1, 10), later})

	equal(t, "pruned segments", must(a.Prune(ctx, Retention{}, false, "test")).Removed, 2)
	equal(t, "after pruning", []any{marksOf(r.View(), 0), r.View().Info().Unsequenced, d.verify().Complete}, "[[] 0 true]")
}

func TestDamagedUnsequencedPacketsStayReported(t *testing.T) {
	for _, file := range []string{journalName(1), day1.file(segmentName(1))} {
		d := newDisk()
		a := d.writer()
		r := must(a.Record(day1))
		for i := range seq(3) { // Each gets a record of its own.
			r.Mark(unsequenced(i, 40_000))
		}
		if file != journalName(1) {
			check(a.Seal(ctx, nil))
		}
		check(a.Close())
		d.flip(file, 8*bytes.Index(d.read(file), unsequenced(2, 100).Datagram))
		equal(t, "the file is named", d.verify().Faults[0].File, file)

		a = d.writer()
		v := must(a.View(day1))
		equal(t, "read, lost", []any{len(marksOf(v, 0)), v.Info().UnsequencedLost}, "[2 1]")
		repair(a, day1)
		check(a.Close())
		report := d.verify()
		i := report.Recordings[0]
		equal(t, "after a repair", []any{report.Complete, i.Unsequenced, i.UnsequencedLost}, "[false 2 1]")
	}
}

func TestRefusedUnsequencedPacketsAreCounted(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		r.Mark(unsequenced(0, 10))
		d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000})
		for i := range seq(3) {
			pass(time.Second)
			r.Mark(unsequenced(i, 10))
		}
		equal(t, "complete on a full disk", d.crash(0).verify().Complete, false)
		d.TestingSetDiskUsage(vfs.DiskUsage{})
		pass(time.Second)
		check(errors.Join(r.Close(), a.Seal(ctx, nil)))
		i := d.verify().Recordings[0]
		equal(t, "stored, lost, dropped", []any{i.Unsequenced, i.UnsequencedLost, a.Health().Dropped}, "[1 3 3]")
	})
}

func TestMarkDoesNotAllocate(t *testing.T) {
	a := newDisk().writer()
	defer a.Close()
	r, m := must(a.Record(day1)), unsequenced(1, 100)
	equal(t, "allocations", testing.AllocsPerRun(5000, func() { r.Mark(m) }), 0)
}
