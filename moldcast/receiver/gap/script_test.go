package gap_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

const (
	settleTime = time.Millisecond
	perAnswer  = 40 // messages
)

// TestRules runs the scripts in testdata. The command "new" starts with an empty
// schedule, and "then" continues. With "quiet", requests are only counted. The
// sources are numbered from 0, the request servers first. With batch=N, the last one is a
// batch server with a quota.
//
//	live 1..10           messages arrive on a line; what they skip is missing
//	passed N             every line has passed the messages below N
//	old 1..10 [lost]     a gap from before the start, perhaps recorded as lost then
//	server I 1..100 [D]  request server I holds these messages, and answers after D
//	answer I 1..10       source I delivers these messages now
//	finish I 1..10 WHY   stream I ends: failed, not-yet, lacking or ended
//	hurry R, forget R    call these methods
//	missing R            prints the first missing part of R, and its time
//	full, unusable I     switch this state on or off
//	slow-line            the same for a line that is behind
//	quota ACCESS [SPARE] of the batch server: granted, paused, spent or down
//	wait D, suspend D    time passes, with or without the timers
func TestRules(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var w *world
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				w = newWorld(t, d)
			}
			w.log.Reset()
			w.quiet = d.HasArg("quiet")
			w.requests = 0
			for line := range strings.Lines(d.Input) {
				w.execute(strings.Fields(line))
				w.wait(0)
			}
			return w.log.String() + w.summary()
		})
	})
}

func configOf(t *testing.T, d *datadriven.TestData, quota gap.Quota) (cfg gap.Config) {
	var servers, streams, rate int
	var window, batch uint64
	for key, value := range map[string]any{
		"servers": &servers, "streams": &streams, "window": &window, "rate": &rate, "batch": &batch,
		"budget": &cfg.Timeout, "patience": &cfg.Patience, "threshold": &cfg.Threshold,
	} {
		d.MaybeScanArgs(t, key, value)
	}
	for i := range servers + streams {
		cfg.Sources = append(cfg.Sources, gap.Limits{Reports: i >= servers, Window: window})
	}
	if batch > 0 {
		cfg.Sources = append(cfg.Sources, gap.Limits{Reports: true, MaxMessages: batch, Window: window, Outstanding: 2, Quota: quota})
	}
	if rate > 0 {
		cfg.Pace = gap.NewPace(rate, nil)
	}
	if d.HasArg("forever") {
		cfg.Timeout = gap.Forever
	}
	cfg.OldestFirst = d.HasArg("oldest-first")
	return cfg
}

// A world owns a schedule, and has its request servers. Its time is injected.
type world struct {
	schedule *gap.Schedule
	counters gap.Counters
	now      moldcast.Instant
	head     moldcast.Seq
	headTime moldcast.Stamp
	random   *rand.Rand

	servers  [gap.MaxSources]server
	answers  []answer // on their way, in order of arrival
	unusable [gap.MaxSources]bool
	full     bool
	slowLine bool
	stored   moldcast.Range
	access   map[bool]gap.Access // for spare requests, and for the others

	log      strings.Builder
	quiet    bool
	requests int
}

type server struct {
	held      moldcast.Range
	holes     []moldcast.Range
	roundTrip time.Duration
	jitter    time.Duration // is added to the round trip at most
	loss      float64       // the share of the requests that are lost
	limit     uint64        // it ignores longer requests, unless this is 0
	packet    moldcast.Seq  // if not 0, it answers with the packet of so many messages that has the first one
	isStrict  bool          // it ignores requests beyond its head
}

// answer has the first requested message, or is empty.
func (s server) answer(r moldcast.Range) moldcast.Range {
	isIgnored := s.limit > 0 && r.Len() > s.limit || s.isStrict && r.Next > s.held.Next
	if isIgnored || !s.held.Contains(r.First) {
		return moldcast.Range{}
	}
	if s.packet > 0 {
		r.First -= (r.First - 1) % s.packet
		return moldcast.Range{First: r.First, Next: r.First + s.packet}
	}
	r.Next = min(r.Next, s.held.Next, r.First+perAnswer)
	for _, hole := range s.holes {
		if hole.Overlaps(r) {
			r.Next = max(r.First, hole.First)
		}
	}
	return r
}

type answer struct {
	moldcast.Range
	source int
	at     moldcast.Instant
}

func newWorld(t *testing.T, d *datadriven.TestData) *world {
	w := &world{now: 1, random: rand.New(rand.NewPCG(1, 1)), access: map[bool]gap.Access{}}
	w.schedule = gap.New(configOf(t, d, w), w, &w.counters)
	return w
}

func (w *world) Usable(source int) bool       { return !w.unusable[source] }
func (w *world) Room(moldcast.Seq) bool       { return !w.full }
func (w *world) Stored() moldcast.Range       { return w.stored }
func (w *world) OnItsWay(moldcast.Range) bool { return w.slowLine }
func (w *world) Access(spare bool) gap.Access { return w.access[spare] }

func (w *world) Lose(r moldcast.Range, reason moldcast.HoleReason) {
	if reason == moldcast.Quota {
		w.logf("lost %v (quota)", r)
	} else {
		w.logf("lost %v", r)
	}
}

func (w *world) Request(source int, r moldcast.Range, _ bool) {
	w.requests++
	if !w.quiet {
		w.logf("request %v from %d", r, source)
	}
	s := &w.servers[source]
	if r = s.answer(r); !r.Empty() && w.random.Float64() >= s.loss {
		delay := s.roundTrip + time.Duration(w.random.Float64()*float64(s.jitter))
		w.answers = append(w.answers, answer{r, source, w.now.Add(delay)})
		slices.SortStableFunc(w.answers, func(a, b answer) int { return int(a.at - b.at) })
	}
}

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }

func (w *world) logf(format string, args ...any) {
	fmt.Fprintf(&w.log, "%v: %s\n", rounded(w.now.Sub(1)), fmt.Sprintf(format, args...))
}

// wait lets time pass. It polls the schedule only when its contract demands it.
func (w *world) wait(d time.Duration) {
	end := w.now.Add(d)
	for {
		wake := w.schedule.Poll(w.now, w.head)
		switch {
		case len(w.answers) > 0 && w.answers[0].at <= min(wake, end):
			a := w.answers[0]
			w.answers = w.answers[1:]
			w.now = max(w.now, a.at)
			w.fill(a.Range, a.source)
		case wake <= end:
			w.now = max(w.now+1, wake)
		default:
			w.now = max(w.now, end)
			return
		}
	}
}

func (w *world) fill(r moldcast.Range, source int) {
	if source != gap.Live {
		w.schedule.Answered(w.now, source, r)
	}
	w.stored = moldcast.Range{First: min(cmp.Or(w.stored.First, r.First), r.First), Next: max(w.stored.Next, r.Next)}
	w.schedule.Fill(w.now, gap.Arrival{Range: r, Time: moldcast.Stamp(w.now), Source: source, Head: w.head})
}

func (w *world) receiveLive(r moldcast.Range) {
	now := moldcast.Stamp(w.now)
	if w.head != 0 && r.First > w.head {
		skipped := moldcast.Range{First: w.head, Next: r.First}
		w.schedule.Add(w.now, moldcast.Hole{Range: skipped, Before: w.headTime, After: now}, settleTime)
	}
	if r.Next > w.head {
		w.head, w.headTime = r.Next, now
	}
	w.fill(r, gap.Live)
}

var outcomes = map[string]gap.Outcome{"failed": gap.Failed, "not-yet": gap.NotYet, "lacking": gap.Lacking, "ended": gap.Ended, "deferred": gap.Deferred}

var accesses = map[string]gap.Access{"granted": gap.Granted, "paused": gap.Paused, "spent": gap.Spent, "down": gap.Down}

func (w *world) execute(words []string) {
	last := words[len(words)-1]
	d, _ := time.ParseDuration(last)
	var n int
	var r moldcast.Range
	for _, word := range words[1:] {
		if number, err := strconv.Atoi(word); err == nil {
			n = number
		} else if strings.Contains(word, "..") {
			_, _ = fmt.Sscanf(word, "%d..%d", &r.First, &r.Next)
			r.Next++
		}
	}
	switch words[0] {
	case "live":
		w.receiveLive(r)
	case "passed":
		w.schedule.Settle(w.now, moldcast.Seq(n))
	case "old":
		hole := moldcast.Hole{Range: r}
		if last == "lost" {
			hole.Time = 1
		}
		w.schedule.AddOld(w.now, hole)
	case "server":
		w.servers[n] = server{held: r, roundTrip: max(d, lan)}
	case "answer":
		w.fill(r, n)
	case "finish":
		w.schedule.Finish(w.now, n, r, outcomes[last])
	case "hurry":
		w.schedule.Hurry(w.now, r)
	case "forget":
		w.schedule.Forget(r)
	case "missing":
		part := w.schedule.Missing(r)
		at := w.schedule.Hole(part.First).TimeAt(part.First)
		w.logf("%v is missing, with the time %v", part, rounded(time.Duration(at)))
	case "quota":
		w.access[false], w.access[true] = accesses[words[1]], accesses[last]
	case "slow-line":
		w.slowLine = !w.slowLine
	case "full":
		w.full = !w.full
	case "unusable":
		w.unusable[n] = !w.unusable[n]
	case "wait":
		w.wait(d)
	case "suspend":
		w.now = w.now.Add(d)
	default:
		panic("unknown command " + words[0])
	}
}

// summary describes the state, and lists the counters that are not 0.
func (w *world) summary() string {
	s := w.schedule
	var state []string
	for g := range s.Gaps {
		state = append(state, fmt.Sprint("gap ", g.Range))
	}
	if g, ok := s.Highest(); ok {
		state = append(state, fmt.Sprintf("%d open up to %d", s.Open(), g.Next-1))
	}
	switch {
	case s.Complete():
		state = append(state, "complete")
	case s.Settling():
		state = append(state, "settling")
	case !s.Busy(w.now):
		state = append(state, "idle")
	case s.Open() == 0:
		state = append(state, "lost messages are arriving")
	}
	if w.quiet {
		state = append(state, fmt.Sprint(w.requests, " requests"))
	}
	if trip := s.RoundTrip(); trip > 0 {
		state = append(state, fmt.Sprint("round trip ", rounded(trip)))
	}
	text, _ := json.Marshal(w.counters)
	var counters []string
	for _, m := range regexp.MustCompile(`"(\w+)":([1-9]\d*)`).FindAllStringSubmatch(string(text), -1) {
		counters = append(counters, m[1]+"="+m[2])
	}
	return strings.TrimSpace(strings.Join(state, ", ") + "\n" + strings.Join(counters, " "))
}
