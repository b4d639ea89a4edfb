package capfile

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file reads and writes messages as JSON, with one object on each line:
//
//	{"seq":7,"time":"2016-09-13T20:50:31.523595Z","arrival":"…","line":1,"flags":["repaired"],"data":"AAEC"}
//
//	seq      the sequence number
//	time     the time for a replay, in RFC 3339; null if it is unknown
//	arrival  when the message was received; omitted if it equals time
//	line     the network line (copy of the feed) that delivered it; 255 is a retransmission, and 0 is omitted
//	flags    "repaired" if it answered a request; "more" if the next message is in the same packet
//	data     the message in standard base64
//
// The NDJSONReader requires only data, and ignores unknown fields. It restores everything that appendNDJSON wrote.

// A Message is the content of one JSON object.
type Message struct {
	Seq     moldcast.Seq // 0 if the object has none
	Time    moldcast.Stamp
	Arrival moldcast.Stamp
	Line    uint8
	Flags   moldcast.PieceFlags
	More    bool // The next message is in the same packet.
	Data    []byte
}

// appendNDJSON appends m as one line.
func appendNDJSON(dst []byte, m Message) []byte {
	dst = append(dst, `{"seq":`...)
	dst = strconv.AppendUint(dst, uint64(m.Seq), 10)
	dst = append(dst, `,"time":`...)
	dst = appendTime(dst, m.Time)
	if m.Arrival != m.Time {
		dst = append(dst, `,"arrival":`...)
		dst = appendTime(dst, m.Arrival)
	}
	if m.Line != 0 {
		dst = append(dst, `,"line":`...)
		dst = strconv.AppendUint(dst, uint64(m.Line), 10)
	}
	dst = append(dst, `,"flags":[`...)
	if m.Flags&moldcast.Repaired != 0 {
		dst = append(dst, `"repaired"`...)
	}
	if m.More {
		if m.Flags&moldcast.Repaired != 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, `"more"`...)
	}
	dst = append(dst, `],"data":"`...)
	dst = base64.StdEncoding.AppendEncode(dst, m.Data)
	return append(dst, "\"}\n"...)
}

func appendTime(dst []byte, s moldcast.Stamp) []byte {
	if s == 0 {
		return append(dst, "null"...)
	}
	dst = append(dst, '"')
	dst = s.Time().AppendFormat(dst, time.RFC3339Nano)
	return append(dst, '"')
}

// BOM is the byte order mark that some programs put at the start of UTF-8.
const BOM = "\xef\xbb\xbf"

// maxLine bounds a line. It is enough for the longest message in base64.
const maxLine = 256 << 10

// The faults of a line, apart from invalid JSON.
var (
	errLineTooLong = errors.New("the line is longer than 256 KiB")
	errNoData      = errors.New(`the field "data" is missing`)
	ErrTime        = errors.New("the time is outside the years 1679..2261")
	ErrTimeZero    = errors.New("the time 1970-01-01T00:00:00Z cannot be stored; omit it or use another")
)

// NDJSONReader reads lines.
type NDJSONReader struct {
	br       *bufio.Reader
	pos, end int64 // byte positions of the last line of text
	line     int64
}

// NewNDJSONReader returns a NDJSONReader of r.
func NewNDJSONReader(r io.Reader) *NDJSONReader {
	return &NDJSONReader{br: bufio.NewReaderSize(r, maxLine)}
}

// Pos returns the byte position and the number of the line that Next has last read or refused.
func (r *NDJSONReader) Pos() (pos, line int64) { return r.pos, r.line }

type jsonLine struct {
	Seq     uint64          `json:"seq"`
	Time    json.RawMessage `json:"time"`
	Arrival json.RawMessage `json:"arrival"`
	Line    uint8           `json:"line"`
	Flags   []string        `json:"flags"`
	Data    *string         `json:"data"`
}

// wantedTypes holds the error for a field of the wrong type, by its name. Those of package json would name Go types.
var wantedTypes = map[string]string{
	"":      `the line is not a JSON object; want {"seq":…,"data":…}`,
	"seq":   "seq: want a whole number, 1 to 18446744073709551614",
	"line":  "line: want a whole number, 0 to 255",
	"flags": `flags: want a list of "repaired" and "more"`,
	"data":  "data: want a string of standard base64, with its padding",
}

// Next returns the next message, and skips empty lines. It ends with io.EOF.
func (r *NDJSONReader) Next() (Message, error) {
	for {
		b, err := r.br.ReadSlice('\n')
		r.pos = r.end
		r.end += int64(len(b))
		r.line++
		text := bytes.TrimSpace(bytes.TrimPrefix(b, []byte(BOM)))
		isWhole := err == nil || err == io.EOF // The last line needs no newline.
		switch {
		case err == bufio.ErrBufferFull:
			return Message{}, errLineTooLong
		case isWhole && len(text) > 0:
			return parseLine(text)
		case err != nil:
			return Message{}, err
		}
	}
}

func parseLine(b []byte) (m Message, err error) {
	var w jsonLine
	err = json.Unmarshal(b, &w)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		field, _, _ := strings.Cut(wrong.Field, ".")
		return Message{}, errors.New(wantedTypes[strings.ToLower(field)])
	}
	if err != nil {
		return Message{}, fmt.Errorf("invalid JSON: %w", err)
	}
	if w.Data == nil {
		return Message{}, errNoData
	}
	m = Message{Seq: moldcast.Seq(w.Seq), Line: w.Line}
	m.Data, err = base64.StdEncoding.DecodeString(*w.Data)
	if err != nil {
		return Message{}, errors.New(wantedTypes["data"])
	}
	m.Time, err = parseStamp("time", w.Time)
	if err != nil {
		return Message{}, err
	}
	m.Arrival = m.Time
	if len(w.Arrival) > 0 {
		m.Arrival, err = parseStamp("arrival", w.Arrival)
		if err != nil {
			return Message{}, err
		}
	}
	for _, name := range w.Flags {
		switch name {
		case "repaired":
			m.Flags |= moldcast.Repaired
		case "more":
			m.More = true
		default:
			return Message{}, fmt.Errorf("unknown flag %q", name)
		}
	}
	return m, nil
}

func parseStamp(field string, v json.RawMessage) (moldcast.Stamp, error) {
	if len(v) == 0 || string(v) == "null" {
		return 0, nil
	}
	var text string
	_ = json.Unmarshal(v, &text) // Another type leaves it empty.
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, fmt.Errorf("%s is %.40s: want RFC 3339, like 2016-09-13T20:50:31.523595Z", field, v)
	}
	if y := t.Year(); y <= 1678 || y >= 2262 { // Nanoseconds since 1970 must fit into an int64.
		return 0, ErrTime
	}
	s := moldcast.StampOf(t)
	if s == 0 {
		return 0, ErrTimeZero // A Stamp of 0 means that the time is unknown.
	}
	return s, nil
}
