package inventory_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

var ref, _ = disk.ParseRef("itch/DAY1")

func sealed(journal uint64, name string) history.AuditEntry {
	return history.AuditEntry{Event: history.AuditSealed, File: disk.JournalName(journal), Recordings: []history.Listed{{Session: name, SHA256: "logged"}}}
}

// eachInput yields every combination of the evidence about one segment.
func eachInput(yield func(inventory.Input) bool) {
	log := inventory.NewLog()
	log.Apply(sealed(1, ref.String()), 1)
	described := func(hash string) *segment.Info {
		return &segment.Info{Number: 1, Magic: 1, SHA256: hash}
	}
	for _, recorded := range []inventory.Recorded{{}, log.Of(ref.String())} {
		for _, description := range []*segment.Info{nil, described(""), described("logged"), described("other")} {
			for bits := range 16 {
				e := inventory.Evidence{
					Number: 1, File: "file", SealFile: "seal", Description: description,
					HasFile: bits&1 != 0, IsRemoved: bits&2 != 0, IsPruneLogged: bits&4 != 0, IsUnderway: bits&8 != 0,
				}
				if !yield(inventory.Input{Ref: ref, Recorded: recorded, Evidence: []inventory.Evidence{e}}) {
					return
				}
			}
		}
	}
}

func TestASegmentPassesOnlyIfAllThreeWitnessesAgree(t *testing.T) {
	for in := range eachInput {
		in.Terms = maps.Clone(inventory.Files)
		maps.Copy(in.Terms, inventory.Objects)
		e := in.Evidence[0]
		what := fmt.Sprintf("%+v, logged: %v", e, in.Recorded.Segments)
		first := inventory.Compare(in)
		Equal(t, what+": faults of the first comparison", len(first.Faults), 0)

		in.Suspects = first.Suspects
		second := inventory.Compare(in)
		Equal(t, what+": the first one is unsure", first.IsUnsure, len(second.Faults) > 0)
		Equal(t, what+": the second one is unsure", second.IsUnsure, false)
		agree := e.HasFile && e.Description != nil && e.Description.SHA256 == "logged" && len(in.Recorded.Segments) == 1
		switch {
		case e.IsRemoved:
			Equal(t, what+": passes", len(second.Faults) == 0, e.IsPruneLogged)
		case agree || !e.IsUnderway:
			Equal(t, what+": passes", len(second.Faults) == 0, agree)
		}
	}
}

// Audit logs store these IDs. They are the hashes of the sentences of version 1.0.
func TestTheIDsOfFaultsNeverChange(t *testing.T) {
	for name, c := range map[string]struct {
		terms inventory.Terms
		hash  string
	}{
		"files":   {inventory.Files, "ec620373aa9ab812"},
		"objects": {inventory.Objects, "22f34db55d6d9e93"},
	} {
		var ids []string
		for kind := range c.terms {
			if id := c.terms.Fault(kind, "file").ID; id != "" {
				ids = append(ids, id)
			}
		}
		slices.Sort(ids)
		Equal(t, name, history.HashOf(fmt.Append(nil, ids))[:16], c.hash)
	}
	old := verdict.Fault{File: "key", Problem: "the object is missing"}
	Equal(t, "one ID", inventory.Objects.Fault(inventory.MissingFile, "key").ID, history.HashOf([]byte(old.String())))
}

func TestAGapConcernsOnlyTheRecordingsThatMayHaveBegunBeforeIt(t *testing.T) {
	log := inventory.NewLog()
	log.Apply(history.AuditEntry{Event: history.AuditCreated}, 0)
	log.Apply(sealed(1, "a/BEFORE"), 10)
	log.Apply(sealed(2, "a/NEXT"), 25)
	log.Apply(sealed(3, "a/AFTER"), 30)
	gaps := log.Gaps([]history.Break{{At: 20}})
	concerns := func(name string, firstSegment uint64) bool {
		segments := []inventory.Segment{{Info: &segment.Info{Number: firstSegment}}}
		return gaps[0].Concerns(new(log.Of(name)), segments)
	}
	Equal(t, "before", concerns("a/BEFORE", 1), true)
	Equal(t, "the next one, whose import the lost line may be", concerns("a/NEXT", 2), true)
	Equal(t, "after", concerns("a/AFTER", 3), false)
	Equal(t, "with a segment of the lost line", concerns("a/AFTER", 2), true)
	Equal(t, "unknown to the log", concerns("a/OTHER", 4), true)
}
