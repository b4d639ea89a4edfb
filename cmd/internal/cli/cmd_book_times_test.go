package cli

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// topsQuote returns a packet that is sent at a whole second, with a quote of that size.
func topsQuote(second int, symbol string, timeError time.Duration) dgram {
	le := binary.LittleEndian
	sent := moldcast.Stamp(time.Duration(second) * time.Second)
	quote := le.AppendUint64([]byte{'Q', 0}, uint64(t0+sent+moldcast.Stamp(timeError)))
	quote = le.AppendUint32(append(quote, symbol+"     "...), uint32(second))
	quote = append(le.AppendUint64(quote, 10_000), make([]byte, 12)...)
	return iexOf(1, sent, second, string(quote))
}

// AAA has quotes at the even seconds, and BBB at the odd ones. That of second 6 is changed.
func TestBookAndSamplesDoubtTheSameMoments(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		sixth        []dgram
		at           time.Duration
		symbol, want string // size and status
	}{
		"right":                          {[]dgram{topsQuote(6, "AAA", 0)}, 6300 * ms, "AAA", "6,,0,ok"},
		"far ahead":                      {[]dgram{topsQuote(6, "AAA", time.Hour)}, 6300 * ms, "AAA", "6,,0,degraded"},
		"after the next message":         {[]dgram{topsQuote(6, "AAA", time.Hour)}, 7000 * ms, "AAA", "6,,0,ok"},
		"before the time that it claims": {[]dgram{topsQuote(6, "AAA", -3000*ms)}, 2500 * ms, "AAA", "2,,0,ok"},
		"far back":                       {[]dgram{topsQuote(6, "AAA", -3000*ms)}, 4500 * ms, "AAA", "6,,0,degraded"},
		"far back, and near":             {[]dgram{topsQuote(6, "AAA", -3000*ms)}, 5500 * ms, "AAA", "6,,0,degraded"},
		"lost, and perhaps late":         {nil, 4900 * ms, "AAA", "4,,0,degraded"},
		"lost after its next":            {nil, 4900 * ms, "BBB", "3,,0,ok"},
	} {
		t.Run(name, func(t *testing.T) {
			var packets []dgram
			for second := 1; second < 10; second++ {
				packets = append(packets, topsQuote(second, []string{"AAA", "BBB"}[second%2], 0))
			}
			archive := importOf(t, slices.Replace(packets, 5, 6, c.sixth...)...)
			at := t0.Time().Add(c.at).UTC()
			from := at.Format(time.RFC3339Nano)
			to := at.Add(1).Format(time.RFC3339Nano)
			sample, _ := mustExit(t, 0, archive, "export", "latest", "-o", "-", "--what", "book", "--allow-holes",
				"--symbol", c.symbol, "--every", "100ms", "--from-time", from, "--to-time", to)
			wantMatch(t, sample, ","+c.want+`\n\z`)
			look, _ := mustExit(t, 0, archive, "book", "latest", "--symbol", c.symbol, "--at", from, "--json")
			wantMatch(t, look, `(?s)"status": ?"`+c.want[len("6,,0,"):]+`".*"size": ?`+c.want[:1])
		})
	}
}
