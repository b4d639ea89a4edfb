package verify

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// OfRange judges some messages of a recording by the same rules as a period. It reads no
// file, so it knows only the damage that was found, and the inventory that was last taken.
func OfRange(v *store.View, seqs moldcast.Range) store.Summary {
	whole := v.Summary()
	end, hasEnded := v.Ended()
	isFollowed := seqs.Next < v.Extent().Next
	scope := judge.Scope{AlwaysCounts: true, HasStart: seqs.First >= whole.FirstSeq, HasEnd: isFollowed || hasEnded && seqs.Next == end}
	if !isFollowed {
		seqs.Next = ledger.MaxSeq // A loss after the last message concerns a range that reaches it.
	}
	scope.HoursSeqs, scope.DateSeqs = seqs, seqs
	return narrow(v, whole, scope.Judge(contentsOf(v, whole)))
}
