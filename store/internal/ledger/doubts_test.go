package ledger_test

import (
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

func TestBoundedDoubtsStillCoverEveryDiscontinuity(t *testing.T) {
	random := envtest.Rand(32, 2)
	reasons := []moldcast.DoubtReason{moldcast.Skipped, moldcast.Late, moldcast.Source, moldcast.Conflict}
	var doubts ledger.Doubts
	var added []moldcast.Range
	for range 1000 {
		first := moldcast.Seq(1 + random.IntN(1e6))
		r := moldcast.Range{First: first, Next: first + moldcast.Seq(2+random.IntN(50))}
		doubts = doubts.With(moldcast.Doubt{Reason: reasons[random.IntN(len(reasons))], Range: r})
		added = append(added, r)
	}
	if len(doubts) > 100 {
		t.Errorf("%d doubts are stored", len(doubts))
	}
	for _, r := range added {
		if !slices.ContainsFunc(doubts, func(d moldcast.Doubt) bool { return d.IsOpenDiscontinuity() && d.Range.Intersect(r) == r }) {
			t.Fatalf("the discontinuity %v is forgotten", r)
		}
	}
}

func TestSettledDoubtStaysSettledInAnyOrderOfCopies(t *testing.T) {
	open := moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 10, Next: 20}, Time: 5}
	for _, state := range []moldcast.DoubtState{moldcast.Accepted, moldcast.Proved} {
		settled := open
		settled.State = state
		for _, joined := range []ledger.Doubts{ledger.Doubts{open}.Settle(settled), ledger.Doubts{settled}.Merge(ledger.Doubts{open})} {
			if !slices.Equal(joined, ledger.Doubts{settled}) {
				t.Errorf("%s: %+v", state, joined)
			}
		}
	}
}
