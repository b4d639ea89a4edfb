package fields_test

import (
	"bytes"
	"encoding/json"
	"regexp"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

func TestOddMessagesShowAllTheirBytes(t *testing.T) {
	const event = "S\x00\x00\x00\x01\x00\x00\x00\x00\x00\x02"
	const decoded = "S system_event locate=0 tracking=1 timestamp=00:00:00.000000002 event="
	p := fields.Printer{Protocol: fields.ITCH, Zone: time.FixedZone("", 3600)}
	for msg, want := range map[string]string{
		"":             `"" unknown length=0 hex=`,
		"\x1b[":        `\x1b unknown length=2 hex=1b5b`,
		"A1":           "A too_short length=2 hex=4131",
		event + "\n":   decoded + `\x0a`,
		event + "O123": decoded + "O extra=313233",
	} {
		if got := string(p.Append(nil, &fields.Message{Seq: 7, Time: 5, Data: []byte(msg)})); got != "7 1970-01-01T01:00:00.000000005+01:00 "+want+"\n" {
			t.Errorf("%q gives %q, want %q", msg, got, want)
		}
	}
}

func FuzzAnyMessageIsOnePlainLine(f *testing.F) {
	for code := range 256 {
		f.Add(append([]byte{byte(code)}, bytes.Repeat([]byte("\x1b\"\\\n\x9b \xff"), 12)...), uint8(code%40))
	}
	plain := regexp.MustCompile(`\A[ -~]+\n\z`)
	f.Fuzz(func(t *testing.T, whole []byte, cut uint8) {
		for _, protocol := range []*fields.Protocol{nil, fields.ITCH, fields.DEEP, fields.TOPS, fields.DEEPPlus, fields.PITCH, fields.Pillar} {
			for _, msg := range [][]byte{whole, whole[:min(len(whole), int(cut))]} {
				for _, isJSON := range []bool{false, true} {
					p := fields.Printer{Protocol: protocol, JSON: isJSON, Zone: time.UTC}
					line := p.Append(nil, &fields.Message{Data: msg, Repaired: true, Arrival: -1})
					if !plain.Match(line) || isJSON && !json.Valid(line) {
						t.Fatalf("%q gives %q", msg, line)
					}
				}
			}
		}
	})
}
