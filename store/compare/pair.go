package compare

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// Before `moldtape diff` can compare two sites, it must know which recording here belongs to which one there. Names are not
// enough. A sender that restarts begins a new take under the same session name, each site numbers the takes that it has seen,
// and the sites may name their channels differently.
//
// So this file tries rules from the strongest to the weakest, and pairs two recordings only if a rule leaves no other choice. A
// recording without a partner is reported alone.

// ErrItself means that both sides of a pair are one recording of one archive.
var ErrItself = errors.New("a recording cannot be compared with itself")

// A Pair holds the recordings of one take at two sites. One is nil if the other has no partner.
type Pair struct {
	Here, There *store.View
	Within      moldcast.Range // the messages to compare; all if it is zero
}

// A Site is one side of a comparison. Its recordings must be loaded.
type Site struct {
	Archive  *store.Archive
	All      []*store.View // the recordings of the archive, among which the partners are searched
	Selected []*store.View // those that the user wants to compare
	Spans    []span.Span   // may limit the selected recordings to the messages of a day

	// IsNamed says that the user has chosen the partners, so only selected recordings are paired.
	IsNamed bool

	named map[moldcast.Session][]*store.View // All by session name
}

func bySession(views []*store.View) map[moldcast.Session][]*store.View {
	named := map[moldcast.Session][]*store.View{}
	for _, v := range views {
		named[v.Ref().Session] = append(named[v.Ref().Session], v)
	}
	return named
}

func (s Site) selects(v *store.View) bool { return v != nil && slices.Contains(s.Selected, v) }

// candidates returns the recordings of a session that may be paired. A redundant recording, whose messages a repair has stored
// in other takes, is a candidate only if the user has selected it.
func (s Site) candidates(session moldcast.Session) []*store.View {
	views := slices.Clone(s.named[session])
	return slices.DeleteFunc(views, func(v *store.View) bool { return (s.IsNamed || v.Activity().Redundant) && !s.selects(v) })
}

// Pairs returns a pair for each selected recording. Partners have the same session name,
// unless the user has named one recording at each site. Errors: ErrItself, or that of ctx.
func Pairs(ctx context.Context, here, there Site) (pairs []Pair, err error) {
	if here.IsNamed && there.IsNamed && len(here.Selected) == 1 && len(there.Selected) == 1 {
		pairs = []Pair{{Here: here.Selected[0], There: there.Selected[0]}}
	} else {
		pairs = pairBySession(ctx, here, there)
	}
	// The sites may see the border of a day at different messages, so a pair covers the messages that either has on that day.
	for i, p := range pairs {
		isOfOtherPair := func(s span.Span) bool { return s.View != p.Here && s.View != p.There }
		pairs[i].Within = span.Union(slices.DeleteFunc(slices.Concat(here.Spans, there.Spans), isOfOtherPair))
	}
	hasEqualRefs := func(p Pair) bool { return p.Here != nil && p.There != nil && p.Here.Ref() == p.There.Ref() }
	if isSameArchive(here.Archive, there.Archive) && slices.ContainsFunc(pairs, hasEqualRefs) {
		return nil, ErrItself
	}
	return pairs, ctx.Err()
}

func isSameArchive(a, b *store.Archive) bool {
	x, _ := os.Stat(a.Dir()) // A bucket has no directory.
	y, _ := os.Stat(b.Dir())
	return a.Dir() == b.Dir() || os.SameFile(x, y)
}

func pairBySession(ctx context.Context, here, there Site) (pairs []Pair) {
	// A sender may use the same session name every day, so a name may have many recordings. Only the pairs with a selected
	// recording are read.
	isWanted := func(x, y *store.View) bool { return here.selects(x) || there.selects(y) }
	isDone := map[moldcast.Session]bool{}
	here.named, there.named = bySession(here.All), bySession(there.All)
	for _, ref := range store.RefsOf(slices.Concat(here.Selected, there.Selected)) {
		if !isDone[ref.Session] {
			pairs = append(pairs, match(rules(ctx, isWanted), here.candidates(ref.Session), there.candidates(ref.Session))...)
		}
		isDone[ref.Session] = true
	}
	return slices.DeleteFunc(pairs, func(p Pair) bool { return !isWanted(p.Here, p.There) })
}

// A rule says whether two recordings of one session name may be partners.
type rule func(x, y *store.View) bool

// rules lists the rules from the strongest to the weakest. Each site has its own take numbers and channel names, so equal
// messages count for more than an equal take number. The rules that do not compare messages prove nothing. They only find a
// partner whose differences are worth showing.
func rules(ctx context.Context, isWanted rule) []rule {
	sameName := func(x, y *store.View) bool { return x.Ref() == y.Ref() }
	sameChannel := func(x, y *store.View) bool { return x.Ref().Channel == y.Ref().Channel }
	sameFeed := func(x, y *store.View) bool { return x.Feed() == y.Feed() }
	sameTake := func(x, y *store.View) bool {
		if !isWanted(x, y) {
			return false
		}
		agreement, err := Agree(ctx, x, y)
		return err == nil && agreement.IsSameTake() // Diff reports what cannot be read.
	}
	both := func(a, b rule) rule {
		return func(x, y *store.View) bool { return a(x, y) && b(x, y) }
	}
	return []rule{both(sameChannel, sameTake), sameName, sameTake, sameChannel, sameFeed}
}

// match pairs two recordings if a rule leaves neither of them another choice. It changes both lists.
func match(rules []rule, here, there []*store.View) (pairs []Pair) {
	for _, fits := range rules {
		var possible []Pair
		choicesHere := map[*store.View]int{}
		choicesThere := map[*store.View]int{}
		for _, x := range here {
			for _, y := range there {
				if fits(x, y) {
					possible = append(possible, Pair{Here: x, There: y})
					choicesHere[x]++
					choicesThere[y]++
				}
			}
		}
		for _, p := range possible {
			if choicesHere[p.Here] == 1 && choicesThere[p.There] == 1 {
				pairs = append(pairs, p)
				here = slices.DeleteFunc(here, func(v *store.View) bool { return v == p.Here })
				there = slices.DeleteFunc(there, func(v *store.View) bool { return v == p.There })
			}
		}
	}
	for _, x := range here {
		pairs = append(pairs, Pair{Here: x})
	}
	for _, y := range there {
		pairs = append(pairs, Pair{There: y})
	}
	return pairs
}

// SharedSegments returns the range of each segment that both recordings have as the same
// file. One of them is then a copy of the other, at least in part.
func SharedSegments(x, y *store.View) (shared []moldcast.Range) {
	inY := map[string]bool{}
	for _, f := range y.Segments() {
		inY[f.SHA256] = true
	}
	for _, f := range x.Segments() {
		if f.SHA256 != "" && inY[f.SHA256] {
			shared = append(shared, f.Bounds.Seqs())
		}
	}
	return shared
}
