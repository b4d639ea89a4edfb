package store_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

// unsequenced returns a packet that arrives before all numbered ones, on line A or B.
// Its bytes do not compress, so a test can find them in a segment.
func unsequenced(i Seq, size int) moldcast.ControlPacket {
	datagram := make([]byte, size)
	Must(rand.NewChaCha8([32]byte{byte(i)}).Read(datagram))
	return moldcast.ControlPacket{Kind: moldcast.Unsequenced, Stamp: Stamp(i), Line: uint8(i % 2), Datagram: datagram}
}

func controlsOf(v *store.View, from Seq) (controls []moldcast.ControlPacket) {
	for c := v.Controls(from); ; {
		m, err := c.Next()
		if err == io.EOF {
			return controls
		}
		controls = append(controls, Must(m, err))
	}
}

func TestRecordingOfOnlyControls(t *testing.T) {
	var want []moldcast.ControlPacket
	for i := range Seq(41) { // Together they are larger than any record.
		want = append(want, unsequenced(i, []int{1, 9000, 65535}[i%3]))
	}
	want = append(want, moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: Stamp(50), Datagram: []byte("beat")})
	InEachForm(t, func(r *store.Recording) {
		for _, m := range want {
			m.Datagram = slices.Clone(m.Datagram)
			r.AddControl(m)
			clear(m.Datagram)
		}
	}, func(t *testing.T, a *store.Archive, v *store.View) {
		Equal(t, "all marks are equal", slices.EqualFunc(controlsOf(v, 0), want, record.SameControl), true)
		Equal(t, "marks from 1", controlsOf(v, 1), nil)
		d := Must(report.Show(a, Day1))
		Equal(t, "first seq", d.FirstSeq, 0)
		Equal(t, "unsequenced", d.Unsequenced, 41)
		Equal(t, "unsequenced on line 0", d.Lines[0].Unsequenced, 21)
		Equal(t, "unsequenced on line 1", d.Lines[1].Unsequenced, 20)
		Equal(t, "first time", d.FirstTime, new(Stamp(0).Time()))
		Equal(t, "last time", d.LastTime, new(Stamp(50).Time()))

		report := Must(verify.Run(Ctx, a, nil, nil))
		Equal(t, "verify: verdict", report.Verdict, store.Intact)
		Equal(t, "verify: faults", report.Faults, nil)
	})
}

func TestRecordingOfOnlyControlsIsContinuedAndPruned(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	Must(a.Record(Day1)).AddControl(unsequenced(1, 10))
	Check(errors.Join(a.Seal(Ctx, nil), a.Close()))

	a = d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Equal(t, "held", r.Held(), moldcast.Held{})
	Fill(r, 7, 20)
	later := unsequenced(2, 10)
	later.Next = 20
	r.AddControl(later)
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	i := d.Verify().Recordings[0]
	Equal(t, "continued: first seq", i.FirstSeq, 7)
	Equal(t, "continued: missing", i.Missing, 0)
	Equal(t, "continued: unsequenced", i.Unsequenced, 2)
	Equal(t, "continued: first time", i.FirstTime, new(Stamp(7).Time()))
	Equal(t, "marks", controlsOf(r.View(), 0), []moldcast.ControlPacket{unsequenced(1, 10), later})

	Equal(t, "pruned segments", Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Removed, 2)
	Equal(t, "after pruning: control packets", controlsOf(r.View(), 0), nil)
	Equal(t, "after pruning: unsequenced", r.View().Info().Unsequenced, 0)
	Equal(t, "after pruning: verdict", d.Verify().Verdict, store.Intact)
}

func TestDamagedUnsequencedPacketsStayReported(t *testing.T) {
	for _, file := range []string{disk.JournalName(1), Day1.File(disk.SegmentName(1))} {
		d := NewDisk()
		a := d.Writer()
		r := Must(a.Record(Day1))
		for i := range Seq(3) { // Each gets a record of its own.
			r.AddControl(unsequenced(i, 40_000))
		}
		if file != disk.JournalName(1) {
			Check(a.Seal(Ctx, nil))
		}
		Check(a.Close())
		d.Flip(file, 8*bytes.Index(d.Read(file), unsequenced(2, 100).Datagram))
		Equal(t, "the file is named", d.Verify().Faults[0].File, file)

		a = d.Writer()
		v := Must(a.LoadOne(Day1, store.FilesOnly))
		Equal(t, "read", len(controlsOf(v, 0)), 2)
		Equal(t, "lost", v.Info().UnsequencedLost, 1)
		Repair(a, Day1)
		Check(a.Close())
		report := d.Verify()
		i := report.Recordings[0]
		Equal(t, "after a repair: complete", report.Complete, false)
		Equal(t, "after a repair: unsequenced", i.Unsequenced, 2)
		Equal(t, "after a repair: unsequenced lost", i.UnsequencedLost, 1)
	}
}

func TestRefusedUnsequencedPacketsAreCounted(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		r.AddControl(unsequenced(0, 10))
		d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000})
		for i := range Seq(3) {
			Pass(time.Second)
			r.AddControl(unsequenced(i, 10))
		}
		Equal(t, "complete on a full disk", d.Crash(0).Verify().Complete, false)
		d.TestingSetDiskUsage(vfs.DiskUsage{})
		Pass(time.Second)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
		i := d.Verify().Recordings[0]
		Equal(t, "stored", i.Unsequenced, 1)
		Equal(t, "lost", i.UnsequencedLost, 3)
		Equal(t, "dropped", a.Health().Dropped, 3)
	})
}

func TestControlDoesNotAllocate(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	r, m := Must(a.Record(Day1)), unsequenced(1, 100)
	Equal(t, "allocations", testing.AllocsPerRun(5000, func() { r.AddControl(m) }), 0)
}
