package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

func TestVenueServersExplainWrongCommands(t *testing.T) {
	t.Parallel()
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
		w.SetFeed(moldcast.Feed{Name: feed})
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

func TestWrongAddressesShowNoPassword(t *testing.T) {
	t.Parallel()
	a, _ := recordSeconds(t, "DAY", 1, 3, moldcast.Range{})
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"capture --line 127.0.0.1:0 --request-server ", "capture --line 127.0.0.1:0 --set request_server=", "repair DAY --from ",
		"repair DAY --from tcp://", "retransmit --listen ", "replay DAY --group 127.0.0.1:9 --retransmit-listen ",
	} {
		for _, addr := range []string{
			"127.0.0.1:9,password=secret", "127.0.0.1:9,login=1:FIRM:secret,secret", "127.0.0.1:9,login=me:secret",
			"me:secret@127.0.0.1:9", "secret@127.0.0.1:9", "me:secret,secret@127.0.0.1:9", "127.0.0.1:9:secret",
		} {
			if code, _, stderr := runCLI(t, a.Dir(), strings.Fields(command+addr)...); code != 2 || strings.Contains(stderr, "secret") {
				t.Errorf("%s%s: code %d, %q", command, addr, code, stderr)
			}
		}
	}
}

func TestWrongRequestServersGetAdvice(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "node.yaml")
	if err := os.WriteFile(file, []byte("defaults:\n  request_server: [127.0.0.1:9,login=me:secret,secret]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const capture = "capture --line 127.0.0.1:0 --request-server 127.0.0.1:9"
	for command, want := range map[string]string{
		"config check " + file:             "in quotes",
		capture + ",answers=239.255.0.9:9": "add --feed NAME",
		capture + " --feed cboe-pitch":     "add ,answers=GROUP:PORT,login=FILE to",
	} {
		code, stdout, stderr := runCLI(t, t.TempDir(), strings.Fields(command)...)
		if out := stdout + stderr; code == 0 || !strings.Contains(out, want) || strings.Contains(out, "secret") {
			t.Errorf("%s: code %d, %q; want %q", command, code, out, want)
		}
	}
}
