package cli

import (
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// The last line on stdout says whether the archive is complete, and what it lacks.
func TestVerifyEndsWithAVerdict(t *testing.T) {
	t.Parallel()
	data := func(first, n int) dgram { return dataTo(lineA, moldcast.Stamp(first), first, n) }
	end := control(lineA, 100, 21, moldcast.EndCount)
	for want, packets := range map[string][]dgram{
		"complete: 20 messages, 1..20":                                                                    {data(1, 10), data(11, 10), end},
		"intact: 20 messages, 1..20; no End of Session":                                                   {data(1, 10), data(11, 10)},
		"intact: 15 messages, 6..20; joined late, never recorded: 1..5":                                   {data(6, 5), data(11, 10), end},
		"incomplete: 15 messages, 1..15; 5 lost: 16..20 (not_captured)":                                   {data(1, 10), data(11, 5), end},
		"incomplete: 12 messages, 6..20; 3 lost: 8..10 (not_captured); joined late, never recorded: 1..5": {data(6, 2), data(11, 10), end},
	} {
		archive, code := archiveDir(t), 0
		importJSON(t, archive, 0, captureFile(t, "x.pcap", packets...))
		if strings.HasPrefix(want, "incomplete") {
			code = exitFault
		}
		if stdout, stderr := mustExit(t, code, archive, "verify"); !strings.HasSuffix("\n"+stdout, "\n"+want+"\n") || stderr != "" {
			t.Errorf("want the last line %q:\n%s%s", want, stdout, stderr)
		}
		if !strings.HasPrefix(want, "complete") {
			code = exitFault
		}
		mustExit(t, code, archive, "verify", "--strict")
	}
}

// Every reading command sees the durable messages of a session that is live.
func TestReadingCommandsSeeALiveSession(t *testing.T) {
	t.Parallel()
	dir := archiveDir(t)
	a, err := store.OpenWriter(dir, store.Options{})
	noError(t, err)
	defer a.Close()
	w, err := a.Record(flipRef)
	noError(t, err)
	_, err = w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("first")), 1), Time: t0, Arrival: t0})
	noError(t, err)
	noError(t, a.Flush(t.Context()))
	for command, want := range map[string]string{
		"verify":                        "intact: 1 message, 1..1; still live\n",
		"sessions --json":               `"messages":1,`,
		"show FLIP":                     "journal/000001",
		"export FLIP -o - --format raw": "first",
		"replay FLIP --group 127.0.0.1:9 --interface lo --linger 0s --json": `"messages":1,`,
	} {
		if stdout, _ := mustExit(t, 0, dir, strings.Fields(command)...); !strings.Contains(stdout, want) {
			t.Errorf("%s: want %q in:\n%s", command, want, stdout)
		}
	}
}

func TestReadingCommandsDescribeTheFeed(t *testing.T) {
	t.Parallel()
	dir := archiveDir(t)
	a, err := store.OpenWriter(dir, store.Options{})
	noError(t, err)
	for channel, f := range map[string]moldcast.Feed{"cboe.17": {Name: "cboe-pitch", Unit: 17}, "cboe.B": {Name: "raw", Unit: 2, LineCopy: true}} {
		w, err := a.RecordNew(channel, flipRef.Session)
		noError(t, err)
		if w.SetFeed(f); !f.LineCopy {
			w.AddControl(moldcast.ControlPacket{Kind: moldcast.Unsequenced, Stamp: t0, Datagram: []byte("mapping")})
		}
		_, err = w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("first")), 1), Time: t0, Arrival: t0})
		noError(t, err)
	}
	noError(t, a.Close())
	for command, wants := range map[string][]string{
		"show latest":                    {"cboe-pitch, unit 17", "a spin server", "1 packet stored from all lines, 0 lost"},
		"show cboe/latest --json":        {`"feed":{"name":"cboe-pitch","sequence_covers":"unit",`, `"unit":17,"line_copy":false}`},
		"show cboe.B/latest":             {"a copy of line B", explain.RawCaveat},
		"verify latest":                  {"intact: 2 messages in 2 recordings; 1 unsequenced packet;", explain.RawCaveat + ": cboe.B/FLIP\n"},
		"sessions --channel cboe --json": {`"feed":"cboe-pitch"`, `"feed":"raw"`},
	} {
		stdout, _ := mustExit(t, 0, dir, strings.Fields(command)...)
		for _, want := range wants {
			if !strings.Contains(stdout, want) {
				t.Errorf("%s: want %q in:\n%s", command, want, stdout)
			}
		}
	}
}
