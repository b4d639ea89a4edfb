package block

import (
	"hash/crc32"
	"slices"
)

const (
	// Keys and clocks are searched in the first searchWidth bytes of a message.
	searchWidth = 48

	keyShapes   = 6    // shapes that take part in the search; the others get the common key
	keyBlocks   = 4    // blocks on which each key is tried
	keyMessages = 4096 // messages at the beginning of each of them
	keyMembers  = 128  // messages of a group that an estimate reads
)

// keySearch estimates the size of some blocks with different keys.
type keySearch struct {
	shapes []shapePlan // the first ones of the plan, not a copy
	blocks []tape
	sorter *sorter

	// Keys that differ only in constant bytes lead to the same groups. So the
	// estimates are remembered.
	known map[grouping][keyShapes]int
}

// A grouping identifies how a block was sorted.
type grouping struct {
	block    int
	checksum uint32 // of sorter.groupOf
}

// A trial is a key with the estimated bits that it leads to.
type trial struct {
	key     key
	total   int
	byShape [keyShapes]int
}

// chooseKeys sets the key of each shape. It first finds the best common key,
// because shapes predict each other only if their keys agree. Then each shape may
// change to the key that was best for itself.
func chooseKeys(shapes []shapePlan, sample []tape, sorter *sorter, interrupted func() error) error {
	s := keySearch{shapes: shapes[:min(len(shapes), keyShapes)], blocks: spread(sample, keyBlocks), sorter: sorter}
	s.known = map[grouping][keyShapes]int{}
	for b := range s.blocks {
		s.blocks[b].count = min(s.blocks[b].count, keyMessages)
	}
	trials, err := s.tryEveryKey(interrupted)
	if err != nil {
		return err
	}
	common := slices.MinFunc(trials, func(a, b trial) int { return a.total - b.total }).key
	setKeys(shapes, common)
	markRarelySame(shapes, sample, sorter)

	least := s.measure().total
	for i := range s.shapes {
		own := slices.MinFunc(trials, func(a, b trial) int { return a.byShape[i] - b.byShape[i] }).key
		setKeys(shapes[i:i+1], own)
		// The estimate is rough, so the shape keeps its own key only if that gains 2 %.
		if total := s.measure().total; total < least-least/50 {
			least = total
		} else {
			setKeys(shapes[i:i+1], common)
		}
	}
	return nil
}

// tryEveryKey gives each key in turn to all shapes.
func (s *keySearch) tryEveryKey(interrupted func() error) (trials []trial, err error) {
	keys := []key{{}}
	// Eight bytes suit a symbol, and two the low end of an instrument number.
	for _, width := range []int{8, 2} {
		for offset := range searchWidth - width {
			keys = append(keys, key{offset, width})
		}
	}
	for _, k := range keys {
		if err := interrupted(); err != nil {
			return nil, err
		}
		setKeys(s.shapes, k)
		t := s.measure()
		t.key = k
		trials = append(trials, t)
	}
	return trials, nil
}

// setKeys gives k to all shapes that are wide enough, and the empty key to the others.
func setKeys(shapes []shapePlan, k key) {
	for i := range shapes {
		if shapes[i].key = k; k.offset+k.width > shapes[i].width() {
			shapes[i].key = key{}
		}
	}
}

// markRarelySame finds the shapes whose group keySame would be small.
func markRarelySame(shapes []shapePlan, blocks []tape, s *sorter) {
	var same, known [maxShapes]int
	for b := range blocks {
		s.sort(&blocks[b], shapes)
		for i := range shapes {
			same[i] += len(s.groups[i][keySame])
			known[i] += len(s.groups[i][keyKnown])
		}
	}
	for i := range shapes {
		shapes[i].rarelySame = same[i] < known[i]/3
	}
}

// measure estimates the size of the blocks with the current keys.
func (s *keySearch) measure() (t trial) {
	for b := range s.blocks {
		for i, size := range s.estimate(b) {
			t.byShape[i] += size
			t.total += size
		}
	}
	return t
}

// estimate returns the bits of each shape in block b.
func (s *keySearch) estimate(b int) [keyShapes]int {
	s.sorter.sort(&s.blocks[b], s.shapes)
	id := grouping{b, crc32.ChecksumIEEE(s.sorter.groupOf)}
	sizes, ok := s.known[id]
	if ok {
		return sizes
	}
	for i, p := range s.shapes {
		var states histogram
		for state, members := range s.sorter.groups[i] {
			states[state] = uint32(len(members))
			e := newExcerpt(&s.blocks[b], members, keyMembers)
			sizes[i] += groupBits(e, keyState(state), min(p.width(), searchWidth))
		}
		stateBits, _ := states.bits()
		sizes[i] += stateBits
	}
	s.known[id] = sizes
	return sizes
}

// groupBits estimates the size of a group with the best references and no splits.
func groupBits(e excerpt, state keyState, width int) (total int) {
	if e.height < minMessages {
		const typicalBitsPerByte = 3
		return e.height * width * typicalBitsPerByte
	}
	if state == keyKnown {
		var high, low histogram
		for _, m := range e.members {
			high[byte(m.key>>8)]++
			low[byte(m.key)]++
		}
		total = e.bits(&high) + e.bits(&low)
	}
	const scriptBits = 4 // for the rule and the mode of a column
	for offset := range width {
		_, size := bestReference([]excerpt{e}, offset)
		total += size + scriptBits
	}
	return total
}
