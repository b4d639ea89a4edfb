package store_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/journal"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// writeGaps stores every second message, and calls note for each gap.
func writeGaps(a *store.Archive, gaps int, note func(*store.Recording, Seq)) {
	r := Must(a.Record(Day1))
	for q := Seq(1); q < Seq(2*gaps); q += 2 {
		p := Packet(Day1, q, q+1)
		p.Time += moldcast.Stamp(q) * 1e9 // A long pause makes a range longer in the manifest.
		Must(r.Append(p))
		note(r, q+1)
	}
	Check(r.Close())
}

func TestWhateverIsWrittenCanBeRead(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	const manyRecordings = "more recordings with long names than one journal holds"
	for name, write := range map[string]func(*store.Archive){
		"gaps": func(a *store.Archive) { writeGaps(a, envtest.Size(1_000_000, 2000), func(*store.Recording, Seq) {}) },
		"holes": func(a *store.Archive) {
			writeGaps(a, envtest.Size(400_000, 2000), func(r *store.Recording, q Seq) {
				r.AddHole(moldcast.Hole{Range: moldcast.Only(q), Reason: moldcast.Unrecoverable})
			})
		},
		"fills from a long name": func(a *store.Archive) { // The large size exceeds one line, and needs 8 GB of memory.
			writeGaps(a, envtest.Size(70_000, 1200), func(r *store.Recording, q Seq) {
				r.AddFill(store.Fill{FirstSeq: q - 1, LastSeq: q - 1, Source: strings.Repeat("s", 4000)})
			})
		},
		"unsequenced packets": func(a *store.Archive) {
			writeGaps(a, envtest.Size(400_000, 2000), func(r *store.Recording, q Seq) {
				r.AddControl(moldcast.ControlPacket{Kind: moldcast.Unsequenced, Next: q, Stamp: Stamp(q), Datagram: Message(Day1, 32)})
			})
		},
		manyRecordings: func(a *store.Archive) {
			for i := range journal.MaxRuns + 1 {
				r := Must(a.Record(Named(fmt.Sprintf("%064d", i), strings.Repeat("%25", 10))))
				Fill(r, 1, 6)
				Check(errors.Join(r.Close(), a.Hold(r.Ref(), store.Hold{Reason: strings.Repeat("<", store.MaxReason), By: "test"})))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == manyRecordings {
				envtest.LongOnly(t)
			}
			d := NewDisk()
			d.Options.Batch = true
			a := d.Writer()
			write(a)
			written := Must(a.Load(store.Query{})).Infos()
			Check(errors.Join(a.Seal(Ctx, nil), a.Close()))
			verified := d.Verify()
			Equal(t, "faults", verified.Faults, nil)
			Equal(t, "journals", d.Journals(), nil)
			for i, want := range written {
				got := verified.Recordings[i]
				Equal(t, "messages", got.Messages, want.Messages)
				Equal(t, "unsequenced packets", got.Unsequenced, want.Unsequenced)
			}
		})
	}
}
