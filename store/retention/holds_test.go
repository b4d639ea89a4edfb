package retention_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
)

// The first message is at 08:00 UTC, so the date in this zone ends two hours later.
var userNow = Stamp(1).Time().In(time.FixedZone("", 14*3600))

const nextDate Seq = 3 * 3600 * 1000 // a message of three hours later

func selectAll(a *store.Archive, name string) span.Selection {
	return Must(span.Select(a, span.Request{Names: []string{name}, Now: userNow, WithCopies: true, WithVoid: true, WithEmptyDays: true}))
}

func hold(a *store.Archive, name, reason string) {
	for _, c := range Must(retention.Hold(a, selectAll(a, name), reason, "test")) {
		Check(c.Err)
	}
}

func release(a *store.Archive, name, reason string) error {
	changes, err := retention.Release(a, selectAll(a, name), reason, "test")
	for _, c := range changes {
		Check(c.Err)
	}
	return err
}

// holdOnlyDate is a hold of today that was interrupted before it has reached the recordings.
func holdOnlyDate(a *store.Archive) {
	Check(a.HoldDate(store.DateHold{Date: userNow.Format(time.DateOnly), Reason: "case 1"}, userNow.Location(), "test"))
}

func pruneAll(a *store.Archive) int {
	return Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Removed
}

// hasOrdinaryHold reads only the manifest.
func hasOrdinaryHold(d *Disk, ref store.Ref) bool {
	a := d.Reader()
	defer a.Close()
	return Must(a.LoadOne(ref, store.FilesOnly)).Sealed().Holds != nil
}

func TestExactlyTheRecordingsOfAHeldDateAreKept(t *testing.T) {
	for seed := range uint64(6) {
		random := envtest.Rand(1, seed)
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 11)
		name := []string{"today", "itch/today"}[seed%2]
		user := d.Reader()
		hold(user, name, "case 1")
		Check(user.Close())
		held := 1
		for n := range 8 {
			ref := Named([]string{"itch", "other"}[random.IntN(2)], fmt.Sprint("S", n))
			first := []Seq{1, nextDate}[random.IntN(2)]
			r := Must(a.Record(ref))
			Fill(r, first, first+10)
			Check(r.Close())
			if random.IntN(2) == 0 { // Another process seals it.
				Check(a.Close())
				a = d.Writer()
			}
			Check(a.Seal(Ctx, nil))
			isCovered := first == 1 && (name == "today" || ref.Channel == "itch")
			Equal(t, fmt.Sprint(seed, ref, " is held"), hasOrdinaryHold(d, ref), isCovered)
			Equal(t, fmt.Sprint(seed, ref, " is kept"), pruneAll(a) == 0, isCovered)
			if isCovered {
				held++
			}
		}
		Check(release(a, name, "closed"))
		AddSegment(a, Named("itch", "LAST"), 1, 11)
		Equal(t, "removed after the release", pruneAll(a), held+1)
		Check(a.Close())
	}
}

func TestRetentionKeepsARecordingThatHasMissedItsHold(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 11)
	holdOnlyDate(a)
	if _, err := (retention.Deletion{Refs: []store.Ref{Day1}, Reason: "wrong"}).Check(Ctx, a); err == nil || hasOrdinaryHold(d, Day1) {
		t.Errorf("the dry run has written, or its error is %v", err)
	}
	Equal(t, "removed", pruneAll(a), 0)
	Equal(t, "held", hasOrdinaryHold(d, Day1), true)
}

// A capture that joins a session of the held date on the next one gets the beginning from a request server, with the time of that join.
func TestAHeldDateCoversTheNextRecordingUnlessALineHasDeliveredItsBeginning(t *testing.T) {
	for _, beginning := range []string{"received", "fetched", "partly fetched", "unreadable"} {
		d := NewDisk()
		a := d.Writer()
		r := Must(a.Record(Day1))
		first := Packet(Day1, nextDate, nextDate+5)
		switch beginning {
		case "partly fetched":
			r.Start(nextDate - 5)
			fallthrough
		case "fetched":
			first.Flags = moldcast.Repaired
		}
		Must(r.Append(first))
		Fill(r, nextDate+5, nextDate+10)
		Check(r.Close())
		Check(a.Seal(Ctx, nil))
		Check(a.Close())

		a = d.Writer()
		holdOnlyDate(a)
		if beginning == "unreadable" {
			d.Fail(syscall.EIO, ".sst", errorfs.OpOpen, errorfs.OpFileReadAt)
		}
		report, err := retention.Prune(Ctx, a, retention.Rules{}, false, "test")
		Equal(t, beginning+" is kept", report.Removed == 0, beginning != "received")
		Equal(t, beginning+" is reported", err != nil, beginning == "unreadable")
		Equal(t, beginning+" gets a lasting hold", len(report.Held) == 1, strings.HasSuffix(beginning, "fetched"))
		Check(a.Close())
	}
}

// The model is a set of holds, each with a name and a reason. Recordings arrive between the commands, as by an import.
func TestPruneKeepsExactlyWhatAnyHoldCovers(t *testing.T) {
	date := userNow.Format(time.DateOnly)
	refs := []store.Ref{Named("itch", "A"), Named("other", "B"), Named("itch", "NEXT"), Named("itch", "LATE")}
	covers := map[string][]store.Ref{date: {refs[0], refs[1], refs[3]}, "itch/" + date: {refs[0], refs[3]}}
	for _, ref := range refs[:3] {
		covers[ref.String()] = []store.Ref{ref}
	}
	names := slices.Sorted(maps.Keys(covers))
	for seed := range uint64(envtest.Size(2000, 60)) {
		random := envtest.Rand(2, seed)
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, refs[0], 1, 11)
		AddSegment(a, refs[1], 1, 11)
		AddSegment(a, refs[2], nextDate, nextDate+10)
		model, known := map[string]map[string]bool{}, map[string]bool{}
		var script []string
		steps := 1 + random.IntN(12)
		arrival := random.IntN(steps)
		for step := range steps {
			if step == arrival {
				AddSegment(a, refs[3], 1, 11)
			}
			name, reason := names[random.IntN(len(names))], []string{"case 1", "case 2", "closed"}[random.IntN(3)]
			if model[name] == nil {
				model[name] = map[string]bool{}
			}
			if reason != "closed" && random.IntN(3) > 0 {
				script = append(script, "hold "+name+" "+reason)
				hold(a, name, reason)
				model[name][reason] = true
				known[reason] = true
				continue
			}
			script = append(script, "release "+name+" "+reason)
			err := release(a, name, reason)
			before := len(model[name])
			if !known[reason] && before == 1 {
				clear(model[name])
			}
			delete(model[name], reason)
			if len(model[name]) < before && err != nil {
				t.Fatalf("%q: %v", script, err)
			}
		}
		Check(a.Close())

		a = d.Reader()
		var held, shown, kept, dates, shownDates []string
		for name, reasons := range model {
			for reason := range reasons {
				for _, ref := range covers[name] {
					held = append(held, ref.String())
				}
				if store.MeansDate(name) {
					dates = append(dates, name+" "+reason)
				}
			}
		}
		for _, h := range Must(a.DateHolds()) {
			shownDates = append(shownDates, h.Name()+" "+h.Reason)
		}
		for _, i := range Must(a.Load(store.Query{})).Infos() { // `sessions` prints these.
			if i.Hold != nil {
				shown = append(shown, i.Ref().String())
			}
		}
		pruneAll(a)
		for _, ref := range refs {
			if InMemory(a, ref).Info().Messages > 0 {
				kept = append(kept, ref.String())
			}
		}
		set := func(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
		Equal(t, fmt.Sprintf("%q: shown as held", script), set(shown), set(held))
		Equal(t, fmt.Sprintf("%q: kept", script), set(kept), set(held))
		Equal(t, fmt.Sprintf("%q: dates on hold", script), set(shownDates), set(dates))
		Check(a.Close())
	}
}

// Their holds do not say where they were placed, and their releases do not say which hold they end.
func TestHoldsOfOlderArchivesKeepTheirMeaning(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 11)
	AddSegment(a, Day2, 1, 11)
	holdOnlyDate(a)
	for _, e := range []store.AuditEntry{
		{Event: "hold", Session: Day1.String(), Reason: "case 1"},
		{Event: "hold", Session: Day2.String(), Reason: "case 1"},
		{Event: "release", Session: Day2.String(), Reason: "case 2"},
	} {
		Check(a.Audit(e))
	}
	Equal(t, "removed while the date is on hold", pruneAll(a), 0)
	Check(release(a, "today", "closed"))
	Equal(t, "removed after its release", pruneAll(a), 2)
}

func TestAHoldCoversWhatReplacesItsRecording(t *testing.T) {
	take := func(n int) store.Ref { return store.Ref{Channel: Day1.Channel, Session: Day1.Session, Take: n} }
	for _, holdsFirst := range []bool{true, false} {
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 101)
		user := d.Reader()
		if holdsFirst {
			hold(user, Day1.Exact(), "case 1")
		}
		AddSegment(a, take(2), 1, 51)
		AddSegment(a, take(3), 51, 101)
		AddSegment(a, take(4), nextDate, nextDate+10)
		AddSegment(a, Day2, 1, 101)
		r := Must(a.Record(Day1))
		r.MarkRedundant()
		Check(r.Close())
		if !holdsFirst {
			hold(user, Day1.Exact(), "case 1")
		}
		Equal(t, "held", hasOrdinaryHold(d, take(2)) && hasOrdinaryHold(d, take(3)), true)
		Equal(t, "others removed", pruneAll(a), 2)
		Equal(t, "the release of a replacement is refused", release(user, take(2).String(), "not needed") != nil, true)
		Check(release(user, Day1.Exact(), "closed"))
		Equal(t, "removed after the release of what was held", pruneAll(a), 3)
		Check(errors.Join(a.Close(), user.Close()))
	}
}

func TestNoCallerCanRemoveAHeldSegment(t *testing.T) {
	d := Sample()
	a := d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	err := v.Change(func(c *store.Change) error { return c.Remove(Ctx, v.Segments()[0], store.AuditEntry{}) })
	Equal(t, "refused", errors.Is(err, store.ErrOnHold), true)
	Equal(t, "messages", ReadAll(t, v).Count(), SampleEnd-1)
}
