package bucket

import (
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func hourOf(day, hour int) moldcast.Stamp {
	return Stamp(0) + moldcast.Stamp(time.Duration(24*day+hour)*time.Hour)
}

// recordHours records the messages of a sender. Message q arrives in the hour q of a day.
func recordHours(a *store.Archive, ref, sender store.Ref, day int, seqs moldcast.Range) *store.Recording {
	r := Must(a.Record(ref))
	for q := seqs.First; q < seqs.Next; q++ {
		p := Packet(sender, q, q+1)
		p.Time = hourOf(day, int(q))
		p.Arrival = p.Time
		Must(r.Append(p))
	}
	return r
}

// uploadTwoSites uploads 100 days of the channels a and b, whose sessions are A0 to A99 and B0 to B99, and some special cases.
func uploadTwoSites(t *testing.T) {
	one, two := uploadingNode(t, plainURL), uploadingNode(t, plainURL)
	record := func(a *store.Archive, ref store.Ref, day int) *store.Recording {
		return recordHours(a, ref, ref, day, Between(1, 4))
	}
	for day := range 100 {
		record(one, Named("a", fmt.Sprint("A", day)), day)
		record(one, Named("b", fmt.Sprint("B", day)), day)
	}
	record(one, Named("a", "OLDSITE"), 100).SetCurrent(false)
	record(one, Named("b", "A99"), -1)                                       // Another channel has once used the newest name.
	recordHours(one, Named("w", "LONG"), Named("w", "L"), 0, Between(1, 99)) // It begins earlier than SHORT, and ends later.
	record(one, Named("w", "SHORT"), 1)
	recordHours(two, Named("a", "A7"), Named("a", "other"), 7, Between(1, 4)) // another take
	recordHours(two, Named("a", "A8"), Named("a", "A8"), 8, Between(2, 9))    // the rest of the same take

	// The sites have joined a session of a week on different dates.
	week, dated := Named("d", "week"), moldcast.Feed{Name: "nyse-pillar"}
	recordHours(one, Named("d", "20270301"), week, 1, Between(1, 50)).SetFeed(dated)
	recordHours(two, Named("d", "20270302"), week, 1, Between(30, 90)).SetFeed(dated)
	record(one, Named("d", "20270308"), 8).SetFeed(dated)
	for _, a := range []*store.Archive{one, two} {
		Check(errors.Join(a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
	}
	Check(errors.Join(one.Hold(Named("a", "A7"), store.Hold{Reason: "case 17"}), Upload(Ctx, one, nil)))
}

// sealsRead returns the recordings whose seals were requested since the last call.
func sealsRead(s *s3test.Server) (recordings []string) {
	for _, r := range s.Requests() {
		if r.Is(http.MethodGet, sealSuffix) {
			dir := path.Dir(r.Path)
			recordings = append(recordings, path.Base(path.Dir(dir))+"/"+strings.TrimSuffix(path.Base(dir), "@1"))
		}
	}
	slices.Sort(recordings)
	return recordings
}

func TestAServerReadsOlderSessionsOnDemand(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucketInMemory(t)
	uploadTwoSites(t)
	for _, o := range s.Objects(s3test.Plain, "-1-4.sst") {
		if strings.Contains(o.Key, "/B9@1/") {
			s.Remove(s3test.Plain, o.Key)
		}
	}
	whole := openURL(t, plainURL, Options{})
	infosOf := func(views []*store.View) []store.Info { return store.Recordings{Views: views}.Infos() }
	start := func(t *testing.T) *store.Archive {
		s.Requests()
		a := openURL(t, plainURL, Options{OnDemand: true})
		Check(a.Resident().Update())
		return a
	}

	t.Run("a start reads what may be current", func(t *testing.T) {
		a := start(t)
		Equal(t, "seals", sealsRead(s), []string{"a/A99", "a/OLDSITE", "b/A99", "b/B99", "d/20270308", "w/LONG", "w/SHORT"})
		Equal(t, "has the newest name", a.Resident().HasAll(Named("a", "A99").Session), true)
		Equal(t, "has an unknown name", a.Resident().HasAll(Named("a", "NEVER").Session), true)
	})
	t.Run("a name gives what a reader of all has", func(t *testing.T) {
		a := start(t)
		for name, seals := range map[string][]string{
			"A7": {"a/A7", "a/A7"}, "A8": {"a/A8", "a/A8"}, "B9": {"b/B9"}, "20270301": {"d/20270301", "d/20270302"},
		} {
			s.Requests()
			session := Named("any", name).Session
			Equal(t, name+" is loaded too early", a.Resident().HasAll(session), false)
			a.Resident().LoadNamed(session)
			Equal(t, name+" is loaded", a.Resident().HasAll(session), true)
			Equal(t, "seals", sealsRead(s), seals)
			Equal(t, name, infosOf(a.Resident().Named(session)), infosOf(whole.Resident().Named(session)))
		}
		named := InMemory(a, Named("a", "A8"))
		Check(a.Backend().(*backend).refreshNow())
		Equal(t, "it stays loaded", InMemory(a, Named("a", "A8")) == named, true)
	})
	t.Run("a query gives what a reader of all has", func(t *testing.T) {
		period := store.Query{From: hourOf(20, 0), To: hourOf(20, 23), Check: store.OwnLines}
		a := start(t)
		s.Requests()
		Must(a.Load(period))
		Equal(t, "seals of a period", sealsRead(s), []string{"a/A20", "b/B20"})
		for _, q := range []store.Query{
			period,
			{Channel: "d", From: period.From, To: period.To, WithNeighbours: true, Check: store.OwnLines},
			{Refs: []store.Ref{{Channel: "a", Session: Named("a", "A7").Session, Take: 2}}, Check: store.FilesOnly},
			{Check: store.FilesOnly},
		} {
			Equal(t, fmt.Sprintf("%+v", q), Must(start(t).Load(q)).Infos(), Must(whole.Load(q)).Infos())
		}
	})
	t.Run("a name is loaded when the bucket is back", func(t *testing.T) {
		a, session := start(t), Named("a", "A7").Session
		s.Intercept(func(s3test.Request) s3test.Fate { return s3test.Forbid })
		a.Resident().LoadNamed(session)
		Equal(t, "loaded", a.Resident().HasAll(session), false)
		WantError(t, a.Resident().Update(), store.ErrUnavailable)
		s.Intercept(nil)
		envtest.Eventually(t, "the name is loaded", func() bool { return a.Resident().Update() == nil && a.Resident().HasAll(session) })
		Equal(t, "takes", len(a.Resident().Named(session)), 2)
	})
	t.Run("a new session needs no demand", func(t *testing.T) {
		a, node, next := start(t), uploadingNode(t, plainURL), Named("a", "A101")
		recordHours(node, next, next, 101, Between(1, 4))
		Check(errors.Join(node.Seal(Ctx, nil), Upload(Ctx, node, nil), a.Backend().(*backend).refreshNow()))
		Equal(t, "recordings", len(a.Resident().Named(next.Session)), 1)
	})
}

// There are more seals than the cache holds in memory, and they are read in parallel.
func TestEachSealIsRequestedOnce(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucketInMemory(t)
	uploadTwoSites(t)
	s.Requests()
	openURL(t, plainURL, Options{})
	Equal(t, "requests", len(sealsRead(s)), len(s.Objects(s3test.Plain, sealSuffix)))
}
