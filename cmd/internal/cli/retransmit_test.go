package cli

import (
	"errors"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

func TestVenueServersExplainWrongCommands(t *testing.T) {
	const replay, serve = "replay DAY --group 127.0.0.1:9 --retransmit-listen 127.0.0.1:0", "retransmit --listen 127.0.0.1:0"
	for feed, commands := range map[string]map[string]string{
		"memx": {
			replay:                               "add --as moldudp64",
			serve + " --feed memx --channel C":   "without --feed",
			serve + " --feed iex-tp --channel C": "is of the feed memx",
			serve + " --feed iex-tp":             "exactly one --channel",
			serve + " --session DAY":             "add --feed",
			serve + ",channel=1":                 "add --feed",
			"capture --line 127.0.0.1:0 --retransmit-listen 127.0.0.1:0,channel=1": "only in MoldUDP64",
		},
		"nyse-pillar": {
			replay:                    "add ,answers=",
			replay + " --as-received": "want no --retransmit-listen",
			replay + ",answers=239.255.0.9:9 --as moldudp64":                                "does not apply",
			replay + ",answers=239.255.0.9:9,login=a:secret":                                "the name of a file",
			replay + ",answers=239.255.0.9:9 --line-b 239.255.0.9:9 --interface lo":         "also a line",
			serve + ",answers=239.255.0.9:9 --feed nyse-pillar --channel C --session DAY@2": "lists the recordings",
		},
	} {
		a, ref := recordSeconds(t, "DAY", 1, 3, moldcast.Range{})
		w, err := a.Record(ref)
		if err != nil {
			t.Fatal(err)
		}
		w.Feed(moldcast.Feed{Name: feed})
		if err := errors.Join(w.Close(), a.Close()); err != nil {
			t.Fatal(err)
		}
		for command, want := range commands {
			code, _, stderr := runCLI(t, a.Dir(), strings.Fields(strings.Replace(command, " C", " "+ref.Channel, 1))...)
			if code == 0 || !strings.Contains(stderr, want) || strings.Contains(stderr, "secret") {
				t.Errorf("%s: code %d, %q; want %q", command, code, stderr, want)
			}
		}
	}
}
