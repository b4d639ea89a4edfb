package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A moment is the virtual time since the start of a play. Each day lasts dayLength, and begins at dayBegins UTC.
// Between two days, the clocks of all machines skip the night.
type moment = time.Duration

const (
	dayLength = 4 * time.Minute
	dayBegins = 9*time.Hour + 29*time.Minute
	night     = 24*time.Hour - dayLength
)

// The schedule of each day.
const (
	venueWakes  = 30 * time.Second // Heartbeats begin.
	venueBegins = 40 * time.Second // Trading outside the hours begins.
	opens       = 60 * time.Second
	closes      = 180 * time.Second
	venueEnds   = 200 * time.Second
	venueSleeps = 220 * time.Second
)

// allHours are the trading hours that a site can have. The first ones are the usual ones, and contain the others.
var allHours = []string{"09:30-09:32", "09:30-09:31", "09:31-09:32"}

var firstDate = time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC) // a Monday

func dayOf(m moment) int { return int(m / dayLength) }

func dateOf(day int) string { return firstDate.AddDate(0, 0, day).Format(time.DateOnly) }

// A script is all that decides a play. Its text has the features in the first line, and then one event a line:
//
//	plant days=2 feed=nyse-pillar lines=2 server
//	1/09:30:05.200 a stop TERM until 1/09:30:25.000
//	2/09:29:10.000 b prune 1h
//
// An event has a day and a time, a site or "-", a kind, an argument if its kind has one, and an end if it lasts.
// The site "ab" means both. A fault with the end "never" outlasts the last day.
//
// A stored script may also state its exact result (expect_test.go), and what the operator does after the last day (sequel_test.go):
//
//	then a run repair 2027-03-01 --from tcp://b
//	expect a 1 complete whole
//
// A script in testdata/open also has a line for each finding that it is known to have:
//
//	open needless failure: good day fails
type script struct {
	features features
	events   []event
	sequel   []event  // They have no times.
	open     []string // as finding.name gives them
}

// features have the value "" if they are only on or off; see drawFeatures.
type features map[string]string

func (f features) has(name string) bool {
	_, isOn := f[name]
	return isOn
}

func (f features) number(name string) int {
	n, _ := strconv.Atoi(f[name]) // A feature that is off gives 0.
	return n
}

type event struct {
	at, until moment // The latter is 0 unless the event lasts.
	site      string
	kind      string
	arg       string
}

// never is the end of a fault that outlasts its script.
const never moment = math.MaxInt64

const clockLayout = "15:04:05.000"

func formatMoment(m moment) string {
	return fmt.Sprintf("%d/%s", dayOf(m)+1, firstDate.Add(dayBegins+m%dayLength).Format(clockLayout))
}

func parseMoment(text string) (moment, error) {
	var day int
	var clock string
	_, dayErr := fmt.Sscanf(text, "%d/%s", &day, &clock)
	t, clockErr := time.Parse(time.DateTime, dateOf(0)+" "+clock)
	inDay := t.Sub(firstDate) - dayBegins
	if dayErr != nil || clockErr != nil || inDay < 0 || inDay >= dayLength {
		return 0, fmt.Errorf("%q is no time; want DAY/HH:MM:SS from 09:29:00 to 09:32:59", text)
	}
	return moment(day-1)*dayLength + inDay, nil
}

func (e event) String() string {
	text := formatMoment(e.at) + " " + e.action()
	switch e.until {
	case 0:
		return text
	case never:
		return text + " until never"
	}
	return text + " until " + formatMoment(e.until)
}

func (e event) action() string { return strings.TrimSpace(e.site + " " + e.kind + " " + e.arg) }

// inSequel is String for an event without a time.
func (e event) inSequel() string {
	if e.kind == "expect" {
		return "expect " + e.site + " " + e.arg
	}
	return "then " + e.action()
}

func parseEvent(words []string) (e event, err error) {
	at, err := parseMoment(words[0])
	if err != nil {
		return e, fmt.Errorf("%w, or one of the words plant, open, expect and then", err)
	}
	until := moment(0)
	if n := len(words); n > 2 && words[n-2] == "until" {
		until, err = parseEnd(words[n-1])
		if err != nil {
			return e, err
		}
		words = words[:n-2]
	}
	e, err = parseAction(words[1:])
	if err != nil {
		return e, err
	}
	e.at = at
	e.until = until
	if e.until != 0 && e.until < e.at {
		return e, fmt.Errorf("%v ends before it begins", words)
	}
	return e, nil
}

func parseEnd(text string) (moment, error) {
	if text == "never" {
		return never, nil
	}
	return parseMoment(text)
}

// parseAction reads the part of an event between its times.
func parseAction(words []string) (e event, err error) {
	if len(words) < 2 || kindNamed(words[1]) == nil {
		return e, fmt.Errorf("%v is no event; want TIME SITE KIND [ARGUMENT] [until TIME], with one of these kinds:\n%s", words, describeKinds())
	}
	e = event{site: words[0], kind: words[1], arg: strings.Join(words[2:], " ")}
	k := kindNamed(e.kind)
	isSite := slices.Contains([]string{"a", "b", "ab"}, e.site) || slices.Contains(spareNames, e.site)
	hasRightSite := k.isShared && e.site == "-" || !k.isShared && isSite
	if !hasRightSite || (e.arg == "") != (k.args == nil) {
		return e, fmt.Errorf("%v has a wrong site or argument; want %v", words, k)
	}
	if e.kind == "expect" {
		_, err = parseExpectation(e.arg)
	}
	return e, err
}

// forEachSite turns an event of the site "ab" into two.
func (e event) forEachSite() (events []event) {
	for name := range strings.SplitSeq(e.site, "") {
		e.site = name
		events = append(events, e)
	}
	return events
}

func (s script) String() string {
	text := "plant"
	for _, name := range slices.Sorted(maps.Keys(s.features)) {
		text += " " + strings.TrimSuffix(name+"="+s.features[name], "=")
	}
	for _, name := range s.open {
		text += "\nopen " + name
	}
	for _, e := range s.events {
		text += "\n" + e.String()
	}
	for _, e := range s.sequel {
		text += "\n" + e.inSequel()
	}
	return text + "\n"
}

func parseScript(text string) (script, error) {
	s := script{features: features{}}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if err := s.addLine(strings.Fields(line)); err != nil {
			return s, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	s.sort()
	return s, cmp.Or(s.features.check(), s.checkEvents(), s.checkSequel(), s.checkExpectations())
}

func (s *script) addLine(words []string) error {
	switch {
	case len(words) == 0:
	case words[0] == "plant":
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			s.features[name] = value
		}
	case words[0] == "open":
		name := strings.Join(words[1:], " ")
		kind, _, _ := strings.Cut(name, ": ")
		if kinds := []severity{unsafe, needlessFailure, waste}; !slices.Contains(kinds, severity(kind)) {
			return fmt.Errorf("%q is no finding; want KIND: RULE, with one of the kinds %q", name, kinds)
		}
		s.open = append(s.open, name)
	case words[0] == "expect" && len(words) > 1:
		return s.addLine(slices.Concat([]string{"then", words[1], "expect"}, words[2:]))
	case words[0] == "then":
		e, err := parseAction(words[1:])
		s.sequel = append(s.sequel, e.forEachSite()...)
		return err
	default:
		e, err := parseEvent(words)
		s.events = append(s.events, e.forEachSite()...)
		return err
	}
	return nil
}

// checkEvents refuses an event that could have no effect, because its script would pass without a test.
func (s script) checkEvents() error {
	for _, e := range s.events {
		if needs := kindNamed(e.kind).needs; needs != "" && !s.features.has(needs) {
			return fmt.Errorf("%q needs the feature %s in the first line", e, needs)
		}
		if e.at > s.end() {
			return fmt.Errorf("%q begins after the end of the last day; raise days in the first line", e)
		}
		if e.kind == "restart" || e.kind == "again" || slices.Contains(spareNames, e.site) {
			return fmt.Errorf("%q is possible only in the sequel; write \"then\" in place of its time", e)
		}
	}
	return nil
}

func (s script) checkSequel() error {
	for i, e := range s.sequel {
		if e.site == "b" && s.features.has("alone") {
			return fmt.Errorf("%q names a site that the feature alone leaves out", e.inSequel())
		}
		if e.kind == "again" && (e.repeats() < 1 || e.repeats() > i) {
			return fmt.Errorf("%q needs a count from 1 to %d", e.inSequel(), i)
		}
	}
	return nil
}

func (f features) check() error {
	known := strings.Fields("days feed alone lines server week extended repeats bucket backups segment_time keep keep_local renames units alike busy wrong_period")
	known = append(known, scriptedFeatures...)
	for name := range f {
		if !slices.Contains(known, name) {
			return fmt.Errorf("%q is no feature of a plant; want one of %v", name, known)
		}
	}
	if feeds := []string{mold, nyse, cboe, iex, cme}; f.number("days") < 1 || !slices.Contains(feeds, f["feed"]) {
		return fmt.Errorf("a script needs the line: plant days=NUMBER feed=NAME, with one of the feeds %v", feeds)
	}
	return nil
}

func (s script) sort() {
	slices.SortStableFunc(s.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
}

func (s script) days() int { return s.features.number("days") }

// end is the moment at which the venue and all faults have ended.
func (s script) end() moment { return moment(s.days())*dayLength - time.Second }

// wall returns the true time of day. The last day has no night, so that the sites have time to converge.
// A night is skipped in three steps, between which a session of a week sends heartbeats, as it would all night.
func (s script) wall(m moment) time.Time {
	const edge, step = 3 * time.Second, 8 * time.Hour
	day := min(dayOf(m), s.days()-1)
	t := firstDate.Add(dayBegins + m + moment(day)*night)
	switch inDay := m - moment(day)*dayLength; {
	case inDay < edge:
		return t.Add(-step)
	case inDay >= dayLength-edge && day < s.days()-1:
		return t.Add(step)
	}
	return t
}
