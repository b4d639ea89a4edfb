package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// --keep does not trust a clock step of years. Its message suggests --before, which ignores the step.
func TestPruneKeepDistrustsAClockStep(t *testing.T) {
	t.Parallel()
	dir := archiveDir(t)
	a, err := store.OpenWriter(dir, store.Options{Clock: func() time.Time { return time.Date(2001, 5, 1, 12, 0, 0, 0, time.UTC) }})
	noError(t, err)
	w, err := a.Record(flipRef)
	noError(t, err)
	_, err = w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1), Time: t0, Arrival: t0})
	noError(t, err)
	noError(t, w.Close())
	noError(t, a.Seal(t.Context(), nil))
	noError(t, a.Close())
	for _, c := range []struct{ flag, want string }{
		{"--keep=90d", "use --before"},
		{"--before=2001-05-01", "0 segments deleted"},
		{"--before=2001-05-01T12:00:01Z", "1 segment deleted"},
	} {
		if _, stderr := mustExit(t, 0, dir, "prune", c.flag); !strings.Contains(stderr, c.want) {
			t.Errorf("prune %s: want %q in:\n%s", c.flag, c.want, stderr)
		}
	}
	mustExit(t, exitUsage, dir, "prune", "--before", "May")
}
