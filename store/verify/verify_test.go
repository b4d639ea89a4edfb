package verify_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

func TestAcknowledgementCoversOnlyKnownDamage(t *testing.T) {
	for _, file := range []string{disk.AuditFile, Day1.File(disk.ManifestFile), Day1.File("000001.sst")} {
		d := Sample()
		d.Flip(file, 8*100)
		a := d.Writer()
		Repair(a, Day1)
		if file == disk.AuditFile { // Without a copy, its line can only be accepted.
			_, unproved := Must(verify.Run(Ctx, a, []store.Ref{Day1}, nil)).Classify(InMemory(a, Day1), verify.Proof{})
			Check(verify.Settle(Ctx, InMemory(a, Day1), unproved, "test", "no backup"))
		}
		Check(a.Close())
		Equal(t, "verdict", d.Verify().Verdict, store.Intact)
		d.Flip(file, 8*101)
		Equal(t, "verdict after another change of "+file, d.Verify().Verdict, store.Incomplete)
	}
}

func TestManifestLineWithAValidChecksumCannotHideADoubt(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	r := Must(a.Record(Day1))
	Fill(r, 1, 101)
	r.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: Between(50, 52)})
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))
	Equal(t, "verdict", d.Verify().Verdict, "unverified")
	manifest := Day1.File(disk.ManifestFile)
	var entry history.Entry
	Check(json.Unmarshal(d.Read(manifest), &entry))
	entry.Sealed.Facts.Doubts = nil
	d.Write(manifest, append(Must(history.Line("", entry)), '\n'))
	Equal(t, "verdict after the edit", d.Verify().Verdict, "incomplete")
}

// An honest recording of each kind must not fail its date.
func TestManifestLineWithAValidChecksumCannotHideARecordingFromItsDate(t *testing.T) {
	for kind, mark := range map[string]func(*ledger.Facts){
		"unknown sender": func(f *ledger.Facts) { f.Provenance.UnknownSender = true },
		"redundant":      func(f *ledger.Facts) { f.Provenance.Redundant = true },
		"line copy":      func(f *ledger.Facts) { f.Feed.LineCopy = true },
	} {
		for _, isHonest := range []bool{true, false} {
			d := NewDisk()
			a := d.Writer()
			AddSegment(a, Day1, 1, 11)
			r := Must(a.Record(Day2))
			if isHonest {
				var facts ledger.Facts
				mark(&facts)
				r.SetProvenance(facts.Provenance)
				r.SetFeed(facts.Feed)
			}
			Fill(r, 1, 101)
			r.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: Between(50, 52)})
			Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))
			manifest := Day2.File(disk.ManifestFile)
			var entry history.Entry
			Check(json.Unmarshal(d.Read(manifest), &entry))
			mark(entry.Sealed.Facts)
			d.Write(manifest, append(Must(history.Line("", entry)), '\n'))

			a = d.Reader()
			now := Stamp(1).Time()
			report := Must(verify.Judge(Ctx, a, verify.Request{Names: []string{now.Format(time.DateOnly)}, Now: now, NeedsProof: true}))
			Equal(t, fmt.Sprintf("%s, honest: %v: the date is sound", kind, isHonest), report.Verdict.Sound(), isHonest)
			Check(a.Close())
		}
	}
}

func TestAConflictCountsForEveryPeriod(t *testing.T) {
	for reason, want := range map[moldcast.DoubtReason]store.Verdict{
		moldcast.Skipped: store.Complete, moldcast.Conflict: store.Unverified, moldcast.Several: store.Unverified,
	} {
		a := NewDisk().Writer()
		r := Must(a.Record(Day1))
		Fill(r, 1, 1001)
		r.AddDoubt(moldcast.Doubt{Reason: reason, Range: Between(10, 12)})
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))

		info := r.View().Info()
		third := info.LastTime.Sub(*info.FirstTime) / 3
		middle := verify.Period{From: info.FirstTime.Add(third), To: info.LastTime.Add(-third)}
		period := func(*store.View, hours.Day) (verify.Period, error) { return middle, nil }
		report := Must(verify.Judge(Ctx, a, verify.Request{Period: period}))
		Equal(t, "verdict of a later period", report.Verdict, want)
		Check(a.Close())
	}
}

func TestAChangeOfRecordingIsNotCompleteAcrossALossOrAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		started moldcast.Seq // of the process that records the second take
		flags   moldcast.PieceFlags
		want    store.Verdict
	}{
		"one process":           {1, 0, store.Complete},
		"another process":       {1500, 0, store.Intact},
		"the start is repaired": {1, moldcast.Repaired, store.Intact},
	} {
		a := NewDisk().Writer()
		old := Must(a.Record(Day1))
		old.AddCaptureStats(Stamp(1), Stamp(1), Stamp(1001), []byte("{}"))
		Fill(old, 1, 1001)
		old.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 1001, Stamp: Stamp(1001)})
		Check(errors.Join(old.Close(), a.Seal(Ctx, nil)))
		next := Must(a.RecordNew(Day1.Channel, Day1.Session))
		next.AddCaptureStats(Stamp(c.started), Stamp(2000), Stamp(2000), []byte("{}"))
		for q := moldcast.Seq(1); q < 10; q++ {
			at := Stamp(2000 + q)
			Must(next.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1), Time: at, Arrival: at, Flags: c.flags}))
			c.flags = 0
		}
		Check(errors.Join(next.Close(), a.Seal(Ctx, nil)))

		period := func(*store.View, hours.Day) (verify.Period, error) {
			return verify.Period{From: Stamp(500).Time(), To: Stamp(2005).Time()}, nil
		}
		Equal(t, name, Must(verify.Judge(Ctx, a, verify.Request{Period: period})).Verdict, c.want)
		Check(a.Close())
	}
}

// Version 1.0 has marked the recordings of unknown senders and of substitutes.
func TestOnlyAnUnknownSendersRecordingStaysOutsideTheVerdict(t *testing.T) {
	addr := netip.MustParseAddr("10.0.0.9")
	for by, want := range map[moldcast.Provenance]store.Verdict{
		{Sender: addr, UnknownSender: true}: store.Intact,
		{Sender: addr, Substitute: addr}:    store.Incomplete,
	} {
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 101)
		r := Must(a.Record(Named("c", "OTHER")))
		r.SetProvenance(by)
		Fill(r, 1, 11)
		Fill(r, 21, 31)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))

		reader := d.Reader()
		report := Must(verify.Judge(Ctx, reader, verify.Request{}))
		Equal(t, "verdict", report.Verdict, want)
		Equal(t, "it is named as left out", len(report.FromUnknownSenders) == 1, by.UnknownSender)
		Equal(t, "provenance", Must(reader.LoadOne(r.Ref(), store.FilesOnly)).Info().Provenance, by)
	}
}

func TestAHeartbeatConfirmsAChangeForThreeIntervalsOfItsFraming(t *testing.T) {
	opra := Must(feed.ByName("opra")).Properties().Feed(0)
	own := moldcast.Feed{Name: "own", Spec: opra.Spec}
	at := func(second int) moldcast.Stamp { return Stamp(1) + moldcast.Stamp(second)*1e9 }
	for _, c := range []struct {
		feed  moldcast.Feed
		quiet time.Duration // Version 1.1 has not stored it.
		want  store.Verdict
	}{
		{opra, 0, store.Complete},
		{own, 7 * time.Second, store.Complete},
		{own, 6 * time.Second, store.Intact},
		{own, 0, store.Intact},
	} {
		d := NewDisk()
		a := d.Writer()
		for _, begin := range []int{0, 29} { // The second take follows the heartbeat after 20 s.
			w := Must(a.RecordNew(Day1.Channel, Day1.Session))
			w.SetFeed(c.feed)
			w.SetQuiet(c.quiet)
			for q := 1; q < 10; q++ {
				Must(w.Append(moldcast.Piece{First: moldcast.Seq(q), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1), Time: at(begin + q), Arrival: at(begin + q)}))
			}
			w.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 10, Stamp: at(begin + 10)})
			Check(w.Close())
		}
		Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
		period := func(*store.View, hours.Day) (verify.Period, error) {
			return verify.Period{From: at(5).Time(), To: at(35).Time()}, nil
		}
		a = d.Reader()
		Equal(t, c.feed.Name+" "+c.quiet.String(), Must(verify.Judge(Ctx, a, verify.Request{Period: period})).Verdict, c.want)
		Check(a.Close())
	}
}

func TestThePacketsOfAPeerLimitAPeriod(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	w := Must(a.Record(Day1))
	var peer store.Witness
	for q := moldcast.Seq(1); q <= 100; q++ {
		Must(w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1), Time: Stamp(q), Arrival: Stamp(999), Flags: moldcast.Repaired}))
	}
	for _, q := range []moldcast.Seq{1, 20, 21, 60, 61, 100} {
		peer.Packets = append(peer.Packets, store.Observation{First: q, Next: q + 1, Time: Stamp(q)})
	}
	w.AddWitness(peer)
	Check(w.Close())
	period := func(*store.View, hours.Day) (verify.Period, error) {
		return verify.Period{From: (Stamp(20) + 1).Time(), To: (Stamp(60) + 1).Time()}, nil
	}
	r := Must(verify.Judge(Ctx, a, verify.Request{Period: period}))
	Equal(t, "verdict", r.Verdict, store.Complete)
	Equal(t, "messages", r.Messages, 40)
}

func TestTheGridOfARunningProcessShowsADeletedSegment(t *testing.T) {
	dir, now := t.TempDir(), Stamp(1).Time().AddDate(0, 0, 2)
	date := Stamp(1).Time().Format(time.DateOnly)
	running := Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	defer running.Close()
	AddSegment(running, Day1, 1, 101)
	AddSegment(running, Day1, 101, 201)
	Check(os.Remove(filepath.Join(dir, Day1.File(disk.SegmentName(1)))))
	other := Must(store.Open(dir, store.Options{}))
	defer other.Close()
	Must(verify.Judge(Ctx, other, verify.Request{Names: []string{date}, Now: now}))
	cells := Must(verify.Grid(running, now, date))
	Equal(t, "state", cells[len(cells)-1].State, verify.State(store.Incomplete))
}
