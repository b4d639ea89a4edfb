package backup

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
)

const bucketURL = "s3://" + s3test.Plain

func startBucket(t *testing.T) *s3test.Server {
	server := s3test.Start(t)
	for _, variable := range server.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	return server
}

func restoreWith(d *Disk, o RestoreOptions, to string, from ...string) (Restored, error) {
	o.Options.Options = d.Options
	if o.Repairer == nil {
		o.Repairer = repair.ForRestore{Log: slog.New(slog.DiscardHandler)}
	}
	var sources []*store.Archive
	for _, name := range from {
		a := Must(bucket.Open(name, o.Options))
		defer a.Close()
		sources = append(sources, a)
	}
	return Restore(Ctx, sources, to, o)
}

func restore(d *Disk, to string, from ...string) Restored {
	return Must(restoreWith(d, RestoreOptions{}, to, from...))
}

// upload seals and uploads the archive /a.
func upload(d *Disk, url string, keepLocal time.Duration) error {
	Check(record(d, func(a *store.Archive) { Check(a.Seal(Ctx, nil)) }))
	a := Must(bucket.Open("/a", bucket.Options{Options: d.Options, URL: url, KeepLocal: keepLocal}))
	defer a.Close()
	return bucket.Upload(Ctx, a, nil)
}

func record(d *Disk, change func(*store.Archive)) error {
	a := d.Writer()
	change(a)
	return a.Close()
}

// backUpWhileRecording makes the first backup of /a in /b. It reads a snapshot of the disk, so that the writer changes nothing meanwhile.
// That snapshot is no backup itself, because it may end within a line of the audit log.
func backUpWhileRecording(d *Disk) {
	snapshot := d.Crash(100)
	Must(run(snapshot, "/a", "/b"))
	Must(vfs.Clone(snapshot.MemFS, d.MemFS, "/b", "/b"))
}

func addSegment(d *Disk, first, next Seq) {
	Check(record(d, func(a *store.Archive) { AddSegment(a, Day1, first, next) }))
}

func messagesIn(t *testing.T, d *Disk, dir string, ref store.Ref) []moldcast.Range {
	a := Must(bucket.Open(dir, bucket.Options{Options: d.Options}))
	defer a.Close()
	return ReadAll(t, Must(a.LoadOne(ref, store.FilesOnly))).Ranges()
}

func TestARestoreTakesTheNewestStateInAnyOrder(t *testing.T) {
	for _, from := range [][]string{{"/a"}, {"/a", "/b"}, {"/b", "/a"}} {
		d := changedSinceBackup(t)
		Equal(t, "faults", restore(d, "/r", from...).Faults, nil)
		Equal(t, "state", stateOf(t, d, "/r"), stateOf(t, d, "/a"))
		mirror(t, d, "/r", "/b")
	}
}

func TestARestoreTakesEachFileFromASourceThatHasItIntact(t *testing.T) {
	for _, name := range []string{disk.AuditFile, disk.IdentityFile, Day1.File("000001.sst"), Day1.File(disk.ManifestFile), Day1.File("snapshots/5"), "journal/000003"} {
		for harm, do := range map[string]func(*Disk){
			"deleted": func(d *Disk) { Check(d.Remove("/a/" + name)) },
			"flipped": func(d *Disk) { d.Flip(name, 8*max(len(d.Read(name))/2, len(d.Read(name))-2000)) },
		} {
			d := Sample()
			mirror(t, d, "/a", "/b")
			do(d)
			Equal(t, name+" "+harm, restore(d, "/r", "/a", "/b").Faults, nil)
			Equal(t, name+" "+harm, stateOf(t, d, "/r"), stateOf(t, d, "/b"))
			if len(restore(d, "/alone", "/a").Faults) == 0 {
				Equal(t, name+" "+harm+", without a fault", stateOf(t, d, "/alone"), stateOf(t, d, "/b"))
			}
		}
	}
}

func TestARestoreNamesALostJournalWhateverTheLogSaysOfIt(t *testing.T) {
	name := disk.JournalName(3)
	for _, state := range LogStates {
		d := SampleWith(state)
		mirror(t, d, "/a", "/b")
		Check(d.Remove("/a/" + name))
		Equal(t, string(state)+", with a backup", restore(d, "/r", "/a", "/b").Faults, nil)
		if faults := restore(d, "/alone", "/a").Faults; len(faults) != 1 || faults[0].File != name {
			t.Errorf("%s: the faults are %v", state, faults)
		}
	}
}

// The bucket does not learn that an idle journal has got messages. Its loss is ordinary, so nobody has to accept it.
func TestAnIdleJournalThatTheBucketLacksIsReportedOnce(t *testing.T) {
	startBucket(t)
	d := SampleWith(WithoutRecordings)
	a := Must(bucket.Open("/a", bucket.Options{Options: d.Options, URL: bucketURL}))
	Check(errors.Join(bucket.Upload(Ctx, a, nil), a.Close()))
	isJournal := func(f store.Fault) bool { return f.File == disk.JournalName(3) }
	Equal(t, "reported", slices.ContainsFunc(restore(d, "/r", bucketURL).Faults, isJournal), true)
	mirror(t, d, "/r", "/b")
	Equal(t, "reported again", slices.ContainsFunc(restore(d, "/again", "/b").Faults, isJournal), false)
}

func TestAnInterruptedRestoreLeavesAllOrNothing(t *testing.T) {
	d := Sample()
	var crashes []*Disk
	d.Before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename {
			crashes = append(crashes, d.Crash(50))
		}
		return nil
	})
	restore(d, "/r", "/a")
	for _, crashed := range crashes {
		if _, err := restoreWith(crashed, RestoreOptions{}, "/r", "/a"); err != nil && !strings.Contains(err.Error(), "has an archive already") {
			t.Fatal(err)
		}
		Equal(t, "state", stateOf(t, crashed, "/r"), stateOf(t, crashed, "/a"))
	}
}

func TestARestoreNeitherOverwritesNorMixesArchives(t *testing.T) {
	d := Sample()
	Must(vfs.Clone(Sample().MemFS, d.MemFS, "/a", "/other"))
	_, err := restoreWith(d, RestoreOptions{}, "/other", "/a")
	Equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "has an archive already"), true)
	_, err = restoreWith(d, RestoreOptions{}, "/r", "/a", "/other")
	Equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "different archives"), true)
}

func TestPrunedSegmentsReturnOnlyOnRequest(t *testing.T) {
	d := NewDisk()
	addSegment(d, 1, 101)
	addSegment(d, 101, 201)
	mirror(t, d, "/a", "/b")
	before := stateOf(t, d, "/a")
	Check(record(d, func(a *store.Archive) { Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")) }))
	mirror(t, d, "/a", "/b")
	Equal(t, "faults", restore(d, "/without", "/b").Faults, nil)
	Equal(t, "without the option", stateOf(t, d, "/without"), stateOf(t, d, "/a"))

	r := Must(restoreWith(d, RestoreOptions{Pruned: true}, "/with", "/b"))
	Equal(t, "unpruned", r.Unpruned, 2)
	Equal(t, "faults", len(r.Faults), 0)
	Equal(t, "with the option", stateOf(t, d, "/with"), before)
	mirror(t, d, "/with", "/b")
	restore(d, "/again", "/b", "/a")
	Equal(t, "after the next loss", stateOf(t, d, "/again"), before)
}

func TestMovedSegmentsReturnFromTheBackupOrTheBucket(t *testing.T) {
	server, d := startBucket(t), NewDisk()
	addSegment(d, 1, 101)
	mirror(t, d, "/a", "/b")
	want := stateOf(t, d, "/a")
	Check(upload(d, bucketURL, time.Nanosecond))
	Must(run(d, "/a", "/b"))
	Equal(t, "faults without any file", len(restore(d, "/none", "/a").Faults), 1)
	Equal(t, "faults with the bucket", restore(d, "/fetched", bucketURL).Faults, nil)
	r := Must(restoreWith(d, RestoreOptions{KeepLocal: time.Nanosecond}, "/small", "/b", bucketURL))
	Equal(t, "left in the bucket", r.InBucket, 1)
	Equal(t, "faults", r.Faults, nil)
	Equal(t, "messages", messagesIn(t, d, "/small", Day1), []moldcast.Range{Between(1, 101)})

	for _, o := range server.Objects(s3test.Plain, "") {
		server.Remove(s3test.Plain, o.Key)
	}
	Equal(t, "faults with the backup", restore(d, "/restored", "/b").Faults, nil)
	Check(d.RemoveAll("/a"))
	Must(run(d, "/b", "/a"))
	for _, dir := range []string{"/fetched", "/restored", "/a"} {
		Equal(t, dir, stateOf(t, d, dir), want)
	}
	Check(upload(d, bucketURL, 0))
	Equal(t, "in the new bucket", messagesIn(t, d, bucketURL, Day1), []moldcast.Range{Between(1, 101)})
}

func TestARestoreKeepsThePrunesOfTheNodeAndOfTheBucket(t *testing.T) {
	startBucket(t)
	for i, pruned := range []string{"/a", bucketURL + "/1"} {
		d, url := NewDisk(), fmt.Sprint(bucketURL, "/", i)
		addSegment(d, 1, 101)
		Must(run(d, "/a", "/b"))
		Check(upload(d, url, time.Nanosecond))
		Must(run(d, "/a", "/b"))
		a := Must(bucket.Open(pruned, bucket.Options{Options: d.Options}))
		Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test"))
		Check(a.Close())
		addSegment(d, 101, 201)
		Check(upload(d, url, 0))
		Equal(t, "faults", restore(d, "/r", url, "/b").Faults, nil)
		Equal(t, "messages", messagesIn(t, d, "/r", Day1), []moldcast.Range{Between(101, 201)})
		Must(restoreWith(d, RestoreOptions{Pruned: true}, "/all", url, "/b"))
		Equal(t, "with the pruned ones", messagesIn(t, d, "/all", Day1), []moldcast.Range{Between(1, 201)})
	}
}

// The backup has the first half of a journal with two recordings. The disk dies after each write of the next upload.
func TestARestoreHasAllThatHasReachedASource(t *testing.T) {
	envtest.LongOnly(t)
	server := startBucket(t)
	for writes, isDone := int64(0), false; !isDone; writes++ {
		d, url := NewDisk(), fmt.Sprint(bucketURL, "/", writes)
		addSegment(d, 1, 101)
		Check(upload(d, url, 0))
		Check(record(d, func(a *store.Archive) {
			first, second := Must(a.Record(Day1)), Must(a.Record(Day2))
			Fill(first, 101, 151)
			Fill(second, 1, 51)
			Check(a.Flush(Ctx))
			backUpWhileRecording(d)
			Fill(first, 151, 201)
			Fill(second, 51, 91)
			Check(errors.Join(first.Close(), second.Close(), a.Seal(Ctx, nil), a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"})))
		}))
		var count atomic.Int64
		server.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Method == "PUT" && count.Add(1) > writes {
				return s3test.Forbid
			}
			return s3test.Pass
		})
		isDone = upload(d, url, 0) == nil
		server.Intercept(nil)
		has := func(suffix string) bool {
			return slices.ContainsFunc(server.Objects(s3test.Plain, suffix), func(o s3test.Object) bool { return strings.HasPrefix(o.Key, fmt.Sprint(writes, "/")) })
		}
		id := Must(d.Reader().ID())
		Check(d.RemoveAll("/a"))

		r := restore(d, "/a", "/b", url)
		what := fmt.Sprint("after ", writes, " writes, with ", r.Faults)
		Equal(t, what, messagesIn(t, d, "/a", Day1), map[bool][]moldcast.Range{false: {Between(1, 151)}, true: {Between(1, 201)}}[has("-201.sst")])
		Equal(t, what, messagesIn(t, d, "/a", Day2), map[bool][]moldcast.Range{false: {Between(1, 51)}, true: {Between(1, 91)}}[has("-91.sst")])
		knowsOfLoss := has(".copy") && !has("-91.sst")
		Equal(t, what+": hold", r.Holds == 1, has(".copy"))
		Equal(t, what+": faults", len(r.Faults) > 0, knowsOfLoss)
		Equal(t, what+": sound", d.Verify().Verdict.Sound(), !knowsOfLoss)

		before := server.Objects(s3test.Plain, ".sst")
		server.Requests()
		addSegment(d, 201, 301)
		Check(record(d, func(a *store.Archive) {
			Repair(a, Day1)
			Repair(a, Day2)
		}))
		Check(upload(d, url, 0))
		for _, request := range server.Requests() {
			if slices.ContainsFunc(before, func(o s3test.Object) bool { return request.Is("PUT", o.Key) }) {
				t.Errorf("%s: %s is uploaded twice", what, request.Path)
			}
		}
		Equal(t, what+": ID", Must(d.Reader().ID()), id)
		Equal(t, what+": in the bucket", messagesIn(t, d, url, Day1), []moldcast.Range{Between(1, 301)})
		stateOf(t, d, "/a")
		reader := Must(bucket.Open(url, bucket.Options{}))
		Equal(t, what+": the bucket awaits more", Must(reader.Load(store.Query{})).Shared.IsPending, false)
		Check(reader.Close())
		Equal(t, what+": faults of the next backup", Must(run(d, "/a", "/b")).Faults, nil)
		Equal(t, what+": faults of the next restore", restore(d, "/again", url).Faults, nil)
	}
}

func TestARestoreAddsAnotherHistory(t *testing.T) {
	startBucket(t)
	d := NewDisk()
	addSegment(d, 1, 101)
	Must(run(d, "/a", "/old"))
	addSegment(d, 101, 201)
	Check(errors.Join(upload(d, bucketURL, 0), d.RemoveAll("/a")))
	Must(run(d, "/old", "/a"))
	addSegment(d, 201, 301)
	Check(upload(d, bucketURL, time.Nanosecond))
	Equal(t, "in the bucket", messagesIn(t, d, bucketURL, Day1), []moldcast.Range{Between(1, 301)})

	_, err := restoreWith(d, RestoreOptions{}, "/r", bucketURL)
	newest := bucketURL + "/" + Must(d.Reader().ID())
	Equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), newest), true)
	r := restore(d, "/r", "/old", newest)
	Equal(t, "restored", messagesIn(t, d, "/r", Day1), []moldcast.Range{Between(1, 301)})
	Equal(t, "faults", r.Faults, nil)
}

func pruneAll(d *Disk, name string) {
	a := Must(bucket.Open(name, bucket.Options{Options: d.Options}))
	Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test"))
	Check(a.Close())
}

func TestKeepLocalLeavesWhatARestoreHasBroughtBack(t *testing.T) {
	startBucket(t)
	d := NewDisk()
	addSegment(d, 1, 101)
	Check(upload(d, bucketURL, 0))
	Must(run(d, "/a", "/b"))
	pruneAll(d, bucketURL)
	for _, from := range [][]string{{"/b"}, {"/b", bucketURL}} {
		Check(d.RemoveAll("/a"))
		Must(restoreWith(d, RestoreOptions{Pruned: true}, "/a", from...))
		Check(upload(d, bucketURL, time.Nanosecond))
		Equal(t, "after an upload", messagesIn(t, d, "/a", Day1), []moldcast.Range{Between(1, 101)})
	}
	Must(restoreWith(d, RestoreOptions{KeepLocal: time.Nanosecond}, "/again", "/a", bucketURL))
	Equal(t, "after the next loss", messagesIn(t, d, "/again", Day1), []moldcast.Range{Between(1, 101)})
}

func TestPrunedMessagesReturnFromTheJournalOfABackup(t *testing.T) {
	d := NewDisk()
	Check(record(d, func(a *store.Archive) {
		r := Must(a.Record(Day1))
		Fill(r, 1, 151)
		Check(a.Flush(Ctx))
		backUpWhileRecording(d)
		Fill(r, 151, 201)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	}))
	pruneAll(d, "/a")
	mirror(t, d, "/a", "/b")
	Equal(t, "without the option", restore(d, "/without", "/b").Messages, 0)
	r := Must(restoreWith(d, RestoreOptions{Pruned: true}, "/r", "/b"))
	Equal(t, "faults", r.Faults, nil)
	Equal(t, "still pruned", r.StillPruned, 50)
	Equal(t, "messages", messagesIn(t, d, "/r", Day1), []moldcast.Range{Between(1, 151)})
}

// addAs stores the messages of one recording under the name of another.
func addAs(d *Disk, name, content store.Ref, first Seq) {
	Check(record(d, func(a *store.Archive) {
		r := Must(a.Record(name))
		for q := first; q < first+100; q += 5 {
			Must(r.Append(Packet(content, q, q+5)))
		}
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	}))
}

func TestAPrunedTakeThatIsHeldAgainStaysPruned(t *testing.T) {
	for content, want := range map[store.Ref]int{Day1: 100, Day2: 200} {
		d, second := NewDisk(), Day1
		second.Take++
		addSegment(d, 1, 101)
		Must(run(d, "/a", "/b"))
		pruneAll(d, "/a")
		addAs(d, second, content, 1)
		Must(run(d, "/a", "/b"))
		r := Must(restoreWith(d, RestoreOptions{Pruned: true}, "/r", "/b"))
		Equal(t, "messages", r.Messages, uint64(want))
		Equal(t, "still pruned", r.StillPruned, 0)
		Equal(t, "faults", len(r.Faults), 0)
	}
}

func TestARestoreComparesAnotherHistoryByContentAndKeepsItsHolds(t *testing.T) {
	for content, takes := range map[store.Ref]int{Day1: 1, Day2: 2} {
		d := NewDisk()
		addSegment(d, 1, 101)
		Must(run(d, "/a", "/old"))
		addSegment(d, 101, 201)
		addAs(d, Day2, Day1, 1)
		Check(record(d, func(a *store.Archive) {
			date := span.Selection{Days: []span.Day{{Date: "2001-02-03"}}}
			Check(errors.Join(a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}), a.Hold(Day1, store.Hold{Reason: "case 9"})))
			Must(retention.Hold(a, date, "case 8", "test"))
		}))
		Must(run(d, "/a", "/b"))
		Check(d.RemoveAll("/a"))
		Must(run(d, "/old", "/a"))
		addAs(d, Day1, content, 101)
		addAs(d, Day2, content, 1)
		r := restore(d, "/r", "/a", "/b")
		a := Must(store.Open("/r", d.Options))
		Equal(t, "newest", r.Newest, "/a")
		Equal(t, "holds", r.Holds, takes)
		Equal(t, "dates", len(Must(a.DateHolds())), 1)
		Equal(t, "recordings", r.Recordings, 2*takes)
		Check(a.Close())
	}
}

func TestARestoreHasTheRepairsAndHoldsOfTheBucket(t *testing.T) {
	startBucket(t)
	d := NewDisk()
	addSegment(d, 1, 101)
	addSegment(d, 201, 301)
	Check(upload(d, bucketURL, 0))
	b := Must(bucket.Open(bucketURL, bucket.Options{}))
	Check(errors.Join(b.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}), b.Close()))
	repairBucket()
	for i, url := range []string{bucketURL, bucketURL + "/" + Must(d.Reader().ID())} {
		r := restore(d, fmt.Sprint("/r", i), url)
		Equal(t, "holds", r.Holds, 1)
		Equal(t, "faults", len(r.Faults), 0)
		Equal(t, "restored", messagesIn(t, d, fmt.Sprint("/r", i), Day1), []moldcast.Range{Between(1, 301)})
		stateOf(t, d, fmt.Sprint("/r", i))
	}
	addSegment(d, 101, 201)
	Equal(t, "after a repair of the node", restore(d, "/repaired", "/a", bucketURL).Faults, nil)
}
