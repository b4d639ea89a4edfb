package live

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/book"
)

// Three bytes of JSON can become hundreds in memory. So a relay limits weights,
// which estimate the bytes that the decoded values need until they are sent on.
const (
	maxFrameWeight = 64 << 20 // also of all frames that wait
	maxValueWeight = 16 << 20 // The snapshot of the deepest book fits.
	updateWeight   = 256
	tradeWeight    = 512
	changeWeight   = 24

	maxWordBytes = 16   // of a state, a status or a kind
	maxTextBytes = 1024 // of a fault or the name of a recording
)

var (
	errTooLarge = errors.New("a frame is too large")
	errNoFrame  = errors.New("a message is not a frame of moldtape")
	errZone     = errors.New("a time is not in UTC") // JSON reads zones that it cannot write.
)

// A receivedFrame has pointers, because a growing list of values would be copied many times.
type receivedFrame struct {
	number uint64
	header Header
	books  []*Update
	trades []*book.Trade
	weight int
}

// A frameDecoder decodes and checks one update or trade at a time.
type frameDecoder struct {
	json    *json.Decoder
	input   scale
	frame   *receivedFrame
	reserve func(weight int) error
}

// A scale weighs the text of a value before it is decoded. Each comma may begin a Change.
type scale struct {
	text   io.Reader
	weight int
}

func (s *scale) Read(buf []byte) (int, error) {
	const readAhead = 16 << 10 // This much of the next value may escape its weighing.
	if s.weight > maxValueWeight {
		return 0, errTooLarge
	}
	n, err := s.text.Read(buf[:min(len(buf), readAhead)])
	s.weight += n + changeWeight*bytes.Count(buf[:n], []byte{','})
	return n, err
}

// decodeFrame calls reserve for all weight that it adds to the frame.
func decodeFrame(text io.Reader, reserve func(weight int) error) (*receivedFrame, error) {
	f := new(receivedFrame)
	d := &frameDecoder{input: scale{text: text}, frame: f, reserve: reserve}
	d.json = json.NewDecoder(&d.input)
	if err := d.each('{', d.field); err != nil {
		return nil, err
	}
	if len(f.header.Recording) > maxTextBytes || len(f.header.State) > maxWordBytes {
		return nil, errNoFrame
	}
	return f, nil
}

// each decodes the elements of an object or a list. Null has none.
func (d *frameDecoder) each(opening json.Delim, element func() error) error {
	token, err := d.json.Token()
	if err != nil || token == nil {
		return err
	}
	if token != opening {
		return errNoFrame
	}
	for d.json.More() {
		d.input.weight = 0
		if err := element(); err != nil {
			return err
		}
	}
	_, err = d.json.Token()
	return err
}

func (d *frameDecoder) field() error {
	name, err := d.json.Token()
	if err != nil {
		return err
	}
	switch name {
	case "frame":
		return d.json.Decode(&d.frame.number)
	case "recording":
		return d.json.Decode(&d.frame.header.Recording)
	case "seq":
		return d.json.Decode(&d.frame.header.Seq)
	case "state":
		return d.json.Decode(&d.frame.header.State)
	case "books":
		return d.each('[', d.update)
	case "trades":
		return d.each('[', d.trade)
	}
	return d.json.Decode(new(json.RawMessage))
}

func (d *frameDecoder) update() error {
	u := new(Update)
	if err := d.json.Decode(u); err != nil {
		return err
	}
	if err := checkItem(u.Symbol, string(u.Status), u.Time); err != nil {
		return err
	}
	if slices.Contains(u.Bids, Change{}) || slices.Contains(u.Asks, Change{}) {
		return errNoFrame // A change has a message, and a level of a snapshot has a size.
	}
	if len(u.Fault) > maxTextBytes {
		u.Fault = strings.ToValidUTF8(u.Fault[:maxTextBytes], "") + "…"
	}
	d.frame.books = append(d.frame.books, u)
	return d.addWeight(updateWeight + len(u.Fault) + changeWeight*(cap(u.Bids)+cap(u.Asks)))
}

func (d *frameDecoder) trade() error {
	t := new(book.Trade)
	if err := d.json.Decode(t); err != nil {
		return err
	}
	if err := checkItem(t.Symbol, string(t.Kind), t.Time); err != nil {
		return err
	}
	d.frame.trades = append(d.frame.trades, t)
	return d.addWeight(tradeWeight)
}

// checkItem checks an update with its status, or a trade with its kind.
func checkItem(symbol, word string, t time.Time) error {
	switch {
	case t.Location() != time.UTC:
		return errZone
	case len(symbol) > maxSymbolBytes, word == "", len(word) > maxWordBytes:
		return errNoFrame
	}
	return nil
}

func (d *frameDecoder) addWeight(weight int) error {
	d.frame.weight += weight
	if d.frame.weight > maxFrameWeight {
		return errTooLarge
	}
	return d.reserve(weight)
}
