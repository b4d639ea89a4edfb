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

// A recordingState is what a statement says about a recording besides the hashes of its new ranges: its verdict, its holes and
// doubts, and the messages that are unlisted, pruned, replaced or have vanished. A range is listed once a statement has its
// hash. A hole is a range of missing messages, and a doubt is a sign of a possible loss or restart of the sender.
//
// Each call of Sign computes the state of each recording anew, and writes it only if it differs from the last one in a
// statement. So the lines must be deterministic, and have exactly the form in which they are read back.
type recordingState struct {
	verdict store.Verdict
	lines   []statement.Line // the first one has the verdict
	isIdle  bool             // it never had a message, and nothing is wrong
}

// stateOf returns the current state of a recording. stated is what the earlier statements say about it: stated.Stored has the
// listed ranges, and stated.State the lines of its last state. The View is nil if the archive has no trace of the recording.
//
// An auditor sees only the listed messages. So the verdict is that of the View, but it is not complete unless the listed
// messages are the whole recording.
func stateOf(v *store.View, stated statement.Recording) (s recordingState) {
	info := store.Info{Verdict: store.Incomplete}
	var listed moldcast.Set
	for _, r := range stated.Stored {
		listed.Add(r.Range)
	}
	whole := listed.Bounds() // the range of the recording; without a View, only the statements show it
	if v != nil {
		info = v.Info()
		// After a late join, the messages 1 to NeverRecorded are no part of the recording.
		whole = moldcast.Range{First: moldcast.Seq(info.NeverRecorded) + 1, Next: v.Extent().Next}
		s.addDoubts(v.Holes(), info)
		s.addUnlisted(statement.Unlisted, v.Coverage(), &listed)
		s.addUnlisted(statement.Pruned, v.Pruned(), &listed)
	}
	s.addFates(v, stated)
	vanished, pruned := s.rangesOf(statement.Vanished), s.rangesOf(statement.Pruned)
	isAllListed := len(listed.Missing(whole)) == 0 && listed.Count() == whole.Len()
	// This verdict judges only the listing. The View's verdict covers the start, the end and the numbering, so they are set here.
	ofListing := verdict.Of(verdict.Evidence{
		HasStart: true, HasEnd: true, Numbered: true,
		Pruned: pruned.Len() > 0, Pending: !isAllListed, Missing: vanished.Count(),
	})
	s.verdict = verdict.Worst(info.Verdict, ofListing)
	s.isIdle = whole.Empty() && len(s.lines) == 0 && s.verdict == store.Intact
	s.add(statement.Verdict, whole, describe(s.verdict, v != nil, info))
	last := len(s.lines) - 1 // The verdict is known last, but its line must come first.
	s.lines = slices.Concat(s.lines[last:], s.lines[:last])
	return s
}

// add stores a line in the form in which it is read back, so that the two can be compared.
func (s *recordingState) add(k statement.Kind, r moldcast.Range, text string) {
	if r.Empty() {
		r = moldcast.Range{}
	}
	s.lines = append(s.lines, statement.Line{Kind: k, Range: r, Text: statement.Printable(text)})
}

// addFates adds what has become of the messages that statements name. A range that was once stated as pruned stays so, until a
// restore gives the archive a local file again. Otherwise the state would change whenever the bucket cannot be reached, because
// the View then does not know of a prune there.
func (s *recordingState) addFates(v *store.View, stated statement.Recording) {
	available := verify.AvailabilityOf(v)
	statedAsPruned := (&recordingState{lines: stated.State}).rangesOf(statement.Pruned)
	isLocal := localSegments(v)
	for _, r := range stated.Stored {
		fate := available.FateOf(r)
		if fate != statement.Vanished && statedAsPruned.Contains(r.Range.First) && !isLocal[r.Segment] {
			fate = statement.Pruned
		}
		if fate != "" { // An unchanged range needs no line.
			s.add(fate, r.Range, "")
		}
	}
	// An earlier statement has named these messages without a hash. Now they are neither stored, nor pruned, nor in a hole.
	for _, lost := range available.Forgotten(stated.Unhashed()) {
		s.add(statement.Vanished, lost, "before they were listed")
	}
}

// localSegments returns the numbers of the segments that need no bucket. The View may be nil.
func localSegments(v *store.View) map[uint64]bool {
	if v == nil {
		return nil
	}
	isLocal := map[uint64]bool{}
	for f := range v.Files() {
		isLocal[f.Number] = f.State != store.Moved // A moved segment is only in the bucket.
	}
	return isLocal
}

// addDoubts adds a line for each hole, doubt and fault.
func (s *recordingState) addDoubts(holes []moldcast.Hole, info store.Info) {
	for _, h := range holes {
		reason := fmt.Sprint(h.Reason)
		if h.Awaited {
			reason = "still requested"
		}
		s.add(statement.Hole, h.Range, reason)
	}
	for _, d := range info.Doubts {
		kind, text := statement.Doubt, d.Describe()
		if d.IsDiscontinuity() { // The sender may have restarted here.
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

// addUnlisted adds a line for each part of some ranges that is not listed.
func (s *recordingState) addUnlisted(k statement.Kind, ranges []moldcast.Range, listed *moldcast.Set) {
	for _, r := range ranges {
		for _, outside := range listed.Missing(r) {
			s.add(k, outside, "")
		}
	}
}

// describe returns the text of the line with the verdict.
func describe(result store.Verdict, exists bool, info store.Info) string {
	words := []string{string(result)}
	if !exists {
		return words[0] + ", the archive has no trace of it"
	}
	// With these times, which include the pruned messages, check.sh selects the recordings of a day.
	if info.Earliest != nil {
		words = append(words, info.Earliest.UTC().Format(time.RFC3339)+" to "+info.Latest.UTC().Format(time.RFC3339))
	}
	if info.Deleted {
		words = append(words, "deleted by a user")
	}
	if info.Redundant {
		words = append(words, "mixes or repeats takes that other recordings hold")
	}
	if info.UnknownSender {
		words = append(words, "sent by the stranger "+info.Sender.String())
	} else if info.Substitute.IsValid() {
		words = append(words, "has messages of the new sender "+info.Substitute.String())
	}
	if info.NeverRecorded > 0 {
		words = append(words, "joined late")
	}
	switch {
	case info.IsFixture:
		words = append(words, "a fixture of some symbols")
	case info.IsRaw():
		words = append(words, "the feed has no sequence numbers")
	case !info.HasEnd:
		words = append(words, "no End of Session")
	}
	return strings.Join(words, ", ")
}

// hasChanged reports whether the next statement must describe the recording, because it has new ranges (stored) or differs from
// its earlier state. An idle recording that no statement has is left out.
func (s *recordingState) hasChanged(earlier []statement.Line, stored []statement.Stored) bool {
	if s.isIdle && earlier == nil {
		return false
	}
	return len(stored) > 0 || !slices.Equal(s.lines, earlier)
}

func (s *recordingState) rangesOf(k statement.Kind) (ranges moldcast.Set) {
	for _, l := range s.lines {
		if l.Kind == k {
			ranges.Add(l.Range)
		}
	}
	return ranges
}

// summary returns the state as a Stated. The caller sets its field Messages.
func (s *recordingState) summary(ref store.Ref) Stated {
	unlisted := s.rangesOf(statement.Unlisted)
	pruned := s.rangesOf(statement.Pruned)
	return Stated{Session: ref.String(), Verdict: s.verdict, Unlisted: unlisted.Count(), Pruned: pruned.Count()}
}

// verdictIn returns the verdict in the lines of a stated recording. Without any line, it returns the worst verdict.
func verdictIn(lines []statement.Line) store.Verdict {
	if len(lines) == 0 {
		return store.Incomplete
	}
	word, _, _ := strings.Cut(lines[0].Text, ",")
	return store.Verdict(word)
}

func isBetter(a, b store.Verdict) bool { return verdict.Worst(a, b) != a }
