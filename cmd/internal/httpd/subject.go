package httpd

import (
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/store"
)

// A Subject is what `moldtape console` shows. Such a node serves no feed, so its page opens on a verdict on the subject.
// The zero value stands for an archive. The other fields describe capture files, and never change.
type Subject struct {
	Files   []string      `json:"files,omitempty"`   // as the user has named them
	Verdict store.Verdict `json:"verdict,omitempty"` // that of `moldtape verify` for the same files
	Summary string        `json:"summary,omitempty"` // what follows the verdict in the last line of that command
	Faults  []string      `json:"faults,omitempty"`  // the parts of the files that were not read
}

// problems returns the faults of the files, because the recordings alone may look sound. s may be nil.
func (s *Subject) problems() (all []health.Problem) {
	if s == nil {
		return nil
	}
	for _, text := range s.Faults {
		all = append(all, health.Problem{Kind: health.FileFault, Text: text})
	}
	return all
}

// A tally counts the verdicts of all recordings, also of those that a list leaves out.
type tally struct {
	Verdicts map[store.Verdict]int    `json:"verdicts"`
	Newest   map[store.Verdict]string `json:"newest"` // the name of the newest recording with each verdict
}

// tallyOf leaves out the recordings that do not count for the verdict on an archive. The oldest one must come first.
func tallyOf(infos []store.Info) tally {
	t := tally{map[store.Verdict]int{}, map[store.Verdict]string{}}
	for _, i := range infos {
		if !i.IsVoid() && !i.LineCopy && !i.IsPruned() {
			t.Verdicts[i.Verdict]++
			t.Newest[i.Verdict] = i.Ref().String()
		}
	}
	return t
}
