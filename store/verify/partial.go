package verify

import "github.com/moldtape/moldtape/store/internal/verdict"

// MarkPartial says that the judged recordings are only a part of what the user has named,
// such as one of two feeds in a file. Such a report proves nothing about the whole.
func (r *Report) MarkPartial() {
	r.Verdict = verdict.Worst(r.Verdict, verdict.Intact) // Intact says that nothing is known to be wrong, which is less than complete.
	r.Complete = false
	r.IsClosed = false // Nor can the report say that no channel has traded.
}
