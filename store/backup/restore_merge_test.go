package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

func repairBucket() {
	b := Must(bucket.Open(bucketURL, bucket.Options{}))
	Must(verify.Run(Ctx, b, nil, nil))
	patch := Must(bucket.OpenPatch(Must(b.LoadOne(Day1, store.FilesOnly)), "/a", bucket.Options{Options: NewDisk().Options}))
	Repair(patch, Day1)
	Check(errors.Join(bucket.Upload(Ctx, patch, nil), patch.Close(), b.Close()))
	b = Must(bucket.Open(bucketURL, bucket.Options{}))
	Acknowledge(b, Day1, verify.Proof{Messages: moldcast.SetOf(Must(b.LoadOne(Day1, store.FilesOnly)).Coverage())})
	Check(b.Close())
}

func TestARepairOfTheBucketReplacesALostSegmentButNoPrunedOne(t *testing.T) {
	server, d := startBucket(t), NewDisk()
	for first := Seq(1); first < 301; first += 100 {
		addSegment(d, first, first+100)
	}
	Check(upload(d, bucketURL, 0))
	server.Remove(s3test.Plain, server.Objects(s3test.Plain, "-201.sst")[0].Key)
	repairBucket()
	Equal(t, "faults", restore(d, "/r", bucketURL).Faults, nil)
	Equal(t, "messages", messagesIn(t, d, "/r", Day1), []moldcast.Range{Between(1, 301)})
	pruneAll(d, "/a")
	r := restore(d, "/pruned", "/a", bucketURL)
	Equal(t, "messages", r.Messages, 0)
	Equal(t, "faults", r.Faults, nil)
}

// goBack replaces /a by /old, and gives it the newest audit log.
func goBack(d *Disk) {
	Check(d.RemoveAll("/a"))
	Must(run(d, "/old", "/a"))
	addAs(d, Day2, Day2, 1)
}

// twoHistories returns a disk on which only /b has the messages 101..200, and a hold.
func twoHistories() *Disk {
	d := NewDisk()
	addSegment(d, 1, 101)
	Must(run(d, "/a", "/old"))
	addSegment(d, 101, 201)
	Check(record(d, func(a *store.Archive) { Check(a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"})) }))
	Must(run(d, "/a", "/b"))
	goBack(d)
	return d
}

func TestNoCrashLeavesOutTheMessagesOrHoldsOfAnotherHistory(t *testing.T) {
	d := twoHistories()
	crashes := make(chan *Disk, 1000)
	d.Before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename {
			crashes <- d.Crash(50)
		}
		return nil
	})
	restore(d, "/r", "/a", "/b")
	want := stateOf(t, d, "/r")
	Equal(t, "the held recording", want.Recordings[0], recordingState{Ref: Day1, Messages: []moldcast.Range{Between(1, 201)}, IsHeld: true})
	for len(crashes) > 0 {
		crashed := <-crashes
		if _, err := restoreWith(crashed, RestoreOptions{}, "/r", "/a", "/b"); err != nil && !strings.Contains(err.Error(), "has an archive already") {
			t.Fatal(err)
		}
		Equal(t, "state", stateOf(t, crashed, "/r"), want)
	}
}

type failingRepairer struct {
	repair.ForRestore
	err error
}

func (f failingRepairer) Sync(context.Context, *store.Archive, *store.View) error { return f.err }
func (f failingRepairer) Fill(context.Context, *store.View, *store.View) error    { return f.err }

func TestWhatNoRepairPlacesIsKeptWithADoubt(t *testing.T) {
	d := twoHistories()
	Check(d.Rename("/a", "/new"))
	_, err := restoreWith(d, RestoreOptions{Repairer: failingRepairer{err: store.ErrUnavailable}}, "/a", "/new", "/b")
	Equal(t, "an outage fails the restore", errors.Is(err, store.ErrUnavailable), true)
	r := Must(restoreWith(d, RestoreOptions{Repairer: failingRepairer{err: errors.New("refused")}}, "/a", "/new", "/b"))
	Equal(t, "messages", r.Messages, 300)
	Equal(t, "holds", r.Holds, 2)
	Equal(t, "faults", len(r.Faults), 1)
	Equal(t, "verdict", d.Verify().Verdict, store.Unverified)
}

func TestAnUnreadableRestIsAHoleOfItsDate(t *testing.T) {
	d := twoHistories()
	Check(errors.Join(d.Rename("/a", "/new"), d.Remove("/b/"+Day1.File("000002.sst"))))
	Must(restoreWith(d, RestoreOptions{Repairer: failingRepairer{}}, "/a", "/new", "/b"))
	a := d.Reader()
	defer a.Close()
	day := *Must(a.LoadOne(Day1, store.FilesOnly)).Info().LastTime
	found := Must(verify.Judge(Ctx, a, verify.Request{Names: []string{day.Format(time.DateOnly)}, Now: day.AddDate(0, 0, 2)}))
	Equal(t, "verdict", found.Verdict, store.Incomplete)
}

// The disk goes back in time after each write of an upload.
func TestAnUnfinishedUploadOfAnotherHistoryIsRestoredOrMissed(t *testing.T) {
	server := startBucket(t)
	for writes := range int64(6) {
		d, url := NewDisk(), fmt.Sprint(bucketURL, "/", writes)
		addSegment(d, 1, 101)
		Check(upload(d, url, 0))
		Must(run(d, "/a", "/old"))
		addSegment(d, 101, 201)
		logs, tables := len(server.Objects(s3test.Plain, ".log")), len(server.Objects(s3test.Plain, ".sst"))
		var count atomic.Int64
		server.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Method == "PUT" && count.Add(1) > writes {
				return s3test.Forbid
			}
			return s3test.Pass
		})
		_ = upload(d, url, 0)
		server.Intercept(nil)
		isLogged, isUploaded := len(server.Objects(s3test.Plain, ".log")) > logs, len(server.Objects(s3test.Plain, ".sst")) > tables
		goBack(d)
		Check(d.Rename("/a", "/new"))
		r := restore(d, "/a", "/new", url)
		isMissed := d.Verify().Verdict == store.Incomplete
		Equal(t, fmt.Sprint(writes, " writes: restored"), r.Messages == 300, isUploaded)
		Equal(t, fmt.Sprint(writes, " writes: missed"), isMissed, isLogged && !isUploaded)
		Equal(t, fmt.Sprint(writes, " writes: reported"), len(r.Faults) > 0, isMissed)
	}
}

func TestEachPrunedMessageReturnsOnce(t *testing.T) {
	for _, firsts := range [][]Seq{{1, 1}, {1, 51}, {51, 1}, {1, 51, 101}, {51, 1, 121}} {
		for _, isLastPruned := range []bool{false, true} {
			d, ref := NewDisk(), Day1
			for i, first := range firsts {
				addAs(d, ref, Day1, first)
				Must(run(d, "/a", "/b"))
				if isLastPruned || i < len(firsts)-1 {
					pruneAll(d, "/a")
				}
				ref.Take++
			}
			r := Must(restoreWith(d, RestoreOptions{Pruned: true}, "/r", "/a", "/b"))
			what := fmt.Sprint(firsts, isLastPruned)
			Equal(t, what+": messages", r.Messages, uint64(slices.Max(firsts)+99))
			Equal(t, what+": still pruned", r.StillPruned, 0)
			if len(firsts) == 2 {
				Equal(t, what+": faults", r.Faults, nil)
				stateOf(t, d, "/r")
			}
		}
	}
}

func TestARestoreLeavesACaptureOnItsDiskTwiceTheReserve(t *testing.T) {
	const reserve = 4 << 20
	d := Sample()
	d.Options.MinFree = reserve
	d.Options.FS = sizedFS{d.Options.FS, bytesBelow(d, "/") + 2*reserve}
	_, err := restoreWith(d, RestoreOptions{}, "/r", "/a")
	Equal(t, fmt.Sprint(err), errors.Is(err, store.ErrDiskFull), true)
}

func TestTheHoldOfAnEmptyDateSurvivesTheLossOfItsPiece(t *testing.T) {
	server := startBucket(t)
	for i, held := range []string{"/a", bucketURL + "/1"} {
		d, url := NewDisk(), fmt.Sprint(bucketURL, "/", i)
		addSegment(d, 1, 101)
		Check(upload(d, url, 0))
		datesIn := func(name string) []store.DateHold {
			a := Must(bucket.Open(name, bucket.Options{Options: d.Options}))
			defer a.Close()
			return Must(a.DateHolds())
		}
		a := Must(bucket.Open(held, bucket.Options{Options: d.Options}))
		Must(retention.Hold(a, span.Selection{Days: []span.Day{{Date: "2001-02-03"}}}, "case 8", "test"))
		Check(errors.Join(a.Close(), upload(d, url, 0)))
		restore(d, "/before", url)
		for _, o := range server.Objects(s3test.Plain, ".log") {
			if strings.Contains(string(server.Read(s3test.Plain, o.Key)), "case 8") {
				server.Remove(s3test.Plain, o.Key)
			}
		}
		restore(d, "/after", url)
		Equal(t, held+": before", len(datesIn("/before")), 1)
		Equal(t, held+": after", len(datesIn("/after")), 1)
		Equal(t, held+": in the bucket", len(datesIn(url)), 1)

		a = Must(bucket.Open(url, bucket.Options{Options: d.Options}))
		Check(errors.Join(a.EndDateHold(store.DateHold{Date: "2001-02-03", Reason: "case 8"}, "closed", "test"), a.Close()))
		Equal(t, held+": after a release", len(datesIn(url)), 0)
	}
}

// The clone releases and prunes what both have had. Then it records the same take, or another one.
func TestARunningCloneTakesNothingFromARestore(t *testing.T) {
	startBucket(t)
	for content, want := range map[store.Ref]int{Day1: 200, Day2: 300} {
		d, url := NewDisk(), fmt.Sprint(bucketURL, "/", want)
		addSegment(d, 1, 101)
		Check(record(d, func(a *store.Archive) { Check(a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"})) }))
		Must(run(d, "/a", "/b"))
		clone := d.Crash(100)
		addSegment(d, 101, 201)
		Check(errors.Join(upload(d, url, 0), d.RemoveAll("/a")))
		Check(record(clone, func(a *store.Archive) { Check(Release(a, Day1)) }))
		pruneAll(clone, "/a")
		addAs(clone, Day1, content, 101)
		Check(upload(clone, url, 0))

		r := restore(d, "/a", "/b", url)
		Equal(t, "all messages", r.Messages, uint64(want))
		Equal(t, "ours", messagesIn(t, d, "/a", Day1), []moldcast.Range{Between(1, 201)})
		Equal(t, "on hold", Must(d.Reader().LoadOne(Day1, store.FilesOnly)).Info().Hold != nil, true)
		for _, node := range []*Disk{clone, d} {
			id := Must(node.Reader().ID())
			addAs(node, Day2, Day2, 1)
			Check(upload(node, url, 0))
			Equal(t, "ID after the next upload", Must(node.Reader().ID()), id)
		}
	}
}

// Only a read shows that the bucket has lost a moved segment, so a Sync does not know of that damage at first.
func TestASegmentThatTheBucketHasLostIsFetchedIntoItsRecording(t *testing.T) {
	server, d := startBucket(t), NewDisk()
	addSegment(d, 1, 101)
	Check(d.Rename("/a", "/peer"))
	addSegment(d, 1, 101)
	Check(upload(d, bucketURL, time.Nanosecond))
	server.Remove(s3test.Plain, server.Objects(s3test.Plain, ".sst")[0].Key)
	a, peer := Must(bucket.OpenWriter("/a", bucket.Options{Options: d.Options})), Must(store.Open("/peer", d.Options))
	Check(repair.ForRestore{Log: slog.New(slog.DiscardHandler)}.Sync(Ctx, a, Must(peer.LoadOne(Day1, store.FilesOnly))))
	Equal(t, "recordings", len(a.Resident().Views()), 1)
	Check(errors.Join(a.Close(), peer.Close()))
	Equal(t, "messages", messagesIn(t, d, "/a", Day1), []moldcast.Range{Between(1, 101)})
}

// The files of the first history fit, and the rest of the other one does not.
func TestTheRestOfAnotherHistoryLeavesTheReserve(t *testing.T) {
	const reserve = 4 << 20
	d := NewDisk()
	addSegment(d, 1, 101)
	Must(run(d, "/a", "/old"))
	addSegment(d, 101, 20_001)
	Must(run(d, "/a", "/b"))
	goBack(d)
	d.Options.MinFree = reserve
	d.Options.FS = sizedFS{d.Options.FS, bytesBelow(d, "/") + 2*reserve + bytesBelow(d, "/b")*3/4}
	_, err := restoreWith(d, RestoreOptions{Repairer: failingRepairer{}}, "/r", "/a", "/b")
	Equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "cannot be added: the disk is full: more data in /r would leave"), true)
}
