package importer

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// start begins an import. The function that it returns adds a packet on two lines.
func start(t *testing.T, dir string) (next func() error) {
	im := newImporter(Config{
		Open: func() (*store.Archive, error) { return store.OpenWriter(dir, store.Options{Batch: true}) },
		Seal: func(*store.Archive, []store.Ref) error { return nil },
		Log:  slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() {
		if err := im.finish(context.Background()); err != nil {
			t.Error(err)
		}
	})
	im.files = []*file{{}}
	im.batch = &batch{files: im.files}
	c, p := im.channel("C", feed.MoldUDP64{}), &merge.Packet{Origin: new(merge.Origin)}
	p.Session, _ = moldcast.ParseSession("S")
	p.Msgs = moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("message")), 1)
	return func() (err error) {
		p.First++
		p.Stamp += 1000
		for p.Line = 0; p.Line < 2 && err == nil; p.Line++ {
			err = c.add(p)
		}
		return err
	}
}

func TestAddDoesNotAllocate(t *testing.T) {
	next := start(t, t.TempDir())
	if n := testing.AllocsPerRun(20_000, func() { _ = next() }); n != 0 || next() != nil {
		t.Errorf("%v allocations for each packet, %v", n, next())
	}
}

func TestRefusesSessionThatIsWritten(t *testing.T) {
	dir := t.TempDir()
	first, second := start(t, dir), start(t, dir)
	var firstErr, secondErr error
	for range maxWaiting { // The first packets of a file wait.
		firstErr, secondErr = first(), second()
	}
	if firstErr != nil || !errors.Is(secondErr, store.ErrLocked) {
		t.Error(firstErr, secondErr)
	}
}
