package evidence

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/internal/verdict"
	"github.com/moldtape/moldtape/store/verify"
)

// A state is what a statement says about a recording, besides its new ranges.
type state struct {
	verdict store.Verdict
	lines   []statement.Line
	isIdle  bool // it never had a message, and nothing is wrong
}

// stateOf describes a recording of which these ranges are listed. The View may be nil.
//
// An auditor sees only the listed messages. So the verdict is that of the View, but it is
// not complete unless they are the whole recording.
func stateOf(v *store.View, stored []statement.Stored) (s state) {
	info := store.Info{Verdict: store.Incomplete}
	var listed moldcast.Set
	for _, r := range stored {
		listed.Add(r.Range)
	}
	whole := listed.Bounds()
	if v != nil {
		info = v.Info()
		whole = moldcast.Range{First: moldcast.Seq(info.NeverRecorded) + 1, Next: v.Extent().Next}
		s.addDoubts(v.Holes(), info)
		s.addOutside(statement.Unlisted, v.Coverage(), &listed)
		s.addOutside(statement.Pruned, v.Pruned(), &listed)
	}
	holdings := verify.HoldingsOf(v)
	for _, r := range stored {
		if fate := holdings.FateOf(r); fate != "" {
			s.add(fate, r.Range, "")
		}
	}
	vanished := s.rangesOf(statement.Vanished)
	isAllListed := len(listed.Missing(whole)) == 0 && listed.Count() == whole.Len()
	ofListing := verdict.Of(verdict.Evidence{HasStart: true, HasEnd: true, Numbered: true, Pending: !isAllListed, Missing: vanished.Count()})
	s.verdict = verdict.Worst(info.Verdict, ofListing)
	s.isIdle = whole.Empty() && len(s.lines) == 0 && s.verdict == store.Intact
	s.add(statement.Verdict, whole, describe(s.verdict, v != nil, info))
	last := len(s.lines) - 1
	s.lines = slices.Concat(s.lines[last:], s.lines[:last])
	return s
}

// add stores a line in the form in which it is read back, so that the two can be compared.
func (s *state) add(k statement.Kind, r moldcast.Range, text string) {
	if r.Empty() {
		r = moldcast.Range{}
	}
	s.lines = append(s.lines, statement.Line{Kind: k, Range: r, Text: statement.Printable(text)})
}

func (s *state) addDoubts(holes []moldcast.Hole, info store.Info) {
	for _, h := range holes {
		reason := fmt.Sprint(h.Reason)
		if h.Awaited {
			reason = "still requested"
		}
		s.add(statement.Hole, h.Range, reason)
	}
	for _, d := range info.Doubts {
		kind, text := statement.Doubt, d.Describe()
		if d.IsJoin() {
			kind, text = statement.Unchecked, string(d.Reason)
		}
		if d.State != moldcast.Open {
			text += ", " + string(d.State)
		}
		s.add(kind, d.Range, text)
	}
	if info.UnsequencedLost > 0 {
		s.add(statement.Hole, moldcast.Range{}, fmt.Sprint(info.UnsequencedLost, " unsequenced packets"))
	}
	if info.Fault != "" {
		s.add(statement.Fault, moldcast.Range{}, info.Fault)
	}
}

// addOutside adds a line for each part of some ranges that is not listed.
func (s *state) addOutside(k statement.Kind, ranges []moldcast.Range, listed *moldcast.Set) {
	for _, r := range ranges {
		for _, outside := range listed.Missing(r) {
			s.add(k, outside, "")
		}
	}
}

// describe returns the text of the line with the verdict.
func describe(v store.Verdict, exists bool, info store.Info) string {
	words := []string{string(v)}
	if info.FirstTime != nil && info.LastTime != nil {
		words = append(words, info.FirstTime.UTC().Format(time.RFC3339)+" to "+info.LastTime.UTC().Format(time.RFC3339))
	}
	if info.NeverRecorded > 0 {
		words = append(words, "joined late")
	}
	switch {
	case !exists:
		words = append(words, "the archive has no trace of it")
	case info.IsRaw():
		words = append(words, "the feed has no sequence numbers")
	case !info.HasEnd:
		words = append(words, "no End of Session")
	}
	return strings.Join(words, ", ")
}

// hasChanged reports whether a statement has something to say after an earlier state.
func (s *state) hasChanged(earlier []statement.Line, stored []statement.Stored) bool {
	if s.isIdle && earlier == nil {
		return false
	}
	return len(stored) > 0 || !slices.Equal(s.lines, earlier)
}

func (s *state) rangesOf(k statement.Kind) (ranges moldcast.Set) {
	for _, l := range s.lines {
		if l.Kind == k {
			ranges.Add(l.Range)
		}
	}
	return ranges
}

// verdictIn returns the verdict of a state. Without one, it is the worst.
func verdictIn(lines []statement.Line) store.Verdict {
	if len(lines) == 0 {
		return store.Incomplete
	}
	word, _, _ := strings.Cut(lines[0].Text, ",")
	return store.Verdict(word)
}

func isBetter(a, b store.Verdict) bool { return verdict.Worst(a, b) != a }
