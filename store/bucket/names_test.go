package bucket

import (
	"errors"
	"fmt"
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

	Check(openFor(monday).Hold(monday, store.Hold{Reason: "case", By: "me"}))
	deletion := retention.Deletion{Refs: []store.Ref{tuesday}, Reason: "test", By: "me"}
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

// uploadOnDay uploads the messages below next of some content of a dated feed, all with times of one day.
func uploadOnDay(a *store.Archive, day int, content string, next moldcast.Seq) store.Ref {
	name := Named("c", fmt.Sprint(20270301+day))
	r := Must(a.Record(name))
	r.SetFeed(moldcast.Feed{Name: "nyse-pillar"})
	for q := moldcast.Seq(1); q < next; q++ {
		p := Packet(Named("c", content), q, q+1)
		p.Time = Stamp(0) + moldcast.Stamp(time.Duration(day)*24*time.Hour+time.Duration(q)*time.Second)
		p.Arrival = p.Time
		Must(r.Append(p))
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
	return name
}

func TestALateJoinOfANewNodeContinuesTheSessionOnlyIfItsMessagesShowThat(t *testing.T) {
	for name, c := range map[string]struct {
		firstNext  moldcast.Seq
		day        int
		content    string
		isOneNode  bool
		recordings int
	}{
		"on the next day":        {firstNext: 200, day: 1, content: "week", recordings: 1},
		"on Friday":              {firstNext: 200, day: 4, content: "week", recordings: 1},
		"after more than a week": {firstNext: 200, day: 8, content: "week", recordings: 2},
		"other messages":         {firstNext: 200, day: 1, content: "other", recordings: 2},
		"an equal beginning":     {firstNext: 100, day: 1, content: "week", recordings: 2},
		"the same node":          {firstNext: 200, day: 1, content: "week", isOneNode: true, recordings: 2},
	} {
		t.Run(name, func(t *testing.T) {
			startBucket(t)
			node := uploadingNode(t, plainURL)
			first := uploadOnDay(node, 0, "week", c.firstNext)
			Check(openURL(t, plainURL, Options{}).Hold(first, store.Hold{Reason: "case", By: "me"}))
			if !c.isOneNode {
				node = uploadingNode(t, plainURL)
			}
			second := uploadOnDay(node, c.day, c.content, 300)

			if got := len(Must(openURL(t, plainURL, Options{}).Load(store.Query{})).Infos()); got != c.recordings {
				t.Errorf("the bucket shows %d recordings, want %d", got, c.recordings)
			}
			deletion := retention.Deletion{Refs: []store.Ref{second}, Reason: "test", By: "me"}
			_, err := deletion.Check(Ctx, openURL(t, plainURL, Options{Names: []string{second.String()}}))
			if isJoined := c.recordings == 1; (err != nil) != isJoined {
				t.Errorf("the deletion of %v gives the error %v, but the hold must cover it exactly if it is joined", second, err)
			}
		})
	}
}
