package arbiter_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// TestRules runs the scripts in testdata. The command "new" starts with an empty
// archive, and "then" continues. The argument "quiet" hides requests and repairs.
// With "offline", the packets are from files. "jitter=N" selects other pauses between the retries.
//
//	A 1..100 [x] [host=N] [port=N] [session=S]
//	                     packets of 10 messages on line A, 0.2 ms apart
//	A heartbeat=N, A end=N
//	A 1..1 [reset] [last] [repeatable] [unit=N], A unsequenced
//	                     packets of the venue that "new feed=NAME" selects
//	A 1..100 [untimed] [answer]
//	                     packets of a file without times, or from a request server
//	next-file D          a file ends, and the next one begins at the time D
//	server I x 1..100    source I holds these messages
//	server-time D        the sources have received them at the time D
//	server-restart 5..9  the sources hold the next letter from message 9 on, and report that range as a discontinuity
//	drop I N             the next request to source I that begins at N is lost
//	at D [COMMAND]       time passes until D after the beginning; the packets of the command follow without pauses
//	wait D, skip D       time passes, with or without the timers
//	stop, kill, start    the node
//	state                prints whether packets wait, and which lines contradict
//	full, slow           switch the fault of the disk on or off
//	want 1..10           a client requests a range
func TestRules(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata/rules", func(t *testing.T, path string) {
		var w *world
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				w = newWorld(t, configOf(t, d), 0)
			}
			w.log = new(strings.Builder)
			for line := range strings.Lines(d.Input) {
				w.execute(strings.Fields(line))
			}
			out := w.log.String()
			if d.HasArg("quiet") {
				out = regexp.MustCompile(`.*: (request|check|repaired) .*\n`).ReplaceAllString(out, "")
			}
			return out + w.summary()
		})
	})
}

func configOf(t *testing.T, d *datadriven.TestData) (cfg arbiter.Config) {
	var servers, streams int
	for key, value := range map[string]any{
		"servers": &servers, "streams": &streams, "lines": &cfg.Lines, "from": (*uint64)(&cfg.From),
		"budget": &cfg.Gap.Timeout, "jitter": &cfg.Gap.Seed,
	} {
		d.MaybeScanArgs(t, key, value)
	}
	for i := range servers + streams {
		cfg.Gap.Sources = append(cfg.Gap.Sources, gap.Limits{Reports: i >= servers, AtSender: d.HasArg("at-sender")})
	}
	if d.HasArg("only-day") {
		cfg.Sessions = []moldcast.Session{day}
	}
	if d.HasArg("offline") {
		cfg.Offline = true
		cfg.KeepOpen = true
		cfg.Gap.Timeout = gap.Forever
	}
	var name string
	d.MaybeScanArgs(t, "feed", &name)
	cfg.Feed = propertiesOf(t, name)
	d.MaybeScanArgs(t, "lasts", (*string)(&cfg.Feed.Lasts))
	return cfg
}

func propertiesOf(t *testing.T, name string) feed.Properties {
	framing, err := feed.ByName(name)
	if err != nil {
		t.Fatal(err)
	}
	return framing.Properties()
}

func parseRange(s string) (r Range) {
	if _, err := fmt.Sscanf(s, "%d..%d", &r.First, &r.Next); err != nil {
		panic(s + " is no range")
	}
	r.Next++
	return r
}

func (w *world) execute(words []string) {
	pause := 2 * latency // after each packet
	if words[0] == "at" {
		at, _ := time.ParseDuration(words[1])
		w.wait(max(at-w.now.Sub(1), 0))
		words, pause = words[2:], 0
	}
	if len(words) == 0 {
		return
	}
	d, _ := time.ParseDuration(words[len(words)-1])
	switch words[0] {
	case "wait":
		w.wait(d)
	case "skip":
		w.now = w.now.Add(d)
	case "stop":
		w.stop()
	case "kill":
		w.kill()
	case "state":
		w.logState()
	case "start":
		w.start()
	case "next-file":
		w.arbiter.Close(w.now)
		w.now = w.now.Add(w.arbiter.Silence())
		w.clockOffset = d - w.now.Sub(1)
	case "full":
		w.full = !w.full
	case "slow":
		w.slow = !w.slow
	case "want":
		w.arbiter.Want(w.now, day, parseRange(words[1]))
	case "server-time":
		w.serverTime = epoch + moldcast.Stamp(d)
	case "server":
		w.servers[words[1][0]-'0'] = server{words[2][0], parseRange(words[3])}
	case "server-restart":
		w.declared = []Range{parseRange(words[1])}
		w.restart = w.declared[0].Next - 1
	case "drop":
		first, _ := strconv.Atoi(words[2])
		w.drops = append(w.drops, drop{int(words[1][0] - '0'), Seq(first)})
	default:
		w.sendWords(words, pause)
	}
}

func (w *world) logState() {
	undecided := false
	for t := range w.arbiter.Takes {
		undecided = undecided || t.IsUndecided()
	}
	w.logf("undecided=%v contradicts: A=%v B=%v", undecided, w.arbiter.Contradicts(0), w.arbiter.Contradicts(1))
}

func (w *world) sendWords(words []string, pause time.Duration) {
	p, letter, r := packet(int(words[0][0]-'A'), 1, 0, Range{}), byte('a'), Range{}
	var untimed, answer bool
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		n, _ := strconv.Atoi(value)
		switch {
		case key == "heartbeat":
			r.First = Seq(n)
		case key == "end":
			r.First, p.Kind = Seq(n), moldcast.End
		case key == "unsequenced":
			p.Kind = moldcast.Unsequenced
		case key == "reset", key == "last", key == "repeatable":
			p.Reset, p.Last, p.Repeatable = p.Reset || key == "reset", p.Last || key == "last", p.Repeatable || key == "repeatable"
		case key == "untimed":
			untimed = true
		case key == "answer":
			answer = true
		case key == "unit":
			p.Unit = uint32(n)
		case key == "host":
			p.Sender = packet(0, byte(n), 0, Range{}).Sender
		case key == "port":
			p.Sender = netip.AddrPortFrom(p.Sender.Addr(), uint16(n))
		case key == "session":
			p.Session, _ = moldcast.ParseSession(value)
		case len(key) == 1:
			letter = key[0]
		default:
			r, p.Kind = parseRange(key), moldcast.Data
		}
	}
	for p.First = r.First; p.First < max(r.Next, r.First+1); p.First += 10 {
		p.Msgs = messages(letter, Range{First: p.First, Next: min(p.First+10, r.Next)})
		if w.cfg.Offline {
			w.offerFromFile(p, untimed, answer)
		} else {
			w.offer(p)
		}
		w.wait(pause)
	}
}

// summary lists the takes, and the counters of faults that are not 0.
func (w *world) summary() (s string) {
	for _, t := range w.takes {
		s += fmt.Sprintf("%v from %d: %v\n", t.name, t.first, t)
		for _, d := range t.discontinuities {
			s += fmt.Sprintf("  unchecked: %v\n", d)
		}
	}
	if w.arbiter == nil {
		return s
	}
	counters, _ := json.Marshal(w.arbiter.Counters)
	for _, m := range regexp.MustCompile(`"(\w+)":([1-9]\d*)`).FindAllStringSubmatch(string(counters), -1) {
		if !slices.Contains([]string{"packets", "messages", "bytes", "gaps_recovered", "messages_repaired", "strays"}, m[1]) {
			s += m[1] + "=" + m[2] + " "
		}
	}
	if w.arbiter.Ended() {
		s += "all ended"
	}
	return strings.TrimSpace(s)
}
