package ndjson

import (
	"bytes"
	"encoding/base64"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// fast reads a line that has exactly the form that Append writes, and returns
// false for any other. It is about five times as fast as parse.
func fast(b []byte) (m Message, ok bool) {
	var n uint64
	if b, ok = cut(b, `{"seq":`); !ok {
		return m, false
	}
	if n, b, ok = number(b, 19); !ok {
		return m, false
	}
	m.Seq = moldcast.Seq(n)
	if b, ok = cut(b, `,"time":`); !ok {
		return m, false
	}
	if m.Time, b, ok = fastTime(b); !ok {
		return m, false
	}
	m.Arrival = m.Time
	if rest, has := cut(b, `,"arrival":`); has {
		if m.Arrival, b, ok = fastTime(rest); !ok {
			return m, false
		}
	}
	if rest, has := cut(b, `,"line":`); has {
		if n, b, ok = number(rest, 3); !ok || n > 255 {
			return m, false
		}
		m.Line = uint8(n)
	}
	if b, ok = cut(b, `,"flags":[`); !ok {
		return m, false
	}
	rest, repaired := cut(b, `"repaired"`)
	if repaired {
		m.Flags, b = moldcast.Repaired, rest
		if rest, has := cut(b, `,"more"`); has {
			m.More, b = true, rest
		}
	} else if rest, has := cut(b, `"more"`); has {
		m.More, b = true, rest
	}
	if b, ok = cut(b, `],"data":"`); !ok {
		return m, false
	}
	text := bytes.TrimSuffix(b, []byte(`"}`))
	if len(text) != len(b)-2 {
		return m, false
	}
	m.Data = make([]byte, base64.StdEncoding.DecodedLen(len(text)))
	k, err := base64.StdEncoding.Decode(m.Data, text)
	m.Data = m.Data[:k]
	return m, err == nil && !bytes.ContainsAny(text, "\r\n")
}

func cut(b []byte, lead string) ([]byte, bool) {
	if len(b) < len(lead) || string(b[:len(lead)]) != lead {
		return b, false
	}
	return b[len(lead):], true
}

// number reads a decimal number of up to most digits, without leading zeros.
func number(b []byte, most int) (n uint64, rest []byte, ok bool) {
	i := 0
	for i < len(b) && b[i] >= '0' && b[i] <= '9' {
		if i == most {
			return 0, b, false
		}
		n = 10*n + uint64(b[i]-'0')
		i++
	}
	return n, b[i:], i == 1 || i > 0 && b[0] != '0'
}

// fastTime reads a time or null.
func fastTime(b []byte) (moldcast.Stamp, []byte, bool) {
	if rest, ok := cut(b, "null"); ok {
		return 0, rest, true
	}
	if len(b) == 0 || b[0] != '"' {
		return 0, b, false
	}
	end := bytes.IndexByte(b[1:], '"')
	if end < 0 || bytes.IndexByte(b[1:1+end], '\\') >= 0 {
		return 0, b, false
	}
	t, err := time.Parse(time.RFC3339Nano, string(b[1:1+end]))
	if y := t.Year(); err != nil || y <= 1678 || y >= 2262 {
		return 0, b, false
	}
	s := moldcast.StampOf(t)
	return s, b[end+2:], s != 0 // parse reports the error for 0.
}
