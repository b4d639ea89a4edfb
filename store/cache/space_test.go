package cache_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

const reserve = 10_000

// A smallDisk shares some room between the cache of Day1 and the free space.
type smallDisk struct {
	vfs.FS
	room atomic.Int64
}

func cachedBytes(fs vfs.FS) (bytes int64) {
	names, _ := fs.List("/a/" + Day1.Dir())
	for _, name := range names {
		if info, err := fs.Stat("/a/" + Day1.File(name)); err == nil && strings.Contains(name, ".books") {
			bytes += info.Size()
		}
	}
	return bytes
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: uint64(max(0, d.room.Load()-cachedBytes(d.FS))), TotalBytes: 20 * reserve}, nil
}

func TestCachesNeverPauseAWriter(t *testing.T) {
	d, random := NewDisk(), envtest.Rand(1, 0)
	small := &smallDisk{FS: d.Options.FS}
	small.room.Store(20 * reserve)
	d.Options.FS = small
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 10)
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	var q Seq
	for range 200 {
		small.room.Store(20 * reserve)
		Check(a.Flush(t.Context()))
		for err := error(nil); !errors.Is(err, store.ErrDiskFull); q++ {
			err = cache.Put(v, cache.File{Seq: q, Label: "a"}, make([]byte, random.IntN(reserve)))
		}
		room := reserve + random.Int64N(8*reserve) // Another program has taken the rest.
		small.room.Store(room)
		Check(a.Flush(t.Context()))
		if err := a.Health().Err; err != nil {
			t.Fatalf("with %d bytes of room and %d in the cache: %v", room, cachedBytes(d), err)
		}
		if room > 5*reserve && cachedBytes(d) == 0 {
			t.Fatalf("with %d bytes of room, the whole cache was deleted", room)
		}
	}
}

func TestCachesYieldToAQuota(t *testing.T) {
	d, v := newView(t)
	Check(cache.Put(v, cache.File{Seq: 5, Label: "a"}, []byte("books")))
	d.Before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWriteAt && cachedBytes(d) > 0 {
			return syscall.EDQUOT
		}
		return nil
	})
	AddSegment(v.Archive(), Day1, 11, 20)
	Equal(t, "files", cache.List(v), nil)
}

func TestCachesNeverChangeWhichSegmentsArePruned(t *testing.T) {
	envtest.NotWithRace(t)
	random := envtest.Rand(2, 0)
	for range 20 {
		_, v := newView(t)
		a := v.Archive()
		for n := range Seq(4) {
			AddSegment(a, Day1, 10*n+11, 10*n+20)
		}
		rules := retention.Rules{Keep: -1, MaxBytes: random.Int64N(2 * int64(v.Info().BytesDisk))}
		without := Must(retention.Prune(t.Context(), a, rules, true, "test"))
		for q := range Seq(5) {
			Check(cache.Put(v, cache.File{Seq: 10 * q, Label: "a"}, make([]byte, random.IntN(4000))))
		}
		with := Must(retention.Apply(t.Context(), a, rules, "test"))
		Equal(t, "segments", with.Items, without.Items)
		Equal(t, "excess", with.Over, without.Over)
	}
}
