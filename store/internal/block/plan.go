package block

import "github.com/moldtape/moldtape/moldcast"

// A Plan says how the messages of a feed are best predicted. A block stores only the differences to these predictions, so a
// good plan makes it small, and a bad one is still correct. [Sample.Learn] makes one.
//
// For each frequent shape of message, the Plan names a key, and has a rule for each byte. Those bytes are stored in columns.
// The messages of other shapes are stored whole, as rows. The zero Plan stores all messages as rows.
type Plan struct {
	shapes  []shapePlan
	clock   clock // the timestamp within the messages, which predicts the times of the packets
	inParts bool  // the messages are CME's packets, which are cut into parts; the shapes are those of the parts
}

// HasColumns reports whether any shape is stored in columns.
func (p Plan) HasColumns() bool { return len(p.shapes) > 0 }

const (
	maxShapes = 48

	// The decoder restores a message in words of 8 bytes. With minLength, a word of an
	// earlier message never reaches into the word that it predicts.
	minLength = wordSize - moldcast.LengthSize
	maxLength = 255

	// bodyOffset is the offset of the body in a framed message. The body is what
	// follows the length and the type.
	bodyOffset = moldcast.LengthSize + 1
)

// Messages with the same length and first byte have the same shape. On most
// feeds they have the same fields at the same offsets.
type shape struct{ length, kind uint8 }

// width is the number of bytes in the body.
func (s shape) width() int { return int(s.length) - 1 }

// words is the number of words that cover the body.
func (s shape) words() int { return (s.width() + wordSize - 1) / wordSize }

// A shapePlan says how the messages of one shape are stored.
type shapePlan struct {
	shape
	key        key
	rarelySame bool              // keySame is not worth a group, so keyKnown replaces it
	rules      [keyStates][]rule // one for each byte of the body
}

// A key is the part of the body that says what a message is about, usually the
// instrument. Its width is at most wordSize.
type key struct{ offset, width int }

// value returns the key of the message whose body begins at buf[body].
func (k key) value(buf []byte, body int) uint64 {
	return word(buf, body+k.offset) & (1<<uint(8*k.width) - 1)
}

// keyState says whether a key has occurred before in the block. The messages of
// one shape and one state form a group.
type keyState uint8

const (
	keyNew   keyState = iota
	keyKnown          // its number is stored with the message
	keySame           // as in the previous message
	keyStates
)

// A rule says how one byte of the body is stored for the messages of a group.
type rule struct {
	reference reference

	// splitBy is the distance to an earlier column, or 0. This column is then stored in two parts, which compress better: the
	// messages whose byte in that column is 0, and the others.
	splitBy uint8
}

// A reference is an earlier message. A byte is stored as the difference to the
// byte at the same offset there.
type reference uint8

const (
	noReference       reference = iota // the byte is stored as it is
	previous                           // suits a timestamp
	lastOfShape                        // suits a counter
	lastOfKey                          // suits an order number
	lastOfKeyAndShape                  // suits a price
	references
)
