package repair

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

func TestRepairGivesWayToACaptureAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, w := recordingFrom(t, 0, moldcast.Range{First: 1, Next: 10})
		w.Close()
		capture, err := store.OpenWriter(a.Dir(), store.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer capture.Close()
		attempts := 0
		err = withWriter(t.Context(), remote.DialerOf(a), w.View(), func(ctx context.Context, w writer) error {
			attempts++
			if _, err := w.Append(moldcast.Piece{First: 10, Msgs: framed(10, 1, message), Time: second}); attempts > 1 {
				return err
			}
			taken, err := capture.TakeOver(w.Ref())
			if err != nil || ctx.Err() == nil || taken.Held().HighWaterMark != 11 {
				t.Fatalf("the capture has not got all that the repair has stored: %v", err)
			}
			return taken.Close()
		})
		if err != nil || attempts != 2 {
			t.Errorf("%d attempts: %v", attempts, err)
		}
	})
}

func TestFetchedEndMessageEndsTheSession(t *testing.T) {
	ours := recording(t, moldcast.Range{First: 1, Next: 5})
	a, theirs := recordingFrom(t, 0, moldcast.Range{First: 1, Next: 10})
	ours.SetFeed(moldcast.Feed{Name: feed.IEXName})
	_, _ = theirs.Append(moldcast.Piece{First: 10, Msgs: framed(10, 1, func(moldcast.Seq) string { return "SC12345678" }), Time: 10 * second})
	_, err := fillFrom(t.Context(), ours, []source{&archiveSource{a.Dir(), listing.Describe(theirs.View())}}, slog.New(slog.DiscardHandler))
	if end, _ := ours.View().Ended(); err != nil || end != 11 {
		t.Errorf("it ends at %d: %v", end, err)
	}
}
