package bucket

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// sealDay seals the messages 1..300 of a recording as three segments, with an End of Session.
// The function after runs after each seal.
func sealDay(a *store.Archive, ref store.Ref, after func()) {
	for first := Seq(1); first < 301; first += 100 {
		r := Must(a.Record(ref))
		r.Start(1)
		Fill(r, first, first+100)
		if first == 201 {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 301, Stamp: Stamp(301)})
		}
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
		after()
	}
}

func (n *node) uploadDays(refs ...store.Ref) {
	a := Must(OpenWriter("/a", n.options()))
	for _, ref := range refs {
		sealDay(a, ref, func() { Check(Upload(Ctx, a, nil)) })
	}
	Check(a.Close())
}

// objects are the contents of a prefix, by key.
type objects map[string][]byte

func objectsBelow(s *s3test.Server, prefix string) objects {
	all := objects{}
	for _, o := range s.Objects(s3test.Plain, "") {
		if strings.HasPrefix(o.Key, prefix+"/") {
			all[o.Key] = s.Read(s3test.Plain, o.Key)
		}
	}
	return all
}

// with returns the keys that contain a text, in order.
func (o objects) with(text string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o)), func(key string) bool { return !strings.Contains(key, text) })
}

// become changes the objects of a bucket from o to next.
func (o objects) become(s *s3test.Server, next objects) {
	for key := range o {
		if next[key] == nil {
			s.Remove(s3test.Plain, key)
		}
	}
	for key, content := range next {
		if !bytes.Equal(o[key], content) {
			s.Put(s3test.Plain, key, content)
		}
	}
}

// forget removes what verifications have stored.
func forget(s *s3test.Server) {
	for _, o := range s.Objects(s3test.Plain, ".json") {
		if foundPattern.MatchString(o.Key) {
			s.Remove(s3test.Plain, o.Key)
		}
	}
}

func verified(t *testing.T, url string) verify.Report {
	return Must(verify.Run(Ctx, openURL(t, url, Options{}), nil, nil))
}

func listedVerdicts(t *testing.T, url string) (verdicts []store.Verdict) {
	for _, info := range Must(openURL(t, url, Options{}).Load(store.Query{})).Infos() {
		verdicts = append(verdicts, info.Verdict)
	}
	return verdicts
}

func namesSegment(r verify.Report, key string) bool {
	return slices.ContainsFunc(r.Faults, func(f store.Fault) bool {
		return strings.HasSuffix(sibling(key, ""), sibling(f.File, ""))
	})
}

// Whatever is deleted, swapped, flipped or added, "complete" means that all is as it was recorded.
func TestNoChangeOfObjectsGivesAFalseVerdict(t *testing.T) {
	envtest.NotWithRace(t)
	s := startBucket(t)
	n := newNode(plainURL + "/p")
	n.uploadDays(Day1, Day2)
	Check(n.hold(Day1))
	original := objectsBelow(s, "p")
	keys := original.with("")
	Equal(t, "the verdict before", verified(t, n.url).Verdict, store.Complete)
	for seed := range uint64(envtest.Size(80, 12)) {
		rng, changed := envtest.Rand(32, seed), maps.Clone(original)
		var steps []string
		for range 1 + rng.IntN(3) {
			key, other := keys[rng.IntN(len(keys))], keys[rng.IntN(len(keys))]
			harm := []string{"delete", "delete the segment", "swap", "flip", "add", "note"}[rng.IntN(6)]
			steps = append(steps, harm+" "+key)
			switch harm {
			case "delete":
				delete(changed, key)
			case "delete the segment":
				maps.DeleteFunc(changed, func(k string, _ []byte) bool { return sibling(k, "") == sibling(key, "") })
			case "swap":
				changed[key], changed[other] = original[other], original[key]
			case "flip":
				changed[key] = slices.Clone(original[key])
				changed[key][rng.IntN(len(changed[key]))] ^= 1 << rng.IntN(8)
			case "add":
				changed[strings.Replace(key, "/0000", "/0009", 1)] = original[key]
			case "note":
				delete(changed, sibling(key, disk.SegmentSuffix))
				changed[sibling(key, removedSuffix)] = []byte("pruned")
			}
		}
		original.become(s, changed)
		checkChanged(t, fmt.Sprint(seed, steps), n.url, original, changed)
		changed.become(s, original)
		forget(s)
	}
}

func checkChanged(t *testing.T, what, url string, original, changed objects) {
	a := Must(Open(url, Options{}))
	defer a.Close()
	r := Must(verify.Run(Ctx, a, nil, nil))
	isLogWhole := !slices.ContainsFunc(original.with(".log"), func(key string) bool { return !bytes.Equal(original[key], changed[key]) })
	for _, key := range append(original.with(".sst"), original.with(".seal")...) {
		isNewlineOnly := bytes.Equal(bytes.TrimSpace(original[key]), bytes.TrimSpace(changed[key]))
		if !isNewlineOnly && (r.Verdict == store.Complete || isLogWhole && !namesSegment(r, key)) {
			t.Fatalf("%s: %s, and no fault names %s: %v", what, r.Verdict, key, r.Faults)
		}
	}
	if len(changed.with("@1/0009")) > 0 && r.Verdict != store.Incomplete {
		t.Fatalf("%s: %s with an object that nobody has recorded", what, r.Verdict)
	}
	var verdicts []store.Verdict
	for _, recording := range r.Recordings {
		verdicts = append(verdicts, recording.Verdict)
		held := ReadAll(t, InMemory(a, recording.Ref())) // Even an incomplete one has no wrong message.
		if recording.Verdict == store.Complete {
			Equal(t, what+": messages", held.Ranges(), []moldcast.Range{Between(1, 301)})
		}
	}
	Equal(t, what+": the verdicts of the listing", listedVerdicts(t, url), verdicts)
}

// The listing alone shows these losses, before any verification.
func TestDeletedObjectsAreHolesWithAFault(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL + "/p")
	n.uploadDays(Day1, Day2)
	Check(n.hold(Day1))
	original := objectsBelow(s, "p")
	pieces := original.with(".log")
	for name, c := range map[string]struct {
		keys    []string
		missing uint64
	}{
		"the last segment":   {original.with("DAY1@1/000003"), 100},
		"the last seal":      {original.with("DAY1@1/000003-201-301.seal"), 100},
		"the held recording": {original.with("DAY1@1/"), 300},
		"the audit log":      {append(original.with(".copy"), pieces...), 0},
		"its first piece":    {pieces[:1], 0},
		"a middle piece":     {pieces[2:3], 0},
		"its later pieces":   {append(original.with(".copy"), pieces[2:]...), 0},
	} {
		changed := maps.Clone(original)
		for _, key := range c.keys {
			delete(changed, key)
		}
		original.become(s, changed)
		a := openURL(t, n.url, Options{})
		info := InMemory(a, Must(a.Find("DAY1"))).Info()
		Equal(t, name+": verdict", info.Verdict, store.Incomplete)
		Equal(t, name+": missing", info.Missing, c.missing)
		Equal(t, name+": has faults", len(info.Faults) > 0, true)
		Equal(t, name+": the first time", info.FirstTime.UnixNano(), int64(Stamp(1)))
		Equal(t, name+": verify", verified(t, n.url).Recordings[0].Verdict, store.Incomplete)

		Check(n.upload(0, 0))
		Equal(t, name+": after a start of the node", verified(t, n.url).Verdict, store.Complete)
		objectsBelow(s, "p").become(s, original)
	}
}

func TestAChangedSealIsAFault(t *testing.T) {
	s := startBucket(t)
	newNode(plainURL + "/p").uploadDays(Day1)
	original := objectsBelow(s, "p")
	key := original.with(".seal")[2]
	for name, change := range map[string]func(*sealObject){
		"hash":  func(seal *sealObject) { seal.SHA256 = history.HashOf(nil) },
		"facts": func(seal *sealObject) { seal.Facts.Revision++ },
	} {
		seal := parseSeal(original[key])
		change(seal)
		s.Put(s3test.Plain, key, history.WithChecksum(Must(json.Marshal(seal))))
		Equal(t, name+": named", namesSegment(verified(t, plainURL+"/p"), key), true)
		forget(s)
	}
}

// A reader looks at the bucket after each write of a node. That is also what a kill leaves.
func TestNoStepOfAnUploadIsAFault(t *testing.T) {
	s := startBucket(t)
	n := newNode(plainURL)
	Check(n.upload(0, 0))
	var steps atomic.Int64
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Method != http.MethodPut || strings.Contains(r.Path, foundPrefix) {
			return s3test.Pass
		}
		steps.Add(1)
		report := verified(t, plainURL)
		isWhole := report.Messages > 0 && report.Messages%300 == 0
		awaitsSegment := r.Is(http.MethodPut, ".sst") || r.Is(http.MethodPut, ".seal")
		if !report.Verdict.Sound() || report.Complete && (awaitsSegment || !isWhole) {
			t.Errorf("before %s: %s with %d messages: %v", r.Path, report.Verdict, report.Messages, report.Faults)
		}
		return s3test.Pass
	})
	n.uploadDays(Day1, Day2)
	Equal(t, "steps", steps.Load() >= 24, true)
	Equal(t, "verdict", verified(t, plainURL).Verdict, store.Complete)
}

// A node fails at each write in turn, and starts again. It then still confirms each segment.
func TestAnInterruptedUploadIsConfirmedLater(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	for failAt, failed := int64(1), true; failed; failAt++ {
		prefix := fmt.Sprint(failAt)
		n := newNode(plainURL + "/" + prefix)
		a := n.Writer()
		sealDay(a, Day1, func() {})
		Check(a.Close())
		var writes atomic.Int64
		s.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Method == http.MethodPut && writes.Add(1) >= failAt {
				return s3test.Forbid
			}
			return s3test.Pass
		})
		failed = n.upload(0, 0) != nil
		s.Intercept(nil)
		Check(n.upload(0, 0))
		Equal(t, prefix+": the verdict", verified(t, n.url).Verdict, store.Complete)
		for _, key := range objectsBelow(s, prefix).with("DAY1@1/") {
			s.Remove(s3test.Plain, key)
		}
		Equal(t, prefix+": missing", verified(t, n.url).Missing, 300)
	}
}

// The first listing has a seal, but was too early for the piece of the log that explains it.
func TestADifferenceCountsOnlyIfItLasts(t *testing.T) {
	s := startBucket(t)
	newNode(plainURL + "/p").uploadDays(Day1)
	original := objectsBelow(s, "p")
	early := maps.Clone(original)
	for _, key := range original.with(".log")[2:] {
		delete(early, key)
	}
	original.become(s, early)
	catchUp := sync.OnceFunc(func() { early.become(s, original) })
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Is(http.MethodGet, ".seal") {
			catchUp()
		}
		return s3test.Pass
	})
	Equal(t, "verdicts", listedVerdicts(t, plainURL+"/p"), []store.Verdict{store.Complete})
}

func TestSegmentsThatNeverReachedABucketAreNoFault(t *testing.T) {
	envtest.LongOnly(t)
	startBucket(t)
	for name, c := range map[string]struct {
		afterFirstSegment func(*node)
		want              store.Verdict
	}{
		"pruned": {func(n *node) { Check(prune("/a", Options{Options: n.Options})) }, store.Intact},
		"kept":   {func(n *node) { n.url = plainURL + "/old1"; Check(n.upload(0, 0)) }, store.Complete},
		"moved":  {func(n *node) { n.url = plainURL + "/old2"; Check(deleters["keep_local"](n)) }, store.Intact},
		"pruned-later": {func(n *node) {
			n.url = plainURL + "/pruned-later"
			Check(errors.Join(n.upload(0, 0), prune("/a", n.options())))
		}, store.Complete},
		"another-id": {func(n *node) { n.url = plainURL + "/another-id"; Check(n.upload(0, 0)); n.remove(disk.IdentityFile) }, store.Complete},
		"bucket-pruned": {func(n *node) {
			n.url = plainURL + "/bucket-pruned"
			Check(errors.Join(n.upload(0, 0), prune(n.url, Options{})))
		}, store.Intact},
	} {
		n := newNode("")
		a := n.Writer()
		r := Must(a.Record(Day1))
		r.Start(1)
		Fill(r, 1, 101)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))
		c.afterFirstSegment(n)
		n.url, n.keepLocal = plainURL+"/"+name, 0
		n.uploadDays(Day1)
		report := verified(t, n.url)
		Equal(t, fmt.Sprint(name, report.Faults)+": verdict", report.Verdict, c.want)
		Equal(t, fmt.Sprint(name, report.Faults)+": recordings", report.Sessions, 1)
	}
}

func TestALocalPruneExplainsNoLossInTheBucket(t *testing.T) {
	s := startBucket(t)
	n := newNode(plainURL + "/p")
	n.uploadDays(Day1)
	Check(errors.Join(prune("/a", n.options()), n.upload(0, 0)))
	for _, key := range objectsBelow(s, "p").with("DAY1@1/000001") {
		s.Remove(s3test.Plain, key)
	}
	Equal(t, "missing", verified(t, n.url).Missing, 100)
}

func TestTheWorkForAPieceDoesNotGrowWithTheLog(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	a := uploadingNode(t, plainURL)
	sealDay(a, Day1, func() { Check(Upload(Ctx, a, nil)) })
	follower := openURL(t, plainURL, Options{}).Backend().(*backend)
	before := slices.Collect(maps.Values(follower.logs.nodes))
	pieces := len(s.Objects(s3test.Plain, ".log"))

	Check(errors.Join(a.Audit(store.AuditEntry{Event: history.AuditOpened, File: disk.JournalName(9)}), Upload(Ctx, a, nil)))
	Equal(t, "pieces after an opened journal", len(s.Objects(s3test.Plain, ".log")), pieces)

	s.Requests()
	sealDay(a, Day2, func() { Check(Upload(Ctx, a, nil)) })
	for _, r := range s.Requests() {
		prefix := r.Query.Get("prefix")
		if r.Query.Has("list-type") && !strings.HasSuffix(prefix, ".log") && !strings.Contains(prefix, "@1/0") {
			t.Errorf("the node has listed %q", prefix)
		}
	}
	Check(follower.refreshNow())
	Equal(t, "the reader has extended its log", slices.Equal(slices.Collect(maps.Values(follower.logs.nodes)), before), true)
	Equal(t, "the verdict", InMemory(follower.archive, Day2).Info().Verdict, store.Complete)
}

// forge uploads other messages under the name of Day1. All its times are earlier.
func forge(url string) {
	forger := newNode(url)
	forger.Options.Clock = time.Unix(1e9, 0).UTC
	a := Must(OpenWriter("/a", forger.options()))
	r := Must(a.Record(Day1))
	p := Packet(Day2, 1, 101)
	p.Time, p.Arrival = 1e18, 1e18
	Must(r.Append(p))
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil), a.Close()))
}

// awaitNextSecond waits until the clock of the store shows a later time than its objects have.
func awaitNextSecond(t *testing.T, s *s3test.Server) {
	now := func() time.Time {
		s.Put(s3test.Plain, "clock", nil)
		return s.Objects(s3test.Plain, "clock")[0].LastModified
	}
	began := now()
	envtest.Eventually(t, "the clock of the store advances", func() bool { return now().After(began) })
}

func TestForgedObjectsTakeNeitherTheNameNorThePlaceOfARecording(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL + "/p")
	n.uploadDays(Day1)
	Check(n.hold(Day1))
	original := objectsBelow(s, "p")
	awaitNextSecond(t, s)
	forge(n.url)
	forged := objectsBelow(s, "p")
	check := func(what string, want store.Verdict) {
		t.Helper()
		a := openURL(t, n.url, Options{})
		v := Must(a.LoadOne(Day1, store.FilesOnly))
		Equal(t, what+": messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, 301)})
		Equal(t, what+": the hold is its own", v.Protection().IsHeld() && !v.Protection().Borrowed, true)
		Equal(t, what+": verdict", verified(t, n.url).Verdict, want)
		forget(s)
	}
	check("with a log", store.Intact)

	withoutLog, inOurDirectory := maps.Clone(original), maps.Clone(original)
	ours := strings.TrimSuffix(original.with(".sst")[0], "000001-1-101.sst")
	for _, key := range forged.with("DAY1@1/") {
		if original[key] == nil {
			withoutLog[key] = forged[key]
			content := forged[key]
			if seal := parseSeal(content); seal != nil {
				seal.Number = 9
				content = history.WithChecksum(Must(json.Marshal(seal)))
			}
			inOurDirectory[ours+"000009-1-101"+key[strings.LastIndex(key, "."):]] = content
		}
	}
	forged.become(s, withoutLog)
	check("without a log", store.Incomplete)
	withoutLog.become(s, inOurDirectory)
	check("as a later segment", store.Incomplete)
}

// The nodes are joined, because their last messages are equal. The first upload is read.
func TestALaterUploadWithEarlierTimesRanksLast(t *testing.T) {
	s := startBucket(t)
	for _, sender := range []store.Ref{Day1, Day2} {
		a := uploadingNode(t, plainURL)
		r := Must(a.Record(Day1))
		p := Packet(sender, 1, 11)
		if sender == Day2 {
			p.Time -= 1e12
		}
		Must(r.Append(p))
		Fill(r, 1<<16+100, 1<<16+200)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
		awaitNextSecond(t, s)
	}
	a := openURL(t, plainURL, Options{})
	Equal(t, "takes", len(a.Resident().Views()), 1)
	Equal(t, "messages", ReadAll(t, InMemory(a, Day1)).Count(), 110)
}

func TestFoundDamageIsStoredUntilItEnds(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	url := plainURL + "/p"
	newNode(url).uploadDays(Day1)
	original := objectsBelow(s, "p")
	key := original.with(".sst")[1]
	writes := func(read func()) bool {
		s.Requests()
		read()
		return slices.ContainsFunc(s.Requests(), func(r s3test.Request) bool { return r.Method == http.MethodPut })
	}
	Equal(t, "verify writes to an intact bucket", writes(func() { verified(t, url) }), false)

	s.Corrupt(s3test.Plain, key, flipped)
	Equal(t, "a reader writes", writes(func() { ReadAll(t, InMemory(openURL(t, url, Options{}), Day1)) }), false)
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Method == http.MethodPut {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	verified(t, url)
	Equal(t, "the listing without the permission", listedVerdicts(t, url), []store.Verdict{store.Complete})
	s.Intercept(nil)
	verified(t, url)
	info := InMemory(openURL(t, url, Options{}), Day1).Info()
	Equal(t, "verdict", info.Verdict, store.Incomplete)
	Equal(t, "has a hole", info.Missing > 0, true)

	s.Put(s3test.Plain, key, original[key])
	Equal(t, "verify after the restoration", verified(t, url).Verdict, store.Complete)
	Equal(t, "the listing", listedVerdicts(t, url), []store.Verdict{store.Complete})
}
