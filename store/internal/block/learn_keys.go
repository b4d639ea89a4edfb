package block

import "slices"

// This file finds the key of each shape (the messages with one length and first byte). The key is the field that says what a
// message is about, usually the instrument. It matters because a price is close to the last price of the same instrument, and
// not to that in the previous message.
//
// The codec knows no message types, and cannot afford a full estimate for each offset. So a cheap score selects a few
// candidates, and only their compressed sizes are estimated.
//
// A key divides the messages of a shape into three groups: those whose key is new in the block (keyNew), has occurred before
// (keyKnown), or is that of the previous message (keySame). The members of a group are its messages.
//
// The sorter fills these groups for a block, as sorter.groups[shape][state]. An excerpt is a sample of one group. The bytes at
// one offset of a group's messages form a column, and a reference is the earlier message from which a column is predicted.
// The result of this file is the key and the flag rarelySame in each shapePlan.

const (
	// Keys and clocks are searched in the first searchWidth bytes of a message.
	searchWidth = 48

	keyShapes     = 6    // shapes that take part in the search; the others get the common key
	keyBlocks     = 4    // blocks on which each key is tried
	keyMessages   = 4096 // messages at the beginning of each of them
	keySampleSize = 128  // messages of a group that an estimate reads
)

// candidatesPerShape is the number of keys of each width that a shape proposes. The first shape has the most bytes.
var candidatesPerShape = [keyShapes]int{5, 1, 1, 1, 1, 1}

// keySearch estimates the size of some blocks with different keys.
type keySearch struct {
	shapes []shapePlan // the first keyShapes of the plan; they share its array, so setKeys changes the plan
	blocks []messageBuffer
	sorter *sorter
}

// A keyEstimate is a key with the estimated bits that it leads to.
type keyEstimate struct {
	key     key
	total   int
	byShape [keyShapes]int
}

// chooseKeys sets the key of each shape. It first finds the best common key,
// because shapes predict each other only if their keys agree. Then each shape may
// change to the key that was best for itself.
func chooseKeys(shapes []shapePlan, sample []messageBuffer, sorter *sorter, interrupted func() error) error {
	s := keySearch{shapes: shapes[:min(len(shapes), keyShapes)], blocks: spread(sample, keyBlocks), sorter: sorter}
	for b := range s.blocks {
		s.blocks[b].count = min(s.blocks[b].count, keyMessages)
	}
	estimates, err := s.tryKeys(s.candidates(), interrupted)
	if err != nil {
		return err
	}
	common := slices.MinFunc(estimates, func(a, b keyEstimate) int { return a.total - b.total }).key
	setKeys(shapes, common)
	markRarelySame(shapes, s.blocks, sorter)

	least := s.measure().total
	for i := range s.shapes {
		own := slices.MinFunc(estimates, func(a, b keyEstimate) int { return a.byShape[i] - b.byShape[i] }).key
		if own == common {
			continue
		}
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

// candidates returns the keys that are worth an estimate: the empty one, and the
// most promising ones of each shape and width.
func (s *keySearch) candidates() []key {
	// Eight bytes suit a symbol, and two the low end of an instrument number.
	widths := [...]int{8, 2}
	var scores [keyShapes][len(widths)][searchWidth]int
	for b := range s.blocks {
		s.sorter.sort(&s.blocks[b], s.shapes) // All keys are still empty, and so the same.
		for i, p := range s.shapes {
			e, end := excerpt{buf: s.blocks[b].buf, members: s.sorter.groups[i][keySame]}, min(p.width(), searchWidth)
			for w, width := range widths {
				for offset := 0; offset+width <= end; offset++ {
					scores[i][w][offset] += e.estimateGain(key{offset, width}, end)
				}
			}
		}
	}
	keys := []key{{}} // the empty key
	for i := range s.shapes {
		for w, byOffset := range scores[i] {
			// Keys with equal scores usually differ only in constant bytes.
			ranking := slices.Compact(slices.Sorted(slices.Values(byOffset[:])))
			slices.Reverse(ranking)
			for _, score := range ranking[:min(len(ranking), candidatesPerShape[i])] {
				k := key{slices.Index(byOffset[:], score), widths[w]}
				// A candidate must gain something, and more than half as much as the best one.
				if score > ranking[0]/2 && score > 0 && !slices.Contains(keys, k) {
					keys = append(keys, k)
				}
			}
		}
	}
	return keys
}

// estimateGain estimates the gain of a key. It counts the bytes that match the last member
// with that key, minus those that match the previous member. It reads only the
// first end bytes of some members.
func (e *excerpt) estimateGain(k key, end int) (score int) {
	const slotBits, every = 12, 8    // Only every eighth member is compared.
	var lastOf [1 << slotBits]uint32 // by the hash of a key: the position of the last member with it
	var gains [searchWidth]int       // by offset
	for row := range e.members {
		m := &e.members[row]
		value := k.value(e.buf, int(m.body))
		last := &lastOf[hash(value, slotBits)]
		// The key matters only if its last member is not the previous one anyway. The last test rules out a collision of hashes.
		if row%every == 0 && *last != m.referenceAt[lastOfShape] && k.value(e.buf, int(*last)) == value {
			score-- // The number of the key takes about a byte.
			withKey, without := e.buf[*last:], e.buf[m.referenceAt[lastOfShape]:]
			for i, b := range e.buf[m.body:][:end] {
				gains[i] += int(bit(b == withKey[i])) - int(bit(b == without[i]))
			}
		}
		*last = m.body
	}
	for _, gain := range gains {
		score += max(gain, 0) // A column that loses would use another reference.
	}
	return score
}

// tryKeys gives each key in turn to all shapes.
func (s *keySearch) tryKeys(keys []key, interrupted func() error) (estimates []keyEstimate, err error) {
	for _, k := range keys {
		if err := interrupted(); err != nil {
			return nil, err
		}
		setKeys(s.shapes, k)
		t := s.measure()
		t.key = k
		estimates = append(estimates, t)
	}
	return estimates, nil
}

// setKeys gives k to all shapes that are wide enough, and the empty key to the others.
func setKeys(shapes []shapePlan, k key) {
	for i := range shapes {
		shapes[i].key = k
		if k.offset+k.width > shapes[i].width() {
			shapes[i].key = key{}
		}
	}
}

// markRarelySame marks the shapes whose group keySame would be too small to pay for its rules. The sorter puts those messages
// into keyKnown.
func markRarelySame(shapes []shapePlan, blocks []messageBuffer, s *sorter) {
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
func (s *keySearch) measure() (t keyEstimate) {
	for b := range s.blocks {
		for i, size := range s.estimateBlock(b) {
			t.byShape[i] += size
			t.total += size
		}
	}
	return t
}

// estimateBlock returns the bits of each shape in block b.
func (s *keySearch) estimateBlock(b int) (sizes [keyShapes]int) {
	s.sorter.sort(&s.blocks[b], s.shapes)
	for i, p := range s.shapes {
		var states histogram
		for state, members := range s.sorter.groups[i] {
			states[state] = uint32(len(members))
			e := newExcerpt(&s.blocks[b], members, keySampleSize)
			sizes[i] += groupBits(e, keyState(state), min(p.width(), searchWidth))
		}
		stateBits, _ := states.bits()
		sizes[i] += stateBits
	}
	return sizes
}

// groupBits estimates the size of a group if each column is predicted by the earlier message that suits it best. It ignores
// the further gain from splitting columns.
func groupBits(e excerpt, state keyState, width int) (total int) {
	if e.groupSize < minMessages { // The group is too small for an estimate.
		const typicalBitsPerByte = 3
		return e.groupSize * width * typicalBitsPerByte
	}
	if state == keyKnown { // These messages also store the number of their key.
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
