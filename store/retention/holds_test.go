package retention_test

import (
	"errors"
	"fmt"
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

func holdDate(a *store.Archive, name, reason string) {
	s := Must(span.Select(a, span.Request{Names: []string{name}, Now: userNow, WithCopies: true, WithVoid: true}))
	Check(retention.HoldDates(a, s, reason, "test"))
	retention.HoldDay(a, s.Views, reason, "test")
}

func releaseDate(a *store.Archive, name string) {
	s := Must(span.Select(a, span.Request{Names: []string{name}, Now: userNow, WithCopies: true, WithVoid: true}))
	Must(retention.ReleaseDates(a, s, "closed", "test"))
	retention.ReleaseDay(a, s, "closed", "test")
}

func pruneAll(a *store.Archive) int {
	return Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Removed
}

// hasOrdinaryHold reads only the manifest.
func hasOrdinaryHold(d *Disk, ref store.Ref) bool {
	a := d.Reader()
	defer a.Close()
	return Must(a.LoadOne(ref, store.FilesOnly)).Sealed().Hold != nil
}

func TestExactlyTheRecordingsOfAHeldDateAreKept(t *testing.T) {
	for seed := range uint64(6) {
		random := envtest.Rand(1, seed)
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 11)
		name := []string{"today", "itch/today"}[seed%2]
		user := d.Reader()
		holdDate(user, name, "case 1")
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
		releaseDate(a, "today")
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
	Check(retention.HoldDates(a, Must(span.Select(a, span.Request{Names: []string{"today"}, Now: userNow, WithCopies: true, WithVoid: true})), "case 1", "test"))
	if _, err := (retention.Deletion{Ref: Day1, Reason: "wrong"}).Check(Ctx, a); err == nil || hasOrdinaryHold(d, Day1) {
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
		Check(retention.HoldDates(a, Must(span.Select(a, span.Request{Names: []string{"today"}, Now: userNow, WithCopies: true, WithVoid: true, WithEmptyDays: true})), "case 1", "test"))
		if beginning == "unreadable" {
			d.Fail(syscall.EIO, ".sst", errorfs.OpOpen, errorfs.OpFileReadAt)
		}
		Equal(t, beginning+" is kept", pruneAll(a) == 0, beginning != "received")
		Check(a.Close())
	}
}

func TestAReleaseByNameEndsOnlyOneCase(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 11)
	Check(a.Hold(Day1, "case 1", "test"))
	holdDate(a, "today", "case 2")
	Check(a.Release(Day1, "closed", "test"))
	Equal(t, "reason", InMemory(a, Day1).Info().Hold.Reason, "case 2")
	Check(a.Release(Day1, "not needed", "test"))
	Equal(t, "removed", pruneAll(a), 1)
}

func TestAHoldCoversWhatReplacesItsRecording(t *testing.T) {
	take := func(n int) store.Ref { return store.Ref{Channel: Day1.Channel, Session: Day1.Session, Take: n} }
	for _, holdsFirst := range []bool{true, false} {
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 101)
		user := d.Reader()
		if holdsFirst {
			Check(user.Hold(Day1, "case 1", "test"))
		}
		AddSegment(a, take(2), 1, 51)
		AddSegment(a, take(3), 51, 101)
		AddSegment(a, take(4), nextDate, nextDate+10)
		AddSegment(a, Day2, 1, 101)
		r := Must(a.Record(Day1))
		r.MarkRedundant()
		Check(r.Close())
		if !holdsFirst {
			Check(user.Hold(Day1, "case 1", "test"))
		}
		Equal(t, "held", hasOrdinaryHold(d, take(2)) && hasOrdinaryHold(d, take(3)), true)
		Equal(t, "others removed", pruneAll(a), 2)
		Check(user.Release(take(2), "not needed", "test"))
		Equal(t, "removed after its release", pruneAll(a), 1)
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
