package bucket

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

// uploadPartOfWeek uploads some messages of one session of a dated feed from a new node. Message q arrives in second q.
func uploadPartOfWeek(t *testing.T, name store.Ref, seqs moldcast.Range) {
	a := uploadingNode(t, plainURL)
	r := Must(a.Record(name))
	r.SetFeed(moldcast.Feed{Name: "nyse-pillar"})
	for q := seqs.First; q < seqs.Next; q++ {
		p := Packet(Named("c", "week"), q, q+1)
		p.Time = Stamp(0) + moldcast.Stamp(time.Duration(q)*time.Second)
		p.Arrival = p.Time
		Must(r.Append(p))
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
}

func TestTwoNamesOfADatedSessionAreOneRecordingWithOneHold(t *testing.T) {
	startBucket(t)
	monday, tuesday := Named("c", "20270301"), Named("c", "20270302")
	uploadPartOfWeek(t, monday, moldcast.Range{First: 1, Next: 200})
	uploadPartOfWeek(t, tuesday, moldcast.Range{First: 100, Next: 300})
	openFor := func(ref store.Ref) *store.Archive {
		return openURL(t, plainURL, Options{Names: []string{ref.String()}})
	}

	Check(openFor(monday).Hold(monday, "case", "me"))
	deletion := retention.Deletion{Ref: tuesday, Reason: "test", By: "me"}
	if _, err := deletion.Check(Ctx, openFor(tuesday)); err == nil {
		t.Error("the second name can be deleted in spite of the hold")
	}
	for _, a := range []*store.Archive{openURL(t, plainURL, Options{}), openFor(monday), openFor(tuesday)} {
		recordings := len(Must(a.Load(store.Query{})).Infos())
		coverage := InMemory(a, monday).Coverage()
		if want := []moldcast.Range{{First: 1, Next: 300}}; recordings != 1 || !slices.Equal(coverage, want) {
			t.Errorf("the bucket shows %d recordings, and %v has %v; want only that one, with %v", recordings, monday, coverage, want)
		}
	}
}
