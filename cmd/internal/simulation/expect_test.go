package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// The oracle accepts each verdict that is true. An expectation demands one exact result:
//
//	expect a 1 complete whole               the verdict of day 1 at site a, and some of the facts below
//	expect b 1 unverified blind=silent      a fact without a value must be true
//	expect a exit 0                         the exit code of the site's last event "run"
//	expect a printed 1 degraded: peer       how often the captures and commands of the site have printed a text
//	1/09:32:50 a expect 1 incomplete        any of these at a given time
//
// An expectation without a time belongs to the sequel of its script. The verdict "none" means that the day has no report.
// Each expected verdict also demands that no message of its day is stored twice.

// asExpected is the rule that a failed expectation breaks.
const asExpected = "expectation"

// An inspection is one day of one archive, as the oracle has read it.
type inspection struct {
	site    *site
	day     int
	content *content
	report  *verify.Day // of the first unit; it is empty if the day has none
	archive *store.Archive
	all     store.Recordings
}

// facts are what an expectation can demand besides the verdict.
var facts = map[string]func(*inspection) any{
	// These count the messages that the venue has sent on the day.
	"whole": func(i *inspection) any { return i.countSent(isLacking) == 0 },
	"lacks": func(i *inspection) any { return i.countSent(isLacking) },

	// These are members of the report.
	"channels":       func(i *inspection) any { return len(i.content.days[i.day]) },
	"messages":       func(i *inspection) any { return i.report.Messages },
	"before_join":    func(i *inspection) any { return i.report.BeforeJoin },
	"during_stop":    func(i *inspection) any { return i.report.DuringStop },
	"lost_outside":   func(i *inspection) any { return i.report.LostOutside },
	"clock_ahead":    func(i *inspection) any { return math.Round(i.report.ClockAhead) },
	"trusted_clocks": func(i *inspection) any { return len(i.report.TrustedClocks) },
	"blind":          (*inspection).causesOfBlindness,

	// These concern the whole archive.
	"recordings":     func(i *inspection) any { return len(i.all.Infos()) },
	"strays":         (*inspection).strays,
	"redundant":      func(i *inspection) any { return len(i.views(true)) },
	"never_recorded": (*inspection).neverRecorded,
	"witnesses":      func(i *inspection) any { return len(i.witnesses()) },
	"offsets":        (*inspection).offsets,
	"keeps_times":    (*inspection).keepsTimes,
	"unproved":       (*inspection).unprovedDays,
}

func isLacking(copies int) bool  { return copies == 0 }
func isRepeated(copies int) bool { return copies > 1 }

func (i *inspection) countSent(selects func(copies int) bool) (count int) {
	w := i.site.plant
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.venue.packets {
		for _, m := range p.messages {
			if dayOf(p.sent) == i.day && selects(len(i.content.copies[m])) {
				count++
			}
		}
	}
	return count
}

func list(words []string) string { return cmp.Or(strings.Join(words, ","), "none") }

// causesOfBlindness lists one cause for each time that is not proved.
func (i *inspection) causesOfBlindness() any {
	var causes []string
	for _, outage := range i.report.Blind {
		causes = append(causes, string(outage.Cause))
	}
	return list(causes)
}

func (i *inspection) views(isRedundant bool) (views []*store.View) {
	for _, info := range i.all.Infos() {
		if info.Redundant == isRedundant {
			views = append(views, i.all.View(info.Ref()))
		}
	}
	return views
}

func (i *inspection) strays() any {
	var count uint64
	for _, info := range i.all.Infos() {
		count += info.Strays
	}
	return count
}

// neverRecorded counts the messages before late joins that are no holes.
func (i *inspection) neverRecorded() any {
	var count uint64
	for _, info := range i.all.Infos() {
		count += info.NeverRecorded
	}
	return count
}

func (i *inspection) witnesses() (all []store.Witness) {
	for _, f := range store.FilesOf(slices.Concat(i.views(false), i.views(true))) {
		all = append(all, f.Witnesses...)
	}
	return all
}

// offsets lists each stored measurement of another clock.
func (i *inspection) offsets() any {
	var offsets []string
	for _, witness := range i.witnesses() {
		if witness.Offset != nil {
			offsets = append(offsets, time.Duration(*witness.Offset).String())
		}
	}
	return list(offsets)
}

// unprovedDays counts the days that the status would report. The site keeps its monitor, as a running node does.
func (i *inspection) unprovedDays() any {
	return len(i.site.monitor.Unproved(context.Background(), i.archive, i.all, firstDate.AddDate(0, 0, -1)))
}

// keepsTimes reports whether the site has received packets of a redundant recording,
// and another recording now has each of them once, with the time of its arrival.
func (i *inspection) keepsTimes() any {
	received, kept := map[arrival]int{}, map[arrival]int{}
	for _, v := range i.views(true) {
		countArrivals(received, v, listing.OwnTimes(v))
	}
	for _, v := range i.views(false) {
		countArrivals(kept, v, moldcast.SetOf(v.Coverage()))
	}
	for a := range received {
		if kept[a] != 1 {
			return fmt.Sprintf("false for the packet %q, which is kept %d times", a.bytes, kept[a])
		}
	}
	return len(received) > 0
}

// An arrival is a packet of a line.
type arrival struct {
	bytes string
	at    moldcast.Stamp
}

// countArrivals counts the unsequenced packets of a recording, and the packets with some numbers.
func countArrivals(counts map[arrival]int, v *store.View, numbers moldcast.Set) {
	for block, err := range v.Scan(0).HeldBelow(context.Background(), math.MaxUint64) {
		must(err)
		for _, piece := range block {
			if piece.Flags&moldcast.Repaired == 0 && numbers.Contains(piece.First) {
				counts[arrival{string(piece.Msgs.Framed()), piece.Time}]++
			}
		}
	}
	for controls := v.Controls(0); ; {
		p, err := controls.Next()
		if err == io.EOF {
			return
		}
		must(err)
		if p.Kind == moldcast.Unsequenced {
			counts[arrival{string(p.Datagram), p.Stamp}]++
		}
	}
}

// withArchive calls use with the archive of the site, as a new reader sees it.
func (s *site) withArchive(use func(*store.Archive, store.Recordings)) error {
	var p *process
	s.plant.locked(func() { p = s.machine.newReader() })
	defer s.plant.locked(p.end)
	a, err := store.Open(s.archive, store.Options{FS: p.disk, Clock: p.Now})
	if err != nil {
		return err
	}
	defer a.Close()
	all, err := a.Load(store.Query{})
	if err == nil {
		use(a, all)
	}
	return err
}

// An expectation returns how a site differs from it, or nil. Only the goroutine of the play may call it.
type expectation func(*site) error

func parseExpectation(text string) (expectation, error) {
	words := strings.Fields(text)
	wrong := fmt.Errorf("%q is no expectation; want DAY VERDICT [FACT[=VALUE]]..., exit CODE, or printed COUNT TEXT", text)
	if len(words) < 2 {
		return nil, wrong
	}
	day, dayErr := strconv.Atoi(words[0])
	number, numberErr := strconv.Atoi(words[1])
	switch {
	case words[0] == "exit" && numberErr == nil && len(words) == 2:
		return func(s *site) error { return s.expectExit(number) }, nil
	case words[0] == "printed" && numberErr == nil && len(words) > 2:
		return func(s *site) error { return s.expectPrinted(number, strings.Join(words[2:], " ")) }, nil
	case dayErr != nil:
		return nil, wrong
	}
	verdict := store.Verdict(words[1])
	if known := []store.Verdict{store.Complete, store.Intact, store.Unverified, store.Incomplete, "none"}; !slices.Contains(known, verdict) {
		return nil, fmt.Errorf("%q is no verdict; want one of %v", verdict, known)
	}
	wanted := map[string]string{}
	for _, word := range words[2:] {
		name, value, _ := strings.Cut(word, "=")
		if facts[name] == nil {
			return nil, fmt.Errorf("%q is no fact; want one of %v", name, slices.Sorted(maps.Keys(facts)))
		}
		wanted[name] = cmp.Or(value, "true")
	}
	return func(s *site) error { return s.expectDay(day-1, verdict, wanted) }, nil
}

// checkExpectations refuses an expectation about a day or a spare site that the script never uses. It is a typing mistake, and
// might pass without a test.
func (s script) checkExpectations() error {
	isUsed := map[string]bool{"a": true, "b": true}
	for _, e := range slices.Concat(s.events, s.sequel) {
		if e.kind != "expect" {
			isUsed[e.site] = true
			continue
		}
		if !isUsed[e.site] {
			return fmt.Errorf("%q names a spare site that has done nothing before", e.inSequel())
		}
		if day, err := strconv.Atoi(strings.Fields(e.arg)[0]); err == nil && (day < 1 || day > s.days()) {
			return fmt.Errorf("%q needs a day from 1 to %d", e.inSequel(), s.days())
		}
	}
	return nil
}

// expect leaves the expectation to the goroutine of the play, because reading an archive needs the mutex.
func expect(s *site, text string) func() {
	w := s.plant
	check, err := parseExpectation(text)
	must(err)
	w.calls <- func() {
		if err := check(s); err != nil {
			w.locked(func() { w.reportf(asExpected, "expect %s %s: %v", s.name, text, err) })
		}
	}
	return nil
}

func (s *site) expectExit(code int) error {
	s.plant.mu.Lock()
	defer s.plant.mu.Unlock()
	switch {
	case s.lastRun == nil:
		return errors.New("no command has ended")
	case s.lastRun.code != code:
		return fmt.Errorf("the code is %d: %s", s.lastRun.code, s.lastRun.output)
	}
	return nil
}

func (s *site) expectPrinted(count int, text string) error {
	if got := s.printed.count(text); got != count {
		return fmt.Errorf("it was printed %d times", got)
	}
	return nil
}

func (s *site) expectDay(day int, verdict store.Verdict, wanted map[string]string) error {
	c := s.readChecked()
	if c == nil {
		return errors.New("the site has no disk")
	}
	i := &inspection{site: s, day: day, content: c, report: new(verify.Day)}
	if reports := c.days[day]; len(reports) > 0 {
		i.report = reports[0]
	}
	differences := slices.Clone(c.foreign)
	if got := worstOf(c.days[day]); got != verdict {
		differences = append(differences, fmt.Sprintf("the day is %s; not proved: %v", got, i.report.Blind))
	}
	if count := i.countSent(isRepeated); count > 0 {
		differences = append(differences, fmt.Sprintf("%d messages are stored twice", count))
	}
	err := s.withArchive(func(a *store.Archive, all store.Recordings) {
		i.archive = a
		i.all = all
		for _, name := range slices.Sorted(maps.Keys(wanted)) {
			if got := fmt.Sprint(facts[name](i)); got != wanted[name] {
				differences = append(differences, name+"="+got)
			}
		}
	})
	if len(differences) > 0 {
		return errors.New(strings.Join(differences, "; "))
	}
	return err
}

// readChecked reads the archive. The oracle checks it too, unless it is that of a spare site.
func (s *site) readChecked() *content {
	if slices.Contains(s.plant.sites, s) {
		return s.check(quick)
	}
	return s.read(s.archive, quick)
}

// summary describes all that a repeated repair or import must not change.
func (s *site) summary() string {
	var text strings.Builder
	c := s.read(s.archive, quick)
	for day := range s.plant.days() {
		fmt.Fprintln(&text, worstOf(c.days[day]))
	}
	err := s.withArchive(func(_ *store.Archive, all store.Recordings) {
		for _, i := range all.Infos() {
			fmt.Fprintln(&text, i.Ref(), i.Verdict, i.Messages, i.Missing, i.Unsequenced, i.Redundant, i.Doubts)
		}
	})
	must(err)
	return text.String()
}

func TestWrongExpectationIsAFinding(t *testing.T) {
	const day = "plant days=1 feed=moldudp64 alone short no_recovery\nthen a run sessions\n"
	for line, text := range map[string]string{
		"expect a 1 intact lacks=1": "the day is complete; not proved: []; lacks=0",
		"expect a exit 1":           "the code is 0",
		"expect a printed 1 no way": "it was printed 0 times",
	} {
		s, err := parseScript(day + line)
		must(err)
		if f := playInBubble(t, s, io.Discard).finding(asExpected); f == nil || !strings.Contains(f.text, text) {
			t.Errorf("%q gives the finding %v, want %q", line, f, text)
		}
	}
}

func TestMistypedLineIsRefused(t *testing.T) {
	for line, want := range map[string]string{
		"expcet a 1 complete":     `line 2: "expcet" is no time`,
		"expect a 1 compelte":     `"compelte" is no verdict`,
		"expect a 4 complete":     "needs a day from 1 to 1",
		"expect c 1 incomplete":   "has done nothing before",
		"open wast: stored twice": "is no finding",
	} {
		if _, err := parseScript("plant days=1 feed=moldudp64\n" + line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives the error %v, want %q", line, err, want)
		}
	}
}
