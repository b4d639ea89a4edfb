package verify_test

import (
	"errors"
	"testing"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

func TestALostJournalIsNoFaultOfAnotherPeriod(t *testing.T) {
	d := NewDisk()
	d.Options.Clock = Stamp(300).Time
	a := d.Writer()
	AddSegment(a, Day1, 1, 101)
	Fill(Must(a.Record(Day1)), 101, 201)
	Check(errors.Join(a.Close(), d.Remove("/a/journal/000002")))
	a = d.Writer()
	w := Must(a.Record(Day1))
	w.AddCaptureStats(Stamp(400), Stamp(400), Stamp(600), []byte("{}"))
	Fill(w, 401, 601)
	Check(errors.Join(w.Close(), a.Seal(Ctx, nil), a.Close()))
	Equal(t, "the whole recording", d.Verify().Verdict, store.Incomplete)
	for end, want := range map[Seq]store.Verdict{80: store.Complete, 96: store.Incomplete, 150: store.Incomplete, 450: store.Incomplete, 550: store.Complete} {
		period := func(*store.View, hours.Day) (verify.Period, error) {
			return verify.Period{From: Stamp(end - 60).Time(), To: Stamp(end).Time()}, nil
		}
		reader := d.Reader()
		r := Must(verify.Judge(Ctx, reader, verify.Request{Names: []string{"DAY1"}, Period: period}))
		Check(reader.Close())
		if r.Verdict != want {
			t.Errorf("up to message %d: %s, want %s: %v", end, r.Verdict, want, r.Faults)
		}
	}
}
