package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

// hold does what the command does.
func (n *node) hold(ref store.Ref) error {
	a := Must(Open("/a", n.options()))
	defer a.Close()
	if err := a.Hold(ref, "case 17", "me"); err != nil {
		return err
	}
	return UploadHold(Ctx, a.Loaded(ref))
}

// log adds lines to the audit log, and does not upload them.
func (n *node) log(lines int) {
	o := n.Options
	o.Clock = Stamp(0).Time // All lines have one length.
	a := Must(store.Open("/a", o))
	defer a.Close()
	for range lines {
		Check(a.Audit(store.AuditEntry{Event: store.AuditRepair, Session: Day2.String()}))
	}
}

func (n *node) remove(name string) { Check(n.Remove("/a/" + name)) }

func isHeld(t *testing.T, url string) bool {
	report, err := retention.Prune(Ctx, openURL(t, url, Options{}), retention.Rules{}, true, "me")
	return err == nil && len(report.Held) == 1 && len(report.Items) == 0
}

// A hold succeeds exactly if a prune of the bucket then keeps the recording.
func TestAHoldReachesTheBucketOrFails(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	cases := 0
	for name, c := range map[string]struct {
		before  func(*node)
		arrives bool
	}{
		"nothing is wrong":   {func(*node) {}, true},
		"the log is lost":    {func(n *node) { n.remove(disk.AuditFile) }, false},
		"the log is emptied": {func(n *node) { n.Write(disk.AuditFile, nil) }, false},
		"the last line is cut off": {func(n *node) {
			log := n.Read(disk.AuditFile)
			n.Write(disk.AuditFile, log[:bytes.LastIndexByte(log[:len(log)-1], '\n')+1])
		}, false},
		"the new log is longer than the old one": {func(n *node) {
			n.remove(disk.AuditFile)
			n.Options.Node = "another"
			n.log(10)
		}, false},
		"the new log has lines of the same lengths": {func(n *node) {
			n.remove(disk.AuditFile)
			n.Options.Node = "two"
			n.log(3)
		}, false},
		"a bit of an uploaded line is flipped": {func(n *node) {
			n.log(1)
			n.Flip(disk.AuditFile, 8*(len(n.Read(disk.AuditFile))*5/8))
		}, true},
		"the command has no key bucket": {func(n *node) { n.url = "" }, false},
		"the log is lost, and the archive has a new ID": {func(n *node) {
			n.remove(disk.AuditFile)
			n.remove(disk.IdentityFile)
			Check(n.upload(0, 0))
		}, true},
		"the only copy is below an earlier ID": {func(n *node) {
			Check(deleters["keep_local"](n))
			n.remove(disk.IdentityFile)
			Check(n.upload(0, 0))
		}, true},
		"the key bucket is mistyped": {func(n *node) { n.url += "-typo" }, false},
		"the only copy is in an earlier bucket": {func(n *node) {
			Check(deleters["keep_local"](n))
			n.url += "-new"
		}, false},
	} {
		cases++
		prefix := fmt.Sprint(cases)
		t.Run(name, func(t *testing.T) {
			url := plainURL + "/" + prefix
			n := newNode(url)
			n.Options.Node = "one"
			Check(n.upload(1, 101))
			n.log(3)
			Check(n.upload(0, 0))
			c.before(n)
			err := n.hold(Day1)
			Equal(t, fmt.Sprintf("no error (%v), held", err), []bool{err == nil, isHeld(t, url)}, []bool{c.arrives, c.arrives})

			// The advice of the command always works, and the log in the bucket is unbroken.
			if err != nil {
				Check(openURL(t, url, Options{}).Hold(Day1, "case 17", "me"))
				Equal(t, "held on the bucket", isHeld(t, url), true)
			}
		})
	}
}

// The node learns of the loss while it runs, and its segments still reach the bucket.
func TestUploadsReportALostAuditLogUntilItIsRestored(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	n := newNode(plainURL)
	a := Must(OpenWriter("/a", n.options()))
	defer a.Close()
	AddSegment(a, Day1, 1, 101)
	n.log(3)
	Check(Upload(Ctx, a, nil))
	earlier := n.Read(disk.AuditFile)
	n.remove(disk.AuditFile)
	AddSegment(a, Day1, 101, 201)
	Equal(t, "the error names the log", strings.Contains(fmt.Sprint(Upload(Ctx, a, nil)), disk.AuditFile), true)
	Equal(t, "the status names the log", strings.Contains(BacklogOf(a).Error, disk.AuditFile), true)
	wantInBucket(t, plainURL, Between(1, 201))
	Check(a.Close())

	Equal(t, "the hold fails", n.hold(Day1) != nil, true)
	n.Write(disk.AuditFile, earlier)
	Equal(t, "the lost hold is reported", strings.Contains(fmt.Sprint(n.upload(0, 0)), "moldtape hold itch/DAY1"), true)
	Check(n.hold(Day1))
	Equal(t, "held", isHeld(t, plainURL), true)
}

// A prune may replace the View of a recording while it works on it.
func TestAReplacedViewStillShowsNewHolds(t *testing.T) {
	testenv.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL + "/1")
	Check(errors.Join(n.upload(1, 101), n.upload(101, 201)))
	a := openURL(t, n.url, Options{})
	old := Must(a.View(Day1))
	s.Corrupt(s3test.Plain, segmentOf(s, s3test.Plain, "1").Key, flipped)
	Check(errors.Join(n.hold(Day1), a.Backend().(*catalog).refreshNow()))
	Equal(t, "replaced, held", []bool{a.Loaded(Day1) != old, old.Protection().Hold != nil}, "[true true]")
}

// Another node's part may hold the same messages, although nothing joins it with ours.
func TestAHoldWithoutAShownPartProtectsAllTakesOfItsName(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	for name, prepare := range map[string]func(*node){
		"not sealed": func(n *node) {
			a := n.Writer()
			Fill(Must(a.Record(Day1)), 51, 101)
			Check(a.Close())
		},
		"pruned": func(n *node) { Check(errors.Join(n.upload(1, 101), prune(n.url, Options{}))) },
	} {
		url := plainURL + "/" + name[:3]
		ours := newNode(url)
		prepare(ours)
		Check(errors.Join(newNode(url).upload(1, 101), ours.hold(Day1)))
		Equal(t, name+": held", isHeld(t, url), true)
		Check(openURL(t, url, Options{}).Release(Day1, "closed", "me"))
		Equal(t, name+": held after the release", isHeld(t, url), false)
	}
}

func TestARunningPruneSeesANewHold(t *testing.T) {
	testenv.LongOnly(t)
	s := startBucket(t)
	for prefix, hold := range map[string]func(*node) error{
		"node":   func(n *node) error { return n.hold(Day1) },
		"bucket": func(n *node) error { return openURL(t, n.url, Options{}).Hold(Day1, "case 17", "me") },
	} {
		n := newNode(plainURL + "/" + prefix)
		Check(errors.Join(n.upload(1, 101), n.upload(101, 201), n.upload(201, 301)))
		holdOnce := sync.OnceValue(func() error { return hold(n) })
		s.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Is(http.MethodDelete, ".sst") {
				_ = holdOnce() // The test gets the result below.
			}
			return s3test.Pass
		})
		Check(errors.Join(prune(n.url, Options{}), holdOnce()))
		wantInBucket(t, n.url, Between(101, 301))
	}
}

func TestADamagedPieceOfAnAuditLogReleasesNothing(t *testing.T) {
	testenv.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL)
	Check(errors.Join(n.upload(1, 101), n.hold(Day1)))
	key := s.Objects(s3test.Plain, ".log")[0].Key
	intact := n.Read(disk.AuditFile)
	for _, content := range [][]byte{zeros(intact), intact[:len(intact)/2], intact[len(intact)/2:], nil} {
		s.Put(s3test.Plain, key, content)
		Equal(t, "the prune fails", prune(plainURL, Options{}) != nil, true)
		wantInBucket(t, plainURL, Between(1, 101))
	}
	Equal(t, "the node cannot replace the empty piece, and says so", n.upload(0, 0) != nil, true)
}
