package ordered

import (
	"math"
	"math/bits"
)

// Earliest tells a merge which of a fixed number of sources is next. It holds one time for each source, and knows the
// lowest. A source without a time has math.MaxInt64. It does not allocate after NewEarliest.
type Earliest[T ~int64] struct {
	// A tournament tree: node i has the winner of the nodes 2i and 2i+1. The second half holds the sources.
	nodes []timed[T]
}

type timed[T ~int64] struct {
	time   T
	source int
}

// NewEarliest returns an Earliest for the sources 0 to n-1, which have no times yet. It needs at least one.
func NewEarliest[T ~int64](n int) Earliest[T] {
	nodes := make([]timed[T], 2<<bits.Len(uint(n-1))) // twice n, rounded up to a power of two; node 1 is the root
	for i := range nodes {
		nodes[i].time = math.MaxInt64
	}
	return Earliest[T]{nodes}
}

// Time returns the lowest time.
func (e Earliest[T]) Time() T { return e.nodes[1].time }

// Source returns the first source that has the lowest time.
func (e Earliest[T]) Source() int { return e.nodes[1].source }

// Set replaces the time of a source, in at most log n steps.
func (e Earliest[T]) Set(source int, time T) {
	winner := timed[T]{time, source}
	// Climb from the source to the root, until a node does not change. i&^1 and i|1 are the left and the right one of two
	// siblings.
	for i := len(e.nodes)/2 + source; i > 0 && e.nodes[i] != winner; i /= 2 {
		e.nodes[i] = winner
		winner = e.nodes[i&^1]
		if right := e.nodes[i|1]; right.time < winner.time {
			winner = right
		}
	}
}
