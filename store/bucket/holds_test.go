package bucket

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// hold does what the command does.
func (n *node) hold(ref store.Ref) error {
	a := Must(Open("/a", n.options()))
	defer a.Close()
	if err := a.Hold(ref, store.Hold{Reason: "case 17", By: "me"}); err != nil {
		return err
	}
	return UploadHold(Ctx, InMemory(a, ref))
}

// holdDate holds the date of Day1 on another node, which has not recorded it.
func holdDate(url string) error {
	other := newNode(url)
	Check(other.upload(0, 0))
	a := Must(Open("/a", other.options()))
	defer a.Close()
	date := span.Selection{Days: []span.Day{{Date: Stamp(1).Time().UTC().Format(time.DateOnly)}}}
	_, err := retention.Hold(a, date, "case 17", "me")
	return errors.Join(err, UploadLog(Ctx, a))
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
		}, true},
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
			Equal(t, fmt.Sprintf("no error (%v)", err), err == nil, c.arrives)
			Equal(t, "held", isHeld(t, url), c.arrives)

			// The advice of the command always works, and the log in the bucket is unbroken.
			if err != nil {
				Check(openURL(t, url, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"}))
				Equal(t, "held on the bucket", isHeld(t, url), true)
			}
		})
	}
}

// The node learns of the loss while it runs, and its segments still reach the bucket.
func TestUploadsReportALostAuditLogUntilItIsRestored(t *testing.T) {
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
func TestAReplacedViewIsNotPruned(t *testing.T) {
	s := startBucket(t)
	first, second := newNode(plainURL), newNode(plainURL)
	Check(first.upload(1, 101))
	objects := s.Objects(s3test.Plain, "")
	Check(second.upload(1, 101))
	a := openURL(t, plainURL, Options{})
	old := Must(a.LoadOne(Day1, store.FilesOnly))
	for _, o := range objects {
		s.Remove(s3test.Plain, o.Key)
	}
	Check(errors.Join(second.hold(Day1), a.Backend().(*backend).refreshNow()))
	Equal(t, "replaced", InMemory(a, Day1) != old, true)
	Equal(t, "kept", old.Protection().Damaged != nil, true)
	Equal(t, "the new one is held", InMemory(a, Day1).Protection().IsHeld(), true)
}

// Another node's part may hold the same messages, although nothing joins it with ours.
func TestAHoldWithoutAShownPartProtectsAllTakesOfItsName(t *testing.T) {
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
		Check(Release(openURL(t, url, Options{}), Day1))
		Equal(t, name+": held after the release", isHeld(t, url), false)
	}
}

// A node holds a take that it has not uploaded. The bucket shows another take of that name.
func TestAHoldAndAReleaseConcernOnlyTheirOwnTake(t *testing.T) {
	startBucket(t)
	late := newNode(plainURL)
	a := late.Writer()
	Fill(Must(a.Record(Day1)), 201, 301)
	Check(errors.Join(a.Close(), newNode(plainURL).upload(1, 101), late.hold(Day1)))

	shown := openURL(t, plainURL, Options{})
	Check(shown.Hold(Day1, store.Hold{Reason: "case 18", By: "me"}))
	WantError(t, shown.Hold(Day1, store.Hold{Reason: "case 18", By: "me"}), store.ErrOnHold)
	Check(Release(shown, Day1))
	Equal(t, "what still protects it", InMemory(shown, Day1).Info().Hold.Reason, "case 17")
	Check(shown.Hold(Day1, store.Hold{Reason: "case 19", By: "me"}))

	a = Must(OpenWriter("/a", late.options()))
	Check(errors.Join(a.Seal(Ctx, nil), Upload(Ctx, a, nil), a.Close()))
	var reasons []string
	for _, v := range openURL(t, plainURL, Options{}).Resident().Views() {
		reasons = append(reasons, cmp.Or(v.Info().Hold, new(store.Hold)).Reason)
	}
	slices.Sort(reasons)
	Equal(t, "the holds of the takes", reasons, []string{"case 17", "case 19"})
}

// The parts of two nodes are joined by one segment. Without it, they look like two takes.
func TestAHoldProtectsEachTakeThatIsNotProvedToDiffer(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	for name, harm := range map[string]func(key string){
		"deleted": func(key string) { s.Remove(s3test.Plain, key) },
		"zeros":   func(key string) { s.Corrupt(s3test.Plain, key, zeros) },
		"no-seal": func(key string) { s.Remove(s3test.Plain, sibling(key, sealSuffix)) },
	} {
		url := plainURL + "/" + name
		ours := newNode(url)
		Check(errors.Join(ours.upload(1, 101), ours.upload(101, 201), newNode(url).upload(151, 301), ours.hold(Day1)))
		objects := s.Objects(s3test.Plain, "-101-201.sst")
		harm(objects[slices.IndexFunc(objects, func(o s3test.Object) bool { return strings.HasPrefix(o.Key, name) })].Key)
		Check(prune(url, Options{}))
		second := store.Ref{Channel: Day1.Channel, Session: Day1.Session, Take: 2}
		a := openURL(t, url, Options{})
		Equal(t, name+": messages of the other node", ReadAll(t, Must(a.LoadOne(second, store.FilesOnly))).Ranges(), []moldcast.Range{Between(151, 301)})

		Equal(t, name+": its release fails", Release(a, second) != nil, true)
		Check(Release(a, Day1))
		Equal(t, name+": on hold after the release of the first", Must(a.LoadOne(second, store.FilesOnly)).Protection().IsHeld(), false)
	}
}

func TestAHoldDoesNotProtectATakeThatDiffers(t *testing.T) {
	startBucket(t)
	ours, other := newNode(plainURL), newNode(plainURL)
	Check(errors.Join(ours.upload(1, 101), ours.hold(Day1)))
	a := Must(OpenWriter("/a", other.options()))
	r := Must(a.Record(Day1))
	Must(r.Append(Packet(Day2, 1, 11)))
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil), a.Close()))
	report := Must(retention.Prune(Ctx, openURL(t, plainURL, Options{}), retention.Rules{}, true, "me"))
	Equal(t, "held", len(report.Held), 1)
	Equal(t, "deleted", len(report.Items), 1)
}

func TestAReleaseOnANodeFailsIfTheBucketKeepsAHold(t *testing.T) {
	startBucket(t)
	n := newNode(plainURL)
	Check(errors.Join(n.upload(1, 101), openURL(t, plainURL, Options{}).Hold(Day1, store.Hold{Reason: "case 18", By: "me"}), n.hold(Day1)))
	a := openURL(t, "/a", n.options())
	Check(Release(a, Day1))
	Equal(t, "the error names the hold", strings.Contains(fmt.Sprint(UploadHold(Ctx, InMemory(a, Day1))), "case 18"), true)
}

func TestSegmentsAreUploadedWithoutThePermissionForCopiesOfHolds(t *testing.T) {
	startBucket(t).Intercept(func(r s3test.Request) s3test.Fate {
		if r.Is(http.MethodPut, ".copy") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	n := newNode(plainURL)
	Check(n.upload(1, 101))
	Equal(t, "the hold fails", n.hold(Day1) != nil, true)
	Equal(t, "the upload fails", n.upload(101, 201) != nil, true)
	wantInBucket(t, plainURL, Between(1, 201))
}

func TestARunningPruneSeesANewHold(t *testing.T) {
	s := startBucket(t)
	for prefix, hold := range map[string]func(*node) error{
		"node": func(n *node) error { return n.hold(Day1) },
		"bucket": func(n *node) error {
			return openURL(t, n.url, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"})
		},
		"date": func(n *node) error { return holdDate(n.url) },
		"copy": func(n *node) error {
			err := n.hold(Day1)
			for _, o := range s.Objects(s3test.Plain, ".log") {
				if strings.HasPrefix(o.Key, "copy/") && bytes.Contains(n.Read(disk.AuditFile), s.Read(s3test.Plain, o.Key)) {
					s.Remove(s3test.Plain, o.Key)
				}
			}
			return err
		},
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
	s := startBucket(t)
	n := newNode(plainURL)
	Check(errors.Join(n.upload(1, 101), n.hold(Day1)))
	key := s.Objects(s3test.Plain, ".log")[0].Key
	intact := n.Read(disk.AuditFile)
	for _, content := range [][]byte{zeros(intact), intact[:len(intact)/2], intact[len(intact)/2:], nil} {
		s.Put(s3test.Plain, key, content)
		Equal(t, "the prune fails or sees the hold", prune(plainURL, Options{}) != nil || isHeld(t, plainURL), true)
		wantInBucket(t, plainURL, Between(1, 101))
	}
	Equal(t, "the node cannot replace the empty piece, and says so", n.upload(0, 0) != nil, true)
}

// holdHistories end with Day1 on hold. Its segment and some lines are uploaded before.
var holdHistories = map[string]func(*testing.T, *node){
	"on the node": func(_ *testing.T, n *node) { Check(n.hold(Day1)) },
	"in the middle of a piece": func(_ *testing.T, n *node) {
		n.log(1)
		a := n.Reader()
		Check(errors.Join(a.Hold(Day1, store.Hold{Reason: "case 17", By: "me"}), a.Close()))
		n.log(1)
		Check(n.upload(0, 0))
	},
	"before another piece": func(_ *testing.T, n *node) {
		Check(n.hold(Day1))
		n.log(1)
		Check(n.upload(0, 0))
	},
	"after a release": func(_ *testing.T, n *node) {
		Check(n.hold(Day1))
		a := n.Reader()
		Check(errors.Join(Release(a, Day1), a.Close()))
		Check(errors.Join(n.upload(0, 0), n.hold(Day1)))
	},
	"on the bucket": func(t *testing.T, n *node) {
		Check(openURL(t, n.url, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"}))
	},
}

// deletions returns sets of the keys that have audit lines: each key alone, those of each
// folder, each tail of the pieces, and all with one suffix.
func deletions(s *s3test.Server, prefix string) (sets [][]string) {
	groups := map[string][]string{}
	for _, suffix := range []string{".log", ".copy"} {
		for _, o := range s.Objects(s3test.Plain, suffix) {
			if strings.HasPrefix(o.Key, prefix+"/") {
				sets = append(sets, []string{o.Key})
				groups[path.Dir(o.Key)] = append(groups[path.Dir(o.Key)], o.Key)
				groups[suffix] = append(groups[suffix], o.Key)
			}
		}
	}
	for _, keys := range groups {
		for i := range len(keys) - 1 {
			sets = append(sets, keys[i:])
		}
	}
	return sets
}

// A chain does not show that its end is missing. A hold must stay all the same.
func TestDeletedObjectsEndNoHold(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	for name, placeHold := range holdHistories {
		prefix := strings.ReplaceAll(name, " ", "-")
		n := newNode(plainURL + "/" + prefix)
		Check(n.upload(1, 101))
		n.log(2)
		Check(n.upload(0, 0))
		placeHold(t, n)
		for _, keys := range deletions(s, prefix) {
			deleted := map[string][]byte{}
			for _, key := range keys {
				deleted[key] = s.Remove(s3test.Plain, key)
			}
			what := fmt.Sprintf("a hold %s, without %v", name, keys)
			a := openURL(t, n.url, Options{})
			Equal(t, what+": shown", InMemory(a, Day1).Protection().IsHeld() || hasBreak(a), true)
			_ = prune(n.url, Options{}) // It may refuse to run.
			wantInBucket(t, n.url, Between(1, 101))
			for key, content := range deleted {
				s.Put(s3test.Plain, key, content)
			}
		}
	}
}

func hasBreak(a *store.Archive) bool {
	_, breaks, err := a.AuditLog()
	Check(err)
	return len(breaks) > 0
}

func removePieceWithHold(s *s3test.Server) {
	for _, o := range s.Objects(s3test.Plain, ".log") {
		if len(holdsIn(s.Read(s3test.Plain, o.Key))) > 0 {
			s.Remove(s3test.Plain, o.Key)
		}
	}
}

func TestAHoldFromACopyIsNotedAndCanBeReleased(t *testing.T) {
	s := startBucket(t)
	n := newNode(plainURL)
	Check(errors.Join(n.upload(1, 101), openURL(t, plainURL, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"})))
	removePieceWithHold(s)

	a := openURL(t, plainURL, Options{})
	Equal(t, "the reason", InMemory(a, Day1).Info().Hold.Reason, "case 17")
	report := Must(verify.Run(Ctx, a, nil, nil))
	Equal(t, "faults", len(report.Faults), 0)
	Equal(t, "notes", len(report.Notes), 1)
	Check(Release(a, Day1))
	Equal(t, "held", isHeld(t, plainURL), false)
}

func TestANodeReplacesAnyDeletedPiecesOfItsLog(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL)
	Check(errors.Join(n.upload(1, 101), n.hold(Day1)))
	n.log(2)
	Check(n.upload(0, 0))
	pieces := s.Objects(s3test.Plain, ".log")
	pieces = pieces[max(0, len(pieces)-4):]
	contents := map[string][]byte{}
	for _, o := range pieces {
		contents[o.Key] = s.Remove(s3test.Plain, o.Key)
	}
	for deleted := range 1 << len(pieces) {
		for i, o := range pieces {
			s.Put(s3test.Plain, o.Key, contents[o.Key])
			if deleted>>i&1 == 1 {
				s.Remove(s3test.Plain, o.Key)
			}
		}
		Check(n.upload(0, 0))
		entries, breaks, err := openURL(t, plainURL, Options{}).AuditLog()
		Check(err)
		lines := bytes.Count(n.Read(disk.AuditFile), []byte{'\n'})
		Equal(t, fmt.Sprintf("entries without the pieces %04b", deleted), len(entries), lines)
		Equal(t, fmt.Sprintf("breaks without the pieces %04b", deleted), len(breaks), 0)
	}
}

// The lost lines may have been a hold of each recording that had begun.
func TestAGapInALogProtectsEachRecordingUntilItIsAcceptedForThatOne(t *testing.T) {
	s := startBucket(t)
	for prefix, harm := range map[string]func(key string){
		"damaged": func(key string) { s.Rewrite(s3test.Plain, key, zeros) },
		"missing": func(key string) { s.Remove(s3test.Plain, key) },
	} {
		n := newNode(plainURL + "/" + prefix)
		n.uploadDays(Day1, Day2)
		for range 2 {
			n.log(1)
			Check(n.upload(0, 0))
		}
		pieces := objectsBelow(s, prefix).with(".log")
		harm(pieces[len(pieces)-2])
		wantAfterPrune := func(day1, day2 int) {
			t.Helper()
			Equal(t, prefix+": the prune fails", prune(n.url, Options{}) != nil, true)
			left := objectsBelow(s, prefix)
			maps.DeleteFunc(left, func(key string, _ []byte) bool { return path.Ext(key) != disk.SegmentSuffix })
			Equal(t, prefix+": segments of DAY1", len(left.with("DAY1@")), day1)
			Equal(t, prefix+": segments of DAY2", len(left.with("DAY2@")), day2)
		}
		wantAfterPrune(3, 3)

		a := openURL(t, n.url, Options{})
		before := InMemory(a, Day2).Info()
		_, unproved := Must(verify.Run(Ctx, a, []store.Ref{Day1}, nil)).Classify(InMemory(a, Day1), verify.Proof{})
		Check(verify.Settle(Ctx, InMemory(a, Day1), unproved, "me", "case 17"))
		after := InMemory(openURL(t, n.url, Options{}), Day2).Info()
		Equal(t, prefix+": the other recording: verdict", after.Verdict, store.Incomplete)
		Equal(t, prefix+": the other recording: faults", after.Faults, before.Faults)
		wantAfterPrune(0, 3)
	}
}

func TestAHeldDateCoversWhatOtherNodesUpload(t *testing.T) {
	startBucket(t)
	holder, other := uploadingNode(t, plainURL), uploadingNode(t, plainURL)
	AddSegment(holder, Day1, 1, 101)
	day := Must(span.Select(holder, span.Request{Names: []string{"today"}, Now: Stamp(1).Time(), WithCopies: true, WithVoid: true}))
	Must(retention.Hold(holder, day, "case 17", "me"))
	Check(Upload(Ctx, holder, nil))
	AddSegment(other, Day2, 1, 101)
	Check(errors.Join(other.EndDateHold(Must(holder.DateHolds())[0], "not ours", "me"), Upload(Ctx, other, nil)))
	prune := func() int {
		return Must(retention.Prune(Ctx, openURL(t, plainURL, Options{}), retention.Rules{}, false, "me")).Removed
	}
	Equal(t, "removed while held", prune(), 0)

	all := openURL(t, plainURL, Options{})
	day = Must(span.Select(all, span.Request{Names: []string{"today"}, Now: Stamp(1).Time(), WithCopies: true, WithVoid: true}))
	Must(retention.Release(all, day, "closed", "me"))
	Equal(t, "removed after the release", prune(), 2)
	Equal(t, "held dates", len(Must(all.DateHolds())), 0)
}

func TestHoldsStandAloneInABucket(t *testing.T) {
	startBucketInMemory(t)
	n := uploadingNode(t, plainURL)
	AddSegment(n, Day1, 1, 101)
	first, second := store.Hold{Reason: "case 1"}, store.Hold{Reason: "case 2"}
	Check(errors.Join(n.Hold(Day1, first), n.Hold(Day1, second), n.EndHold(Day1, first, "closed", "me"), Upload(Ctx, n, nil)))
	all := openURL(t, plainURL, Options{})
	shown := func() string { return InMemory(all, Day1).Protection().Holds.Describe("") }
	Equal(t, "after a release on the node", shown(), `"case 2"`)
	Check(errors.Join(all.Hold(Day1, first), all.EndHold(Day1, second, "closed", "me")))
	Equal(t, "after a release on the bucket", shown(), `"case 1"`)
	Equal(t, "kept", isHeld(t, plainURL), true)
}

type fullFS struct{ vfs.FS }

func (fullFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 20e6, AvailBytes: 1e6}, nil
}

// Only the bucket has the beginning of the recording after the held date, which tells whether the hold covers it.
func TestAFullDiskDoesNotWaitForTheBucket(t *testing.T) {
	s := startBucketInMemory(t)
	const day = 24 * 3600 * 1000 // messages
	next, later := Named("itch", "NEXT"), Named("itch", "LATER")
	n := newNode(plainURL)
	add := func(ref store.Ref, first Seq) {
		a := Must(OpenWriter("/a", n.options()))
		AddSegment(a, ref, first, first+100)
		Check(errors.Join(Upload(Ctx, a, nil), a.Close()))
	}
	n.keepLocal = time.Nanosecond
	add(next, day)
	n.keepLocal = 0
	add(Day1, 1)
	add(next, day+100)
	add(later, 2*day)

	n.Options.FS = fullFS{n.Options.FS}
	a := openURL(t, "/a", n.options())
	Check(a.HoldDate(store.DateHold{Date: Stamp(1).Time().UTC().Format(time.DateOnly), Reason: "case 17"}, time.UTC, "me"))
	Check(a.Audit(store.AuditEntry{Event: history.AuditLimits, Limits: history.Limits{MaxBytes: 1}}))
	var requests atomic.Int64
	s.Intercept(func(s3test.Request) s3test.Fate {
		requests.Add(1)
		return s3test.Forbid
	})
	g := retention.Guard{Rules: retention.Rules{Keep: -1, MaxBytes: 1}}
	report, err := g.Apply(Ctx, a)
	Equal(t, "removed without the need", report.Removed, 0)
	Equal(t, fmt.Sprint("the problem names the doubtful recording: ", err), strings.Contains(fmt.Sprint(err), "itch/NEXT is kept"), true)

	requests.Store(0)
	_, _ = g.MakeRoom(Ctx, a) // It repeats that problem.
	Equal(t, "requests while the disk is full", requests.Load(), 0)
	for ref, kept := range map[store.Ref]uint64{Day1: 100, next: 200, later: 0} {
		Equal(t, fmt.Sprint("messages of ", ref), InMemory(a, ref).Info().Messages, kept)
	}
	Equal(t, "the outage has placed a hold", InMemory(a, next).Protection().IsHeld(), false)
}
