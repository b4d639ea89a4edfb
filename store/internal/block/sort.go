package block

import "github.com/moldtape/moldtape/moldcast"

const (
	// asRow is the group number of a message that is stored whole, as a row. Group i
	// has the number i+1.
	asRow = 0

	keySlotBits = 16 // the size of the hash table of keys, as a power of 2
)

// A member is a message in a group.
type member struct {
	body        uint32             // its position in messageBuffer.buf
	key         uint32             // the number of its key
	referenceAt referencePositions // the positions of the earlier messages that may predict it
}

// A sorter is the first step of compressing a block: it distributes the messages to groups, which are then stored column by
// column. The messages of a group have the same shape (length and first byte), and their key (usually the instrument) has the
// same state: new, known, or as in the previous message. Such messages are predicted by the same rules.
//
// The sorter also finds for each message the earlier ones that may predict it, its references. A message whose shape the Plan
// lacks remains a row.
type sorter struct {
	groups  [maxShapes][keyStates][]member
	groupOf []byte // the group number of each message
	rows    []byte // the messages without a group, framed

	history history                   // numbers the keys, and knows the last message of each key and shape
	shapeOf [maxLength + 1][256]uint8 // by length and type: the index of the shape plus 1

	// These two form a hash table without collision handling. A key that was
	// displaced counts as new, which costs only a few bytes.
	keySlots  [1 << keySlotBits]uint16 // by hash: the number of a key
	keyValues [maxKeys]uint64          // by number
}

// sort replaces the groups with those of t.
func (s *sorter) sort(t *messageBuffer, shapes []shapePlan) {
	s.groupOf, s.rows = resized(s.groupOf, t.count), s.rows[:0]
	s.history.reset(len(shapes), t.count)
	clear(s.keySlots[:]) // Old slots do no harm, but this fetches the table into the cache.
	for i, p := range shapes {
		s.shapeOf[p.length][p.kind] = uint8(i + 1)
		for state, members := range s.groups[i] {
			s.groups[i][state] = members[:0]
		}
	}
	at := padding // The first message follows the padding of the buffer.
	for i := range s.groupOf {
		size := framedSize(t.buf[at:])
		index := -1 // of the message's shape; -1 if the plan lacks it
		if length := size - moldcast.LengthSize; length <= maxLength {
			index = int(s.shapeOf[length][t.buf[at+moldcast.LengthSize]]) - 1
		}
		if index < 0 {
			s.groupOf[i] = asRow
			s.rows = append(s.rows, t.buf[at:at+size]...)
		} else {
			k, body := shapes[index].key, at+bodyOffset
			state := s.selectKey(k.value(t.buf, body))
			if shapes[index].rarelySame && state == keySame { // The plan has merged these two groups, because keySame is too small.
				state = keyKnown
			}
			s.groupOf[i] = byte(index*int(keyStates) + int(state) + 1)
			members := &s.groups[index][state]
			*members = append(*members, member{})
			m := &(*members)[len(*members)-1]
			m.body, m.key = uint32(body), uint32(s.history.key)
			s.history.addMessage(&m.referenceAt, index, m.body)
		}
		at += size
	}
	// The next call may have other shapes.
	for _, p := range shapes {
		s.shapeOf[p.length][p.kind] = 0
	}
}

// selectKey makes value the current key of the history.
func (s *sorter) selectKey(value uint64) keyState {
	h := &s.history
	slot := &s.keySlots[hash(value, keySlotBits)]
	switch number := int(*slot); {
	case number >= h.keys || s.keyValues[number] != value: // The slot is unused, or belongs to another key.
		h.newKey()
		*slot, s.keyValues[h.key] = uint16(h.key), value
		return keyNew
	case number == h.key:
		return keySame
	default:
		h.key = number
		return keyKnown
	}
}

// hash is Knuth's multiplicative hash, reduced to the given number of bits.
func hash(value uint64, bits uint) uint64 { return value * 0x9E3779B97F4A7C15 >> (64 - bits) }
