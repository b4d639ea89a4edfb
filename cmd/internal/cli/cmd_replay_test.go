package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// recordedDay is when the recordings of these tests begin.
var recordedDay = time.Date(2026, 3, 2, 10, 0, 0, 0, time.UTC)

// recordSeconds stores one message per second from recordedDay on, except those in skip.
func recordSeconds(t *testing.T, name string, first, last moldcast.Seq, skip moldcast.Range) (*store.Archive, store.Ref) {
	t.Helper()
	a, err := store.OpenWriter(t.TempDir(), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	s, err := moldcast.ParseSession(name)
	if err != nil {
		t.Fatal(err)
	}
	w, err := a.Record(store.Ref{Channel: "default", Session: s, Take: 1})
	if err != nil {
		t.Fatal(err)
	}
	for q := first; q <= last; q++ {
		if skip.Contains(q) {
			continue
		}
		b := moldcast.AppendMessage(nil, fmt.Appendf(nil, "message %d", q))
		at := moldcast.StampOf(recordedDay.Add(time.Duration(q-first) * time.Second))
		if _, err := w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(b, 1), Time: at, Arrival: at}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return a, w.Ref()
}

// The recording starts late and has a hole.
func TestReplayRangeIsExactAtBothEnds(t *testing.T) {
	t.Parallel()
	a, ref := recordSeconds(t, "TAPE", 484311999, 484312098, moldcast.Range{First: 484312009, Next: 484312019}) // at 10:00:10..19
	const first = moldcast.Seq(484311999)
	at := func(text string) span.Time {
		parsed, _ := span.ParseTime(text)
		return parsed
	}
	end := func(text string) span.End {
		parsed, _ := config.ParseEnd(text)
		return parsed
	}
	tests := []struct {
		name  string
		flags RangeFlags
		want  moldcast.Range // relative to first; zero if nothing is selected
		note  string
	}{
		{"everything", RangeFlags{}, moldcast.Range{First: 0, Next: 100}, ""},
		{"both sequences inclusive", RangeFlags{FromSeq: 484312001, ToSeq: 484312003}, moldcast.Range{First: 2, Next: 5}, ""},
		{"one message", RangeFlags{FromSeq: 484312001, ToSeq: 484312001}, moldcast.Range{First: 2, Next: 3}, ""},
		{"below the retained start", RangeFlags{FromSeq: 1, ToSeq: 484311999}, moldcast.Range{First: 0, Next: 1}, "begins at 484311999"},
		{"beyond the head", RangeFlags{ToSeq: 18446744073709551614}, moldcast.Range{First: 0, Next: 100}, ""},
		{"all beyond the head", RangeFlags{FromSeq: 484312099}, moldcast.Range{}, ""},
		{"all below the start", RangeFlags{ToSeq: 484311998}, moldcast.Range{}, ""},
		{"exactly at a message", RangeFlags{FromTime: at("10:00:02"), ToTime: end("10:00:05")}, moldcast.Range{First: 2, Next: 5}, ""},
		{"just after a message", RangeFlags{FromTime: at("10:00:02.000000001"), ToTime: end("10:00:05.000000001")}, moldcast.Range{First: 3, Next: 6}, ""},
		{"just before a message", RangeFlags{FromTime: at("10:00:01.999999999"), ToTime: end("10:00:04.999999999")}, moldcast.Range{First: 2, Next: 5}, ""},
		{"RFC 3339, another zone", RangeFlags{FromTime: at("2026-03-02T12:00:02+02:00")}, moldcast.Range{First: 2, Next: 100}, ""},
		{"a length from a time", RangeFlags{FromTime: at("10:00:01.5"), ToTime: end("+3s")}, moldcast.Range{First: 2, Next: 5}, ""},
		{"a length from a message", RangeFlags{FromSeq: 484312001, ToTime: end("+3s")}, moldcast.Range{First: 2, Next: 5}, ""},
		{"a length from the start", RangeFlags{ToTime: end("+3s")}, moldcast.Range{First: 0, Next: 3}, ""},
		{"into the hole", RangeFlags{FromTime: at("10:00:12"), ToTime: end("10:00:22")}, moldcast.Range{First: 10, Next: 22}, ""},
		{"out of the hole", RangeFlags{ToTime: end("10:00:12")}, moldcast.Range{First: 0, Next: 20}, ""},
		{"before the start", RangeFlags{FromTime: at("09:00:00")}, moldcast.Range{First: 0, Next: 100}, "skips no message"},
		{"after the end", RangeFlags{FromTime: at("10:30:00")}, moldcast.Range{}, ""},
		{"to before the start", RangeFlags{ToTime: end("09:00:00")}, moldcast.Range{}, ""},
		{"to after the end", RangeFlags{ToTime: end("2027-01-01T00:00:00Z")}, moldcast.Range{First: 0, Next: 100}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var stderr bytes.Buffer
			e := testEnv(t, "", io.Discard)
			e.stderr = term.NewStderr(&stderr)
			e.stderr.WaitUntil = t.Context()
			c := &replayCommand{env: e, RangeFlags: tt.flags, Group: []replay.Destination{{Addr: lineA}}}
			spans, err := c.selectSpans(a, []string{ref.String()})
			if err != nil {
				t.Fatal(err)
			}
			streams, err := c.streamsOf(spans)
			if tt.want.Empty() && errors.Is(err, errNothingSelected) {
				return
			}
			want := moldcast.Range{First: first + tt.want.First, Next: first + tt.want.Next}
			if err != nil || streams[0].Range != want {
				t.Fatalf("got %v, %v; want %v", streams, err, want)
			}
			if !strings.Contains(stderr.String(), tt.note) || tt.note == "" && stderr.Len() > 0 {
				t.Errorf("stderr %q, want %q", stderr.String(), tt.note)
			}
		})
	}
}

func TestReplayOfAVenueExplainsWhatItCannotDo(t *testing.T) {
	t.Parallel()
	a, ref := recordSeconds(t, "20260302", 1, 3, moldcast.Range{})
	w, err := a.Record(ref)
	if err != nil {
		t.Fatal(err)
	}
	w.SetFeed(moldcast.Feed{Name: "cme-mdp3"})
	if err := errors.Join(w.Close(), a.Close()); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"--as-session X":                   "--as-session needs MoldUDP64",
		"--set packets=repack":             "add --as moldudp64",
		"--symbol ES":                      "cannot be cut down to symbols",
		"--symbol ES --as-received":        "want no --symbol",
		"--source recorded":                "want --interface NAME",
		"--source recorded --interface lo": "has no stored IPv4 sender",
		"--source 10.1.1.1 --interface lo": "want multicast groups",
		"--source 10.1.1.1:5000":           "without a port",
		"--loop always":                    "or forever",
		"--rate 10MBps":                    "200kpps or 1Gbit",
		"--as-received":                    "record_lines=true",
		"--as-received --as moldudp64":     "sends the lines unchanged",
	} {
		code, _, stderr := runCLI(t, a.Dir(), strings.Fields("replay 20260302 --group 127.0.0.1:9 "+args)...)
		if code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("%s: code %d, %q; want %q", args, code, stderr, want)
		}
	}
}

// Exit code 1 would say that the handler has failed.
func TestConformanceRefusesAFileWithoutMessages(t *testing.T) {
	t.Parallel()
	for name, file := range map[string]string{
		"no packet":   captureFile(t, "empty.pcap"),
		"a heartbeat": captureFile(t, "idle.pcap", dataOf("S", lineA, 1, 1, 0, "")),
	} {
		if code, _, errs := runCLI(t, "", "conformance", file, "--", "true"); code != exitUsage {
			t.Errorf("%s: exit %d: %s", name, code, errs)
		}
	}
}
