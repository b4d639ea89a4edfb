package verify

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// OfRange gives the verdict on some messages of a recording, by the same rules as for a period. A hole (missing messages) or a
// doubt (such as a possible restart) counts only if it concerns these messages. The range can be complete if the recording
// reaches back to its first message, and if a later message or the End of Session closes it.
//
// OfRange reads no file. So it knows only the damage that was found before, by a verification or when the View was loaded.
func OfRange(v *store.View, seqs moldcast.Range) store.Summary {
	whole := v.Summary()
	end, hasEnded := v.Ended()
	isFollowed := seqs.Next < v.Extent().Next
	endsSession := hasEnded && seqs.Next == end
	// A Scope tells the judge which messages of a recording matter. It is made for the trading hours of a date, and here the
	// range stands for both. AlwaysCounts requests a verdict even if nothing is wrong.
	scope := judge.Scope{AlwaysCounts: true, HasStart: seqs.First >= whole.FirstSeq, HasEnd: isFollowed || endsSession}
	if !isFollowed {
		seqs.Next = ledger.MaxSeq // A loss after the last message concerns a range that reaches it.
	}
	scope.HoursSeqs, scope.DateSeqs = seqs, seqs
	judged := scope.Judge(contentsOf(v, whole))
	return narrow(v, whole, judged) // It limits the summary of the whole recording to the judged part.
}
