package verify

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// OfRange gives the verdict on some messages of a recording, by the same rules as for a period. A hole or a doubt counts only
// if it concerns these messages. The range can be complete if the recording reaches back to its first message, and if a later
// message or the End of Session closes it.
//
// OfRange reads no file. So it knows only the damage that was found before, and what the last load of the View has compared.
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
