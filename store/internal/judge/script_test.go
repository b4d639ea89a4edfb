package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// TestScripts judges the timelines in testdata. The hours are 09:30-16:00. These arguments of "judge" change the day:
//
//	no-hours, lost-hours, holiday, early-close=13:00, period, now=12:00, not-expected, raw, requested,
//	lines=(live, dead, standby), vanished-unit, peer-ahead=(37s, 40s), uncompared-peer, y-ahead=37s
//
// With "requested", the capture still requests each hole.
// With "copy", the timeline is that of a source X, and an empty archive has fetched all of it. With "y-is-source", we have fetched the lines of Y.
//
// Each line of a timeline begins with a time. A time of the day before has a minus, and one of the next day a plus.
//
//	start, stop, kill        of our capture; "start synchronized" has a time daemon
//	watched 17:00            a peer was running from this time until that one
//	file, eof                the edges of an imported file
//	S 5..9                   a packet of the take S; numbers that it skips are a hole
//	S ..500                  all messages up to 500 have arrived, the last one now
//	S heartbeat, S end       with the next number, or with another one as in "heartbeat 7"; "until 17:00" repeats it
//	S wants 1                the capture requests the beginning
//	S fetched 5..9           these messages are stored without a measured time
//	S doubt 4..10            a possible restart; "replaced", "accepted", "damaged", "pruned" and "refused" take a range too
//	S undecided              a kill loses packets that wait beside the take
//
// A packet that ends with "peer" or "venue" has the time of that clock. In a bucket, the lines of a
// second node end with "@Y". The lines of each node are in the order in which they happened, whatever their times are.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{t: t, held: map[string]*moldcast.Set{}, times: map[string]*Times{}}
			s.setDay(d.CmdArgs)
			for line := range strings.Lines(d.Input) {
				words := strings.Fields(line)
				s.node = ""
				if node, isOther := strings.CutPrefix(words[len(words)-1], "@"); isOther {
					s.node, words = node, words[:len(words)-1]
				}
				s.add(s.at(words[0]), words[1:])
			}
			s.finish(d.HasArg("raw"), d.HasArg("requested"))
			if d.HasArg("y-is-source") || d.HasArg("copy") {
				s.Offsets = only(s.Offsets, func(o Offset) bool { return o.Base == "" })
				s.copyFrom("Y", "Y")
			}
			if d.HasArg("copy") {
				s.copyFrom("", "X")
			}
			return s.describe(Day(s.Facts))
		})
	})
}

const (
	oneDay   = moldcast.Stamp(24 * time.Hour)
	midnight = 20_000 * oneDay
)

type script struct {
	Facts
	t     *testing.T
	names []string
	held  map[string]*moldcast.Set
	times map[string]*Times // of the messages and losses
	node  string            // of the current line
	eof   uptime.Outage
}

func (s *script) at(text string) moldcast.Stamp {
	day := map[byte]moldcast.Stamp{'-': -oneDay, '+': oneDay}[text[0]]
	parts := append(strings.Split(strings.TrimLeft(text, "+-"), ":"), "0")
	clock, err := time.ParseDuration(parts[0] + "h" + parts[1] + "m" + parts[2] + "s")
	if err != nil {
		s.t.Fatal(err)
	}
	return midnight + day + moldcast.Stamp(clock)
}

func (s *script) setDay(args []datadriven.CmdArg) {
	hours := Times{From: s.at("09:30"), To: s.at("16:00")}
	s.Facts = Facts{Now: midnight + 3*oneDay, Date: Times{From: midnight, To: midnight + oneDay}, Hours: hours, Usual: hours, IsExpected: true}
	for _, arg := range args {
		switch arg.Key {
		case "no-hours":
			s.Kind, s.Hours, s.Usual = DateWithoutHours, Times{}, Times{}
		case "lost-hours":
			s.MayHaveLostHours = true
		case "holiday":
			s.Hours = Times{}
		case "early-close":
			s.Hours.To = s.at(arg.Vals[0])
		case "period":
			s.Kind, s.Date = PeriodAlone, hours
		case "now":
			s.Now = s.at(arg.Vals[0])
		case "not-expected":
			s.IsExpected = false
		case "lines":
			for i, state := range arg.Vals {
				s.Lines = append(s.Lines, Line{Name: string(rune('A' + i)), IsStandby: state == "standby", HasDelivered: state == "live"})
			}
		case "vanished-unit":
			s.HasVanishedUnit = true
		case "uncompared-peer":
			s.HasUncomparedPeer = true
		case "peer-ahead":
			for _, value := range arg.Vals {
				ahead, _ := time.ParseDuration(value)
				s.Offsets = append(s.Offsets, Offset{Clock: Clock{Owner: Peer}, Ahead: ahead})
			}
		case "y-ahead":
			ahead, _ := time.ParseDuration(arg.Vals[0])
			s.Offsets = append(s.Offsets, Offset{Clock: Clock{Node: "Y"}, Ahead: ahead}, Offset{Base: "Y", Ahead: -ahead})
		case "raw", "requested", "copy", "y-is-source":
		default:
			s.t.Fatalf("unknown argument %v", arg)
		}
	}
}

func (s *script) add(at moldcast.Stamp, words []string) {
	switch name := words[0]; name {
	case "start":
		s.Processes = append(s.Processes, uptime.Process{
			From: at, To: at, Node: s.node, FirstFile: uint64(len(s.Processes) + 1),
			HasStart: true, IsSynchronized: slices.Contains(words, "synchronized"),
		})
		s.IsRunning = true
	case "stop", "kill":
		p := &s.Processes[len(s.Processes)-1]
		p.To, p.IsOrderly = at, name == "stop"
		s.IsRunning = false
	case "watched":
		s.Watched = append(s.Watched, Period{Times{From: at, To: s.at(words[1])}, Clock{Node: s.node, Owner: Peer}})
	case "file":
		s.eof.To = at
		s.BetweenFiles = append(s.BetweenFiles, s.eof)
		s.Watched = append(s.Watched, Period{From: at, To: Forever})
		s.IsImported = true
	case "eof":
		s.eof = uptime.Outage{From: at, IsOrderly: true}
		s.Watched[len(s.Watched)-1].To = at
	default:
		if s.held[name] == nil {
			s.names = append(s.names, name)
			s.Takes = append(s.Takes, Take{})
			s.held[name], s.times[name] = new(moldcast.Set), new(Times)
		}
		s.addToTake(at, name, words[1:])
	}
}

func rangeOf(text string) (r moldcast.Range) {
	first, last, _ := strings.Cut(text, "..")
	_, _ = fmt.Sscan(first, &r.First) // It may be left out.
	_, _ = fmt.Sscan(cmp.Or(last, first), &r.Next)
	r.Next++
	return r
}

func (s *script) addToTake(at moldcast.Stamp, name string, words []string) {
	t, held := &s.Takes[slices.Index(s.names, name)], s.held[name]
	p := Packet{Clock: Clock{Node: s.node, Owner: map[string]Owner{"peer": Peer, "venue": Venue}[words[len(words)-1]]}}
	p.IsFetched = p.Clock.Owner == Venue
	p.IsCopied = p.Clock.Owner == Peer
	p.File = uint64(len(s.Processes))
	p.Time = at
	argument := rangeOf(append(words, "")[1])
	switch words[0] {
	case "heartbeat", "end":
		p.First = cmp.Or(argument.First, t.Seqs.Next, 1)
		p.Next, p.IsEnd = p.First, words[0] == "end"
		t.HasEnded = t.HasEnded || p.IsEnd
		t.Packets = append(t.Packets, p)
		if i := slices.Index(words, "until"); i > 0 {
			p.Time = s.at(words[i+1])
			t.Packets = append(t.Packets, p)
			t.Packets[len(t.Packets)-1].Time -= 1e9
			t.Packets = append(t.Packets, p)
		}
		t.Repeated = append(t.Repeated, Period{Times{From: at - 5e9, To: p.Time}, p.Clock})
		if p.Next == 1 && !p.IsEnd {
			t.Awaited = append(t.Awaited, Period{Times{From: at, To: p.Time + 3e9}, p.Clock})
		}
		if p.Next > cmp.Or(t.Seqs.Next, p.Next) {
			s.times[name].Add(at)
		}
		t.Seqs = t.Seqs.Span(p.Seqs())
	case "wants":
		t.Seqs.First = argument.First
	case "fetched":
		held.Add(argument)
		t.Seqs = t.Seqs.Span(argument)
		if *s.times[name] == (Times{}) { // The messages then have the time of the repair.
			s.times[name].Add(at)
		}
	case "doubt":
		t.Doubts = append(t.Doubts, moldcast.Doubt{Reason: moldcast.Skipped, Range: argument})
	case "replaced":
		t.Doubts = append(t.Doubts, moldcast.Doubt{Reason: moldcast.Replaced, Range: argument})
	case "undecided":
		t.Doubts = append(t.Doubts, moldcast.Doubt{Reason: moldcast.Undecided, Range: moldcast.Only(t.Seqs.Next), Time: at})
	case "accepted":
		t.Doubts = append(t.Doubts, moldcast.Doubt{Reason: moldcast.Skipped, Range: argument, State: moldcast.Accepted})
	case "damaged":
		t.Faults = append(t.Faults, verdict.Fault{File: "segment", Problem: "damaged"}.At(argument))
	case "pruned":
		t.Pruned = append(t.Pruned, argument)
	case "refused":
		t.Refused = append(t.Refused, ledger.Observation{First: argument.First, Next: argument.Next, Time: at})
		t.Seqs = t.Seqs.Span(argument)
	default:
		r := rangeOf(words[0])
		p.First, p.Next = cmp.Or(r.First, r.Next-1), r.Next
		if r.First == 0 { // The message before it has arrived a moment earlier.
			t.Packets = append(t.Packets, Packet{ledger.Observation{First: p.First - 1, Next: p.First, Time: at - 1e6, File: p.File}, p.Clock, p.IsFetched, p.IsCopied})
		}
		held.Add(moldcast.Range{First: cmp.Or(r.First, t.Seqs.Next), Next: r.Next})
		t.Packets = append(t.Packets, p)
		t.Seqs = t.Seqs.Span(p.Seqs())
		s.times[name].Add(at)
	}
}

func (s *script) finish(isRaw, isRequested bool) {
	for i, name := range s.names {
		t, times := &s.Takes[i], s.times[name]
		for _, r := range s.held[name].Missing(t.Seqs) {
			t.Holes = append(t.Holes, moldcast.Hole{Range: r, Awaited: isRequested})
		}
		t.IsRaw = isRaw
		t.OnDate = times.From < s.Date.To && s.Date.From <= times.To
		t.InHours = times.From < s.Hours.To && s.Hours.From <= times.To || t.OnDate && s.Kind == DateWithoutHours
	}
}

// copyFrom turns the facts of a node into those that a repair stores under the name of a site.
func (s *script) copyFrom(node, site string) {
	own, copied := Clock{Node: node}, Clock{Node: site}
	isOfNode := func(p uptime.Process) bool { return p.Node == node }
	processes := only(s.Processes, isOfNode)
	s.Processes = slices.DeleteFunc(s.Processes, isOfNode)
	for _, r := range uptime.Restarts(processes) {
		s.Restarts = append(s.Restarts, Restart{r, copied})
	}
	running := uptime.Reported(processes)
	for _, t := range running.Within(Times{To: Forever}) {
		s.Watched = append(s.Watched, Period{t, copied})
	}
	for i, o := range s.Offsets {
		if o.Base == node {
			s.Offsets[i].Base = site
		}
	}
	for _, t := range s.Takes {
		for i, p := range t.Packets {
			if p.Clock == own {
				t.Packets[i].Clock, t.Packets[i].IsCopied = copied, true
			}
		}
		for _, periods := range [][]Period{t.Repeated, t.Awaited} {
			for i, p := range periods {
				if p.Clock == own {
					periods[i].Clock = copied
				}
			}
		}
	}
}

// describe returns the verdict, and one line for each reason.
func (s *script) describe(r Result) string {
	lines := []string{cmp.Or(string(r.Verdict), "no verdict")}
	addIf := func(applies bool, format string, args ...any) {
		if applies {
			lines = append(lines, "  "+fmt.Sprintf(format, args...))
		}
	}
	addIf(r.Absence != "", "%s", r.Absence)
	for _, u := range r.Unproved {
		addIf(true, "%s from %s to %s", u.Cause, u.From.Time().Format(time.TimeOnly), u.To.Time().Format(time.TimeOnly))
	}
	for _, u := range r.Unlinked {
		addIf(r.Verdict.Sound(), "a session may have passed from %s to %s", u.From.Time().Format(time.TimeOnly), u.To.Time().Format(time.TimeOnly))
	}
	for i, p := range r.Parts {
		name := s.names[i]
		for _, h := range p.Holes {
			where := map[bool]string{false: ", outside the hours"}[h.Range.Overlaps(p.HoursSeqs)]
			addIf(p.Counts, "%s has lost %v%s", name, h.Range, where)
		}
		for _, h := range p.Excused {
			addIf(true, "%s lacks %v by choice", name, h.Range)
		}
		addIf(p.MissesBeginning, "%s has begun unseen beside a running capture", name)
		addIf(len(p.Doubts) > 0, "%s has the doubts %v", name, p.Doubts)
		addIf(len(p.Faults) > 0, "%s has the faults %v", name, p.Faults)
		addIf(p.Verdict == verdict.Intact && !p.HasStart, "%s has no proved start", name)
		addIf(p.Verdict == verdict.Intact && !p.HasEnd, "%s has no proved end", name)
	}
	addIf(len(r.UnusedLines) > 0, "the lines %v may carry a missing unit", r.UnusedLines)
	for _, clock := range r.Trusted {
		addIf(true, "it trusts the clock of the %s", []string{"node", "peer", "venue"}[clock.Owner]+strings.TrimSuffix(" "+clock.Node, " "))
	}
	return strings.Join(lines, "\n")
}
