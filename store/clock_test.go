package store_test

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
)

var (
	goodClock   = store.Clock{State: store.Synchronized, MaxError: 900e-6}
	coarseClock = store.Clock{State: store.Synchronized, MaxError: 0.016001}
	freeClock   = store.Clock{State: store.Unsynchronized, MaxError: 16}
)

// clockedDisk returns a disk whose writer reads goodClock, until the test sets another one.
func clockedDisk() (*Disk, *atomic.Value) {
	var clock atomic.Value
	clock.Store(goodClock)
	d := NewDisk()
	d.Options.HostClock = func() store.Clock { return clock.Load().(store.Clock) }
	return d, &clock
}

// sealedClocks seals what a crash has left, on a host with another clock. It returns the
// clock of each segment.
func sealedClocks(d *Disk, ref store.Ref) string {
	d.Options.HostClock = func() store.Clock { return store.Clock{State: store.Synchronized, MaxError: 1} }
	a := d.Writer()
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	var clocks []string
	for _, f := range Must(a.LoadOne(ref, store.FilesOnly)).Segments() {
		clocks = append(clocks, f.Clock.String())
	}
	return strings.Join(clocks, "; ")
}

func TestEachSegmentKeepsTheWorstClockOfItsMessages(t *testing.T) {
	d, clock := clockedDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		next := Seq(1)
		record := func(clocks ...store.Clock) {
			for _, c := range clocks {
				clock.Store(c)
				Pass(130 * time.Second)
				Fill(r, next, next+5)
				next += 5
				Pass(time.Minute)
			}
			Check(a.Seal(Ctx, nil))
		}
		record(goodClock, coarseClock, goodClock)
		record(goodClock, freeClock, store.Clock{}, goodClock)
		record(goodClock, store.Clock{}, goodClock)
		record(goodClock)
		const want = "synchronized, maximum error 16001 us; unsynchronized, maximum error unknown; unknown; synchronized, maximum error 900 us"
		Equal(t, "segments", sealedClocks(d.Crash(0), Day1), want)
		Equal(t, "recording", Must(report.Show(a, Day1)).Clock.String(), "unsynchronized, maximum error unknown")
		Equal(t, "faults", d.Verify().Faults, nil)
	})
}

func TestTheReadingsAroundAMessageCount(t *testing.T) {
	d, clock := clockedDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 6)
		Check(a.Flush(Ctx))
		Equal(t, "after a crash at once", sealedClocks(d.Crash(0), Day1), goodClock.String())

		clock.Store(coarseClock)
		Pass(61 * time.Second)
		Equal(t, "after the next reading", sealedClocks(d.Crash(0), Day1), coarseClock.String())

		Fill(Must(a.Record(Day2)), 1, 6)
		clock.Store(freeClock)
		Check(a.Seal(Ctx, nil))
		Equal(t, "idle since that reading", sealedClocks(d.Crash(0), Day1), coarseClock.String())
		Equal(t, "sealed before the next minute", sealedClocks(d.Crash(0), Day2), freeClock.String())

		clock.Store(goodClock)
		Pass(time.Second)
		Fill(r, 6, 11)
		Check(a.Seal(Ctx, nil))
		Equal(t, "after a bad reading", sealedClocks(d.Crash(0), Day1), coarseClock.String()+"; unsynchronized, maximum error unknown")
	})
}

func TestReadingsAloneWriteNothing(t *testing.T) {
	d, clock := clockedDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 6)
		Pass(61 * time.Second)
		before := d.Read(disk.JournalName(1))
		clock.Store(freeClock)
		Pass(3 * time.Minute)
		Equal(t, "the journal is unchanged", bytes.Equal(before, d.Read(disk.JournalName(1))), true)
		Check(a.Seal(Ctx, nil))
		Pass(3 * time.Minute)
		Equal(t, "journals", d.Journals(), nil)
		Equal(t, "latest reading", a.Health().Clock.String(), "unsynchronized, maximum error unknown")

		r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 6})
		Check(a.Seal(Ctx, nil))
		Equal(t, "with a segment of heartbeats", Must(report.Show(a, Day1)).Clock, goodClock)
	})
}

func TestTheClockIsUnknownWhereReadingsAreMissing(t *testing.T) {
	d, clock := clockedDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 6)
		Check(a.Flush(Ctx))
		repaired := d.Crash(0)
		repairer := repaired.Writer()
		defer repairer.Close()
		AddSegment(repairer, Day1, 6, 11)
		Equal(t, "with a repair", Must(report.Show(repairer, Day1)).Clock.String(), "unknown")

		clock.Store(coarseClock)
		Pass(61 * time.Second)
		damaged := d.Crash(0)
		damaged.Flip(disk.JournalName(1), 8*bytes.LastIndex(damaged.Read(disk.JournalName(1)), []byte("max_error")))
		Equal(t, "with a damaged note", sealedClocks(damaged, Day1), "unknown")

		var hung atomic.Bool
		d.Before(func(op errorfs.Op) error {
			if strings.Contains(op.Path, disk.JournalDir) && op.Kind == errorfs.OpFileSyncData && !hung.Swap(true) {
				time.Sleep(3 * time.Minute)
			}
			return nil
		})
		Fill(r, 6, 11)
		Pass(4 * time.Minute)
		Equal(t, "after the disk has hung", sealedClocks(d.Crash(0), Day1), "unknown")
	})
}

func TestEachSegmentKeepsTheSourceOfItsTimes(t *testing.T) {
	d := NewDisk()
	hostClock := func() store.Clock { return goodClock }
	record := func(timestamps moldcast.Timestamps, first Seq) {
		d.Options.HostClock = hostClock
		a := d.Writer()
		defer a.Close()
		r := Must(a.Record(Day1))
		r.SetTimestamps(timestamps)
		for q := first; q < first+10; q++ {
			p := Packet(Day1, q, q+1)
			p.IsExact = q > first+2
			if q == first {
				p.Flags = moldcast.Repaired
			}
			Must(r.Append(p))
			Check(a.Flush(Ctx))
		}
		d = d.Crash(0)
	}
	record(moldcast.Timestamps{Source: moldcast.FromArista, Offset: -37 * time.Second}, 1)
	record(moldcast.Timestamps{Source: moldcast.FromHost}, 11)
	record(moldcast.Timestamps{Source: moldcast.FromArista, Offset: -37 * time.Second}, 21)
	hostClock = nil // An import does not read it.
	record(moldcast.Timestamps{}, 31)
	record(moldcast.Timestamps{Offset: time.Hour}, 41)

	const want = "a switch (arista) with the offset -37s, except for 4 packets; also from the host; " +
		"also from the capture file; also from the capture file with the offset 1h0m0s"
	a := d.Writer()
	defer a.Close()
	Equal(t, "after the crashes", Must(report.Show(a, Day1)).Timestamps.String(), want)
	Check(a.Seal(Ctx, nil))
	sealed := Must(report.Show(d.Reader(), Day1))
	Equal(t, "sealed", sealed.Timestamps.String(), want)
	Equal(t, "first segment", sealed.SegmentList[0].Timestamps.String(), "a switch (arista) with the offset -37s, except for 2 packets")
}
