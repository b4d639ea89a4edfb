package evidence_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestALargeArchiveIsSignedAsIfEachRecordingWereLoaded(t *testing.T) {
	envtest.LongOnly(t)
	plant, dir := Plant{Channels: 7, Days: 30, Segments: 1}, t.TempDir()
	options := store.Options{Batch: true, Clock: func() time.Time { return PlantEnd }}
	open := func() *store.Archive { return Must(store.OpenWriter(dir, options)) }
	write := func(change func(*store.Archive)) {
		a := open()
		change(a)
		Check(a.Close())
	}
	key := Must(evidence.ReadKey(tsatest.NewKey(t)))
	sign := func(dir string) (signed *evidence.Signed, loaded int) {
		a := Must(store.Open(dir, options))
		defer a.Close()
		return Must(evidence.Sign(Ctx, a, evidence.SignOptions{Key: key})), len(a.Resident().Views())
	}
	plant.Record(open)
	sign(dir)
	sign(dir) // This run finds that the recordings are unchanged.
	if _, loaded := sign(dir); loaded > 3*plant.Channels {
		t.Errorf("%d recordings were loaded, although none has changed", loaded)
	}

	fileOf := func(channel int, name string) string { return filepath.Join(dir, plant.Ref(channel, 9).File(name)) }
	write(func(a *store.Archive) {
		PruneOldest(a)
		Check(a.Hold(plant.Ref(1, 9), store.Hold{Reason: "case"}))
		AddSegment(a, plant.Ref(2, 9), 5, 6)
	})
	Check(os.Remove(fileOf(3, disk.SegmentName(10))))
	Check(os.RemoveAll(fileOf(4, "")))
	Check(os.WriteFile(fileOf(5, disk.ManifestFile), []byte("edited\n"), 0o644))
	for night := range 2 { // Vanished messages are reported again in the second night.
		withoutCache := t.TempDir()
		Check(os.CopyFS(withoutCache, os.DirFS(dir)))
		Check(os.Remove(filepath.Join(withoutCache, disk.UnchangedFile)))
		want, _ := sign(withoutCache)
		got, _ := sign(dir)
		Equal(t, "recordings", got.Recordings, want.Recordings)
		Equal(t, "problems", got.Problems, want.Problems)
		Equal(t, "has accounts", len(got.Recordings) >= 5, night == 0)
		wantText(t, got.Problems, "feed4/D9", "vanished")
	}
}

func TestASessionOfAWeekLeavesTheEarlierDaysOfOtherChannelsUnread(t *testing.T) {
	n := newNode(t)
	n.options.TSA = nil
	Check(n.Options.Hours.Default.Week.UnmarshalText([]byte("Mon-Sun 09:00-16:00 UTC")))
	n.Options.Hours.Channels = map[string]hours.Calendar{"plain": {}}
	plant, weekly := Plant{Days: 5}, Named("cme", "WEEK")
	dailyOf := func(channel string, day int) store.Ref { return Named(channel, plant.Ref(0, day).Session.String()) }
	add := func(ref store.Ref, q Seq, day int) {
		n.write(func(a *store.Archive) {
			r, packet := Must(a.Record(ref)), Packet(ref, q, q+1)
			packet.Time = moldcast.StampOf(plant.TimeOf(day, int(q)))
			Must(r.Append(packet))
			Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
		})
	}
	var mu sync.Mutex // Blocks are read on several cores.
	read := map[string]bool{}
	sign := func() *evidence.Signed {
		clear(read)
		return n.sign()
	}
	n.Before(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasSuffix(op.Path, disk.SegmentSuffix) {
			read[strings.TrimPrefix(filepath.Dir(op.Path), "/a/recordings/")] = true
		}
		return nil
	})
	for day := range plant.Days {
		n.Options.Clock = func() time.Time { return plant.TimeOf(day, 0).Add(17 * time.Hour) }
		add(weekly, Seq(day+1), day)
		add(dailyOf("itch", day), 1, day)
		add(dailyOf("plain", day), 1, day)
		sign()
	}
	Equal(t, "read", read, map[string]bool{"cme/WEEK@1": true, "itch/D4@1": true, "plain/D4@1": true})

	add(dailyOf("itch", 1), 3, 1) // This reveals that message 2 was lost.
	days := sign().Days
	Equal(t, "days with a new verdict", len(days), 1)
	Equal(t, "that day", days[0].Channel+" "+days[0].Date+" "+string(days[0].Verdict), "itch 2020-12-28 incomplete")
}
