package repair

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func TestATakeThatCannotBeReadDoesNotHideAnother(t *testing.T) {
	ours := holed(t).View()
	source, first := recordingFrom(t, 0, moldcast.Range{First: 1, Next: 201})
	second, err := source.Record(store.Ref{Channel: "c", Session: ours.Ref().Session, Take: 2})
	if err != nil {
		t.Fatal(err)
	}
	_, err = second.Append(moldcast.Piece{First: 1, Msgs: framed(1, 200, message)})
	if err := errors.Join(err, first.Close(), second.Close(), source.Seal(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}

	var failing atomic.Bool
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if failing.Load() && op.Kind == errorfs.OpFileReadAt && strings.Contains(op.Path, "S@1") {
			return errors.New("the disk does not answer")
		}
		return nil
	}))
	a, err := store.Open(source.Dir(), store.Options{FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	if _, err := a.Load(store.Query{}); err != nil {
		t.Fatal(err)
	}
	failing.Store(true)
	v, err := matchingTake(t.Context(), a, ours)
	if err != nil {
		t.Fatal(err)
	}
	if v.Ref().Take != 2 {
		t.Errorf("got %v, want the second take", v.Ref())
	}
}
