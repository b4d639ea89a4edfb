package verify

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// OfRange judges some messages of a recording by the same rules as a period. It reads no
// file, so it knows only the damage that was found, and the inventory that was last taken.
func OfRange(v *store.View, seqs moldcast.Range) store.Summary {
	r := Recording{Summary: v.Summary()}
	end, hasEnded := v.Ended()
	isFollowed := seqs.Next < v.Extent().Next
	bounds := Period{HasStart: seqs.First >= r.FirstSeq, HasEnd: isFollowed || hasEnded && seqs.Next == end}
	if !isFollowed {
		seqs.Next = ledger.MaxSeq // A loss after the last message concerns a range that reaches it.
	}
	r.narrow(&enclosure{Period: bounds, view: v, seqs: seqs})
	return r.Summary
}
