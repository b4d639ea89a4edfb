package capfile

import (
	"bytes"
	"encoding/base64"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// parseFast reads a line that has exactly the form that appendNDJSON writes, and returns
// false for any other. It is about five times as fast as parseLine.
func parseFast(b []byte) (m Message, ok bool) {
	s := scanner{rest: b}
	s.require(`{"seq":`)
	m.Seq = moldcast.Seq(s.number(19))
	s.require(`,"time":`)
	m.Time = s.time()
	m.Arrival = m.Time
	if s.skip(`,"arrival":`) {
		m.Arrival = s.time()
	}
	if s.skip(`,"line":`) {
		line := s.number(3)
		if line > 255 {
			return m, false
		}
		m.Line = uint8(line)
	}
	s.require(`,"flags":[`)
	if s.skip(`"repaired"`) {
		m.Flags = moldcast.Repaired
		m.More = s.skip(`,"more"`)
	} else {
		m.More = s.skip(`"more"`)
	}
	s.require(`],"data":"`)
	text, closed := bytes.CutSuffix(s.rest, []byte(`"}`))
	if s.failed || !closed {
		return m, false
	}
	m.Data = make([]byte, base64.StdEncoding.DecodedLen(len(text)))
	n, err := base64.StdEncoding.Decode(m.Data, text)
	m.Data = m.Data[:n]
	return m, err == nil && !bytes.ContainsAny(text, "\r\n")
}

// A scanner reads a line from left to right. Once it has failed, its results are meaningless.
type scanner struct {
	rest   []byte
	failed bool
}

// skip passes text if it comes next, and reports whether it did.
func (s *scanner) skip(text string) bool {
	if len(s.rest) < len(text) || string(s.rest[:len(text)]) != text {
		return false
	}
	s.rest = s.rest[len(text):]
	return true
}

func (s *scanner) require(text string) {
	if !s.skip(text) {
		s.failed = true
	}
}

// number reads a decimal number of up to most digits, without leading zeros.
func (s *scanner) number(most int) (n uint64) {
	b, digits := s.rest, 0
	for digits < len(b) && b[digits] >= '0' && b[digits] <= '9' {
		n = 10*n + uint64(b[digits]-'0')
		digits++
	}
	if digits == 0 || digits > most || digits > 1 && b[0] == '0' {
		s.failed = true
	}
	s.rest = b[digits:]
	return n
}

// time reads a time or null.
func (s *scanner) time() moldcast.Stamp {
	if s.skip("null") {
		return 0
	}
	s.require(`"`)
	end := bytes.IndexByte(s.rest, '"')
	if s.failed || end < 0 || bytes.IndexByte(s.rest[:end], '\\') >= 0 {
		s.failed = true
		return 0
	}
	t, err := time.Parse(time.RFC3339Nano, string(s.rest[:end]))
	s.rest = s.rest[end+1:]
	stamp := moldcast.StampOf(t)
	// The function parseLine reports why such a time is refused.
	if year := t.Year(); err != nil || year <= 1678 || year >= 2262 || stamp == 0 {
		s.failed = true
	}
	return stamp
}
