package books_test

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

func (d *day) image(source *books.Images, next moldcast.Seq) *book.Image {
	image, err := source.At(d.t.Context(), d.writer.View(), next)
	if err != nil {
		d.t.Error(err)
	}
	return image
}

func newImages() *books.Images { return books.NewImages(nil, slog.New(slog.DiscardHandler)) }

func TestAnImageDependsOnlyOnItsPosition(t *testing.T) {
	const messages = 6000
	d := newDay(t, messages)
	d.store(1, messages+1)
	random := rand.New(rand.NewPCG(envtest.Seed(), 0))
	fromStart := map[moldcast.Seq]*book.Image{}
	for range 20 {
		next := 1 + moldcast.Seq(random.IntN(messages+1))
		image := d.image(newImages(), next)
		hasOtherTime := func(o book.Order) bool { return o.Time != timeOf(next-1) }
		if slices.ContainsFunc(image.Orders, hasOtherTime) {
			t.Errorf("before message %d, an order of ITCH lacks the time of the newest message", next)
		}
		fromStart[next] = image
	}
	check(t, d.open().Index(t.Context(), books.Start{}))
	if len(d.checkpointFiles()) == 0 {
		t.Fatal("the day has no checkpoints")
	}
	source := newImages()
	var clients sync.WaitGroup
	for next, want := range fromStart {
		clients.Go(func() {
			if err := source.Prepare(t.Context(), d.writer.View(), 1+next/2); err != nil {
				t.Error(err)
			}
			if got := d.image(source, next); !reflect.DeepEqual(got, want) || got.Next != next {
				t.Errorf("the image before message %d differs from the one that is built from the start", next)
			}
		})
	}
	clients.Wait()
}

func TestImagesFollowACaptureAndItsRepairs(t *testing.T) {
	whole, d := newDay(t, 3000), newDay(t, 3000)
	whole.store(1, 3001)
	var log bytes.Buffer
	source := books.NewImages(nil, slog.New(slog.NewTextHandler(&log, nil)))
	wantWhole := func(position, next moldcast.Seq) {
		t.Helper()
		if got := d.image(source, position); !reflect.DeepEqual(got, whole.image(newImages(), next)) || got.Fault != "" {
			t.Errorf("the image at %d ends before %d and has the fault %q; want all messages below %d", position, got.Next, got.Fault, next)
		}
	}
	check(t, source.Prepare(t.Context(), d.writer.View(), 1))
	if image := d.image(source, 1); !reflect.DeepEqual(image, &book.Image{Next: 1}) {
		t.Errorf("before the first message, the image is %+v", image)
	}
	d.store(1, 1000)
	wantWhole(1200, 1000)

	// The source reads ahead to this gap, but it is repaired in time.
	d.store(1010, 1500)
	wantWhole(1000, 1000)
	d.store(1000, 1010)
	wantWhole(1500, 1500)
	if log.Len() > 0 {
		t.Errorf("the source has logged %q for whole books", &log)
	}

	d.store(1600, 2000)
	if image := d.image(source, 2000); image.Next != 2000 || !strings.Contains(log.String(), "degraded") || !strings.Contains(log.String(), "1500..1599") {
		t.Errorf("the image ends before %d, and the log is %q; want a warning that names the hole", image.Next, &log)
	}
	d.store(1500, 1600)
	wantWhole(2000, 2000)
}

func TestImagesFollowARecordingThatIsReplaced(t *testing.T) {
	root := t.TempDir()
	install := func(omitted int) *day {
		d := newDay(t, 2000)
		d.messages = slices.Delete(d.messages, 500, 500+omitted)
		d.store(1, 1001)
		check(t, d.writer.Close())
		check(t, d.archive.Seal(t.Context(), func(store.Progress) {}))
		check(t, os.RemoveAll(root))
		check(t, os.CopyFS(root, os.DirFS(d.archive.Dir())))
		return d
	}
	ref := install(0).writer.Ref()
	archive, err := store.Open(root, store.Options{})
	check(t, err)
	defer archive.Close()
	view, err := archive.LoadOne(ref, store.FilesOnly)
	check(t, err)
	source := newImages()
	check(t, source.Prepare(t.Context(), view, 1001))

	check(t, os.RemoveAll(filepath.Join(root, ref.Dir())))
	check(t, view.Refresh())
	want := install(100).image(newImages(), 1001)
	check(t, view.Refresh())
	got, err := source.At(t.Context(), view, 1001)
	check(t, err)
	if !reflect.DeepEqual(got, want) {
		t.Error("the image is not that of the new recording")
	}
}

func TestAnImageAcrossADiscontinuityGetsAWarning(t *testing.T) {
	d := newDay(t, 1000)
	d.writer.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 500, Next: 502}})
	d.store(1, 1001)
	for next, want := range map[moldcast.Seq]bool{1: false, 400: false, 600: true} {
		var log bytes.Buffer
		d.image(books.NewImages(nil, slog.New(slog.NewTextHandler(&log, nil))), next)
		if got := strings.Contains(log.String(), "may mix two takes"); got != want {
			t.Errorf("before message %d, the log is %q", next, &log)
		}
	}
}
