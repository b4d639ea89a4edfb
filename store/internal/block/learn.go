package block

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file chooses how the messages of a feed are predicted, from a sample and without knowing their types. Messages with the
// same length and first byte form a shape, and each byte of a shape is stored as a column. Learn decides, in this order:
//
//  1. which shapes are frequent enough to get columns;
//  2. which bytes of each shape are its key, usually the instrument (learn_keys.go);
//  3. for each column, the reference (the earlier message that predicts it best), and whether another column should split it.
//     A split stores two parts: the messages whose byte in that other column is 0, and the rest. Both choices form a rule.
//
// The choices differ for each group: the messages of a shape whose key is new, known, or the same as before.

// SampleBlocks is the number of blocks that make a good [Sample].
const SampleBlocks = 16

// A shape gets columns if the average block has minMessages of it. The rules for
// fewer would be larger than their gain. The messages of other shapes are stored whole, as rows.
const minMessages = 16

// These limits bound the time that Learn takes for any sample.
const (
	maxColumns  = 2048 // in all shapes together
	ruleBlocks  = 5    // blocks in which a group is examined
	ruleMembers = 512  // messages of the group in each of them
	maxSplit    = 16   // the farthest column that is tried for a split
)

// A Sample is the beginning of a plan: what is cheap to find out about some packets.
type Sample struct {
	packets, blocks [][]moldcast.Piece // They differ if the packets are cut into parts.
	plan            Plan               // without a clock, keys and rules
}

// NewSample examines some packets. Each element is one block's worth of consecutive ones. They should come from all parts of the
// segment, because a shape that the sample lacks is stored as rows.
func NewSample(packets [][]moldcast.Piece) Sample {
	s := Sample{packets: packets, blocks: packets}
	if parts := sampleOfParts(packets); parts != nil { // The packets of CME are cut into parts, which act as messages.
		s.blocks = parts
		s.plan.inParts = true
	}
	s.plan.shapes = frequentShapes(s.blocks)
	return s
}

// Learn returns a plan for packets that resemble the sample. It takes under 0.1 s for a real feed, and much longer for a hostile
// one. It calls interrupted between its steps, and returns its first error.
func (s Sample) Learn(interrupted func() error) (Plan, error) {
	s.plan.clock = findClock(s.packets)
	if !s.plan.HasColumns() {
		return s.plan, nil
	}
	blocks, sorter := buffersOf(s.blocks), new(sorter)
	if err := chooseKeys(s.plan.shapes, blocks, sorter, interrupted); err != nil {
		return Plan{}, err
	}
	return s.plan, chooseRules(s.plan.shapes, blocks, sorter, interrupted)
}

// Borrow returns a plan with the clock, the keys and the rules of another one. It fails unless that is of the same kind of feed,
// which shows in that it has each shape that is frequent in s.
func (s Sample) Borrow(from Plan) (_ Plan, ok bool) {
	if !s.plan.HasColumns() || from.inParts != s.plan.inParts {
		return Plan{}, false
	}
	plan := s.plan
	plan.clock = from.clock
	plan.shapes = slices.Clone(plan.shapes)
	for i, wanted := range plan.shapes {
		at := slices.IndexFunc(from.shapes, func(p shapePlan) bool { return p.shape == wanted.shape })
		if at < 0 {
			return Plan{}, false
		}
		plan.shapes[i] = from.shapes[at]
	}
	return plan, true
}

// buffersOf joins the messages of each block of a sample.
func buffersOf(sample [][]moldcast.Piece) []messageBuffer {
	blocks := make([]messageBuffer, len(sample))
	for b, packets := range sample {
		size := 2 * padding
		for i := range packets {
			size += len(packets[i].Msgs.Framed())
		}
		blocks[b].buf = make([]byte, 0, size)
		for i := range packets {
			blocks[b].add(packets[i].Msgs)
		}
	}
	return blocks
}

// frequentShapes returns the shapes that are worth columns, the largest share of
// the bytes first.
func frequentShapes(sample [][]moldcast.Piece) (plans []shapePlan) {
	counts := map[shape]int{}
	for _, packets := range sample {
		for _, p := range packets {
			for p.Msgs.Len() > 0 {
				if m := p.Msgs.Next(); len(m) >= minLength && len(m) <= maxLength {
					counts[shape{uint8(len(m)), m[0]}]++
				}
			}
		}
	}
	mostBytes := func(a, b shape) int {
		return cmp.Or(counts[b]*b.width()-counts[a]*a.width(), cmp.Compare(a.length, b.length), cmp.Compare(a.kind, b.kind))
	}
	columns := 0
	for _, s := range slices.SortedFunc(maps.Keys(counts), mostBytes) {
		if counts[s] >= minMessages*len(sample) && len(plans) < maxShapes && columns+s.width() <= maxColumns {
			plans = append(plans, shapePlan{shape: s})
			columns += s.width()
		}
	}
	return plans
}

// chooseRules sets the rules of shapes that have their keys.
func chooseRules(shapes []shapePlan, blocks []messageBuffer, s *sorter, interrupted func() error) error {
	groups := make([][keyStates][]excerpt, len(shapes))
	for b := range blocks {
		s.sort(&blocks[b], shapes)
		for i := range shapes {
			for state, members := range s.groups[i] {
				if len(members) > 0 {
					groups[i][state] = append(groups[i][state], newExcerpt(&blocks[b], members, ruleMembers))
				}
			}
		}
	}
	for i := range shapes {
		for state, excerpts := range groups[i] {
			shapes[i].rules[state] = rulesFor(representative(excerpts), shapes[i].width())
			if err := interrupted(); err != nil {
				return err
			}
		}
	}
	return nil
}

// representative selects some excerpts of a group. It leaves out blocks that have
// only a few of its messages, because they matter little.
func representative(excerpts []excerpt) []excerpt {
	largest := 0
	for _, e := range excerpts {
		largest = max(largest, e.groupSize)
	}
	return spread(slices.DeleteFunc(excerpts, func(e excerpt) bool { return e.groupSize < largest/8 }), ruleBlocks)
}

// spread returns up to limit elements at equal distances.
func spread[T any](all []T, limit int) []T {
	some := make([]T, min(limit, len(all)))
	for i := range some {
		some[i] = all[(2*i+1)*len(all)/(2*len(some))]
	}
	return some
}

// rulesFor chooses the rules of one group: for each byte the best reference, and
// then the best split.
func rulesFor(excerpts []excerpt, width int) []rule {
	messages := 0
	for _, e := range excerpts {
		messages += e.groupSize
	}
	// A split takes time, so it must save a tenth of a bit per message.
	minGain := messages / 10
	rules, sizes := make([]rule, width), make([]int, width)
	for i := range rules {
		rules[i].reference, sizes[i] = bestReference(excerpts, i)
		least := sizes[i] - minGain
		for by := max(0, i-maxSplit); by < i && least > 0; by++ {
			if sizes[by] <= minGain { // That column is nearly constant, so it separates nothing.
				continue
			}
			size := 0
			for _, e := range excerpts {
				size += e.splitBits(rules, i, by)
			}
			if size < least {
				rules[i].splitBy, least = uint8(i-by), size
			}
		}
	}
	return rules
}

// bestReference returns the reference that makes a column smallest, and that size
// in bits.
func bestReference(excerpts []excerpt, offset int) (best reference, least int) {
	least = math.MaxInt
	for r := noReference; r < references && least > 0; r++ {
		size := 0
		for _, e := range excerpts {
			size += e.columnBits(offset, r)
		}
		if size < least {
			best, least = r, size
		}
	}
	return best, least
}

// An excerpt is a sample of the messages of one group in one block. Its estimates are scaled to the whole group.
type excerpt struct {
	buf       []byte   // the messages of the block
	members   []member // the sampled messages, as positions in buf
	groupSize int      // the number of messages in the whole group
}

func newExcerpt(block *messageBuffer, members []member, limit int) excerpt {
	return excerpt{block.buf, spread(members, limit), len(members)}
}

// difference returns what a column stores for one sampled message: its byte at an offset, minus that of its reference r.
func (e *excerpt) difference(row, offset int, r reference) byte {
	m := &e.members[row]
	return e.buf[int(m.body)+offset] - e.buf[int(m.referenceAt[r])+offset]
}

// columnBits estimates the size of the column at an offset, if r predicts it.
func (e *excerpt) columnBits(offset int, r reference) int {
	var h histogram
	for row := range e.members {
		h[e.difference(row, offset, r)]++
	}
	if int(h[e.difference(0, offset, r)]) == len(e.members) {
		return 0 // Most columns are constant.
	}
	return min(e.bits(&h), 8*e.groupSize) // A random column is stored raw.
}

// splitBits estimates the size of the column at an offset, if it is stored in two parts: the rows in which the column by is 0,
// and the others.
func (e *excerpt) splitBits(rules []rule, offset, by int) int {
	var parts [2]histogram
	for row := range e.members {
		part := bit(e.difference(row, by, rules[by].reference) != 0)
		parts[part][e.difference(row, offset, rules[offset].reference)]++
	}
	return e.bits(&parts[0]) + e.bits(&parts[1])
}

// bits estimates the size of a column of the whole group, with its code table, from the histogram of the sample.
func (e *excerpt) bits(h *histogram) int {
	content, table := h.bits()
	// A sample underestimates the entropy by about 0.7 bits for each distinct value
	// (the Miller-Madow correction). That is a fifth of the table.
	bias := table / 5
	return (content+bias)*e.groupSize/len(e.members) - bias + table
}
