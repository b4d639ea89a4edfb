package block

import (
	"encoding/binary"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file predicts each byte of a message from the byte at the same offset in an earlier message, its reference. The encoder
// stores the difference, which is mostly 0, and the decoder adds it back. A message has four references: the previous message,
// and the last one with its shape (length and type), with its key (the instrument), and with both.
//
// This is the inner loop of the codec, so it handles eight bytes at once, and has no branch for each byte.

// padding is the room before and after the messages of a messageBuffer. With it, the longest body (a message without its
// length and type) can be read at any position without passing the end.
const padding = maxLength + wordSize

// A messageBuffer holds the messages of a block, framed as on the wire:
//
//	| padding: zeros | length type body | length type body | … | padding: any bytes |
//
// A reference that does not exist has the position 0, so it predicts zeros. Bodies
// are read and written in whole words, so the last one needs room after it.
type messageBuffer struct {
	buf   []byte
	size  int // bytes of the messages
	count int
}

func (t *messageBuffer) add(m moldcast.Messages) {
	if t.buf == nil {
		t.buf = make([]byte, padding)
	}
	t.buf = append(t.buf[:padding+t.size], m.Framed()...)
	t.buf = slices.Grow(t.buf, padding)[:len(t.buf)+padding]
	t.size += len(m.Framed())
	t.count += m.Len()
}

func (t *messageBuffer) reset() { t.size, t.count = 0, 0 }

// framedSize returns the size of the message that begins b, with its length field.
func framedSize(b []byte) int { return moldcast.LengthSize + int(binary.BigEndian.Uint16(b)) }

// maxKeys bounds the history. Keys are numbered in order of appearance, modulo
// maxKeys.
const maxKeys = 1 << 13

// referencePositions says where the body of each reference of a message begins in messageBuffer.buf.
type referencePositions [references]uint32

// history finds the references of each message. The encoder and the decoder feed
// it the same messages, so they agree on every prediction.
type history struct {
	shapes int // their number
	keys   int // new keys so far
	key    int // the number of the current key

	// These are the positions of the last bodies: of any message, and by shape, by key number, and by both.
	previous      uint32
	ofShape       [maxShapes]uint32
	ofKey         []uint32
	ofKeyAndShape []uint32
}

// reset prepares h for a block with the given numbers of shapes and messages.
func (h *history) reset(shapes, messages int) {
	keys := min(messages, maxKeys)
	*h = history{shapes: shapes, ofKey: resized(h.ofKey, keys)[:0], ofKeyAndShape: resized(h.ofKeyAndShape, keys*shapes)[:0]}
}

// newKey makes the next number the current key.
func (h *history) newKey() {
	if h.keys < maxKeys {
		h.ofKey = append(h.ofKey, 0)
		h.ofKeyAndShape = append(h.ofKeyAndShape, make([]uint32, h.shapes)...)
	}
	h.key = h.keys % maxKeys
	h.keys++
}

// addMessage sets l to the references of a message with the current key. That message then becomes the reference of
// later ones.
func (h *history) addMessage(l *referencePositions, shape int, body uint32) {
	both := &h.ofKeyAndShape[h.key*h.shapes+shape]
	l[previous], h.previous = h.previous, body
	l[lastOfShape], h.ofShape[shape] = h.ofShape[shape], body
	l[lastOfKey], h.ofKey[h.key] = h.ofKey[h.key], body
	l[lastOfKeyAndShape], *both = *both, body
}

// A predictor predicts one word (eight bytes) of the body at once. The plan of the block has a rule for each byte, which names
// its reference. For each reference, the predictor has a mask of the bytes that use it.
type predictor [references]uint64

func appendPredictors(dst []predictor, rules []rule) []predictor {
	for i, r := range rules {
		if i%wordSize == 0 {
			dst = append(dst, predictor{})
		}
		dst[len(dst)-1][r.reference] |= 0xFF << (i % wordSize * 8)
	}
	return dst
}

// A window begins at the body of a message. Its fixed size lets the compiler omit
// the bounds checks for each word.
type window [padding]byte

func windowAt(buf []byte, at uint32) *window { return (*window)(buf[at : int(at)+padding]) }

func (w *window) word(offset uint8) uint64 { return binary.LittleEndian.Uint64(w[offset:]) }

// windows are the references of a message.
type windows struct{ previous, ofShape, ofKey, ofKeyAndShape *window }

func (l *referencePositions) windows(buf []byte) windows {
	return windows{windowAt(buf, l[previous]), windowAt(buf, l[lastOfShape]), windowAt(buf, l[lastOfKey]), windowAt(buf, l[lastOfKeyAndShape])}
}

// predict returns the expected word at an offset of the body.
func (p *predictor) predict(w windows, offset uint8) uint64 {
	return w.previous.word(offset)&p[previous] |
		w.ofShape.word(offset)&p[lastOfShape] |
		w.ofKey.word(offset)&p[lastOfKey] |
		w.ofKeyAndShape.word(offset)&p[lastOfKeyAndShape]
}

// subtract stores the differences between the body of the message m and its prediction. m has the positions in buf of that body
// and of its references, and there is one predictor for each word of the body.
func subtract(differences, buf []byte, m *member, predictors []predictor) {
	body, references := windowAt(buf, m.body), m.referenceAt.windows(buf)
	for i := range predictors {
		offset := uint8(i * wordSize)
		expected := predictors[i].predict(references, offset)
		putWord(differences, int(offset), subtractBytes(body.word(offset), expected))
	}
}

// add is the inverse of subtract: it writes the body of m. The last word may reach
// beyond the message, and the next message overwrites that.
func add(differences, buf []byte, m *member, predictors []predictor) {
	body, references := windowAt(buf, m.body), m.referenceAt.windows(buf)
	for i := range predictors {
		offset := uint8(i * wordSize)
		expected := predictors[i].predict(references, offset)
		putWord(body[:], int(offset), addBytes(word(differences, int(offset)), expected))
	}
}
