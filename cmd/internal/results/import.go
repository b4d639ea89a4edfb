package results

import (
	"fmt"
	"io"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
)

// PrintImport writes the notes, one line for each recording, and the verdict.
func PrintImport(w io.Writer, r *importer.Report) {
	for _, note := range r.Notes {
		term.Fprintln(w, "note:", note)
	}
	for _, s := range r.Sessions {
		var held any = "no message"
		if s.HeadSeq > s.FirstSeq {
			held = moldcast.Range{First: s.FirstSeq, Next: s.HeadSeq}
		}
		term.Fprintf(w, "%v  %v  %s new, %s known", s.Ref, held, term.Comma(s.Messages), term.Comma(s.Duplicates))
		if s.Unsequenced > 0 {
			term.Fprintf(w, ", %s", term.Count(s.Unsequenced, "unsequenced packet"))
		}
		if s.Conflicts > 0 {
			term.Fprintf(w, ", %s in conflict", term.Comma(s.Conflicts))
		}
		if s.NotStored > 0 {
			term.Fprintf(w, ", %s not stored", term.Comma(s.NotStored))
		}
		var holes []string
		for _, h := range s.HoleList {
			holes = append(holes, fmt.Sprintf("%d..%d", h.Range.First, h.Range.Next-1))
		}
		if len(holes) == 0 {
			term.Fprintln(w, ", no hole")
		} else {
			term.Fprintf(w, ", %s: %s\n", term.Count(s.Holes, "hole"), term.Some(holes))
		}
	}
	if len(r.Recordings) > 0 {
		term.Fprintln(w, VerdictLine(r.Recordings))
	}
}
