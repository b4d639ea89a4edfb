package evidence_test

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// The second statement has no new segment to read, so only the seal of the old one shows the edit.
func TestAnEditedManifestGetsNoBetterVerdictSigned(t *testing.T) {
	n := newNode(t)
	n.write(func(a *store.Archive) {
		r := Must(a.Record(Day1))
		Fill(r, 1, 101)
		r.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: Between(50, 52)})
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	})
	wantText(t, n.facts(), "verdict itch/DAY1@1 1..100 unverified")
	manifest := Day1.File(disk.ManifestFile)
	var entry history.Entry
	Check(json.Unmarshal(n.Read(manifest), &entry))
	entry.Sealed.Facts.Doubts = nil
	n.Write(manifest, append(Must(history.Line("", entry)), '\n'))
	wantText(t, n.facts(), "verdict itch/DAY1@1 1..100 incomplete")
}
