package conformance

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/inspect"
)

// This file prepares a scenario before the handler starts. Each scenario lists its needs, such as a request server or a
// second line. A need is a function that checks whether the feed and the handler's command allow the scenario, and adds
// what it has prepared to the plan.
//
// A tape is the run of messages that a scenario sends; most scenarios use the same one, the sample. The command is the
// handler's command line, whose placeholders, such as {requests}, show what the handler can do.
//
// The handler is the user's program under test. A suite is what the scenarios of one run share: the Config, the command and the
// sample. By default the handler must write each message as BinaryFILE. With --against-clean or --book it writes a format of its
// own, which s.anyFormat reports.

// selectScenarios applies Only and Skip.
func (c *Config) selectScenarios() ([]*Scenario, error) {
	all := Scenarios()
	if !c.Impair.Harmless() {
		all = append(all, custom)
	}
	var names []string
	for _, sc := range all {
		names = append(names, sc.Name)
	}
	for _, name := range slices.Concat(c.Only, c.Skip) {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("%w: there is no scenario %q; want %s", ErrConfig, name, strings.Join(names, ", "))
		}
	}
	return slices.DeleteFunc(all, func(sc *Scenario) bool {
		// --against-clean needs the scenario clean as its reference, and --impair is a request for the scenario custom.
		isImplied := sc == clean && c.AgainstClean || sc == custom
		isNamed := len(c.Only) == 0 || slices.Contains(c.Only, sc.Name)
		isWanted := isNamed && !slices.Contains(c.Skip, sc.Name)
		return !isWanted && !isImplied
	}), nil
}

// A plan has what a scenario needs before the handler starts.
type plan struct {
	scenario     *Scenario
	tape         *tape          // the messages to send
	successor    *tape          // the second session of the scenario new-session
	busiest      moldcast.Range // the second that the scenario burst sends at twice its speed
	missed       moldcast.Range // the messages that count as sent before the handler starts
	withheld     moldcast.Range // only in a control run: the messages that the handler cannot get; see reference.go
	usesLineB    bool
	usesRequests bool
	isEarly      bool // The fault comes while the handler may still be starting.
}

// A need checks one precondition of a scenario, and may add to the plan. It returns an error of type skipped if the
// scenario does not apply.
type need func(*suite, *plan) error

func (s *suite) plan(sc *Scenario) (plan, error) {
	p := plan{scenario: sc, tape: s.sample}
	if s.reasonToSkipRest != "" {
		return p, skipped(s.reasonToSkipRest)
	}
	for _, meet := range sc.needs {
		if err := meet(s, &p); err != nil {
			return p, err
		}
	}
	return p, s.prepareBooks(p.tape)
}

// places are the ranges of messages at which the scenarios put their faults.
type places struct {
	short, long moldcast.Range // for a short and a long gap; they begin with the same message
	second      moldcast.Range // another fault as long as short, soon after it
	packet      moldcast.Range // the part of short that lies in its first packet
	cut         moldcast.Range // to be truncated: packet, or with --book only its first order, because only that is sure to show
	overlap     moldcast.Range // a packet whose second half is the beginning of short
	tail        moldcast.Range // the last messages
}

// placesIn chooses the places in a tape. With the seed 1 the faults begin after 400 messages, and with other seeds at a
// random later message. If the final book is judged, a loss begins with an order that is still in that book.
// firstLasting finds that order in a range, and returns the range's first message if there is none or t has no book.
func placesIn(t *tape, seed uint64) (p places) {
	long := moldcast.Seq(min(longFault, t.Len()/5))
	short := min(shortFault, long)
	// Derive hashes the seed. Subtracting the hash of 1 makes the shift 0 for that seed. The modulus leaves room for one
	// long fault before the place, and three after it.
	shift := (impair.Derive(seed, 0) - impair.Derive(1, 0)) % (t.Len() - 4*uint64(long))
	at := t.book.firstLasting(moldcast.Range{First: t.First + long + moldcast.Seq(shift), Next: t.Next - 3*long})
	p.short = rangeOf(at, short)
	p.long = rangeOf(at, long)
	second := t.book.firstLasting(rangeOf(p.short.Next+min(long, gapDistance), long-short))
	p.second = rangeOf(second, short)
	p.packet = moldcast.Range{First: at, Next: min(p.short.Next, t.packetEnd(at))}
	p.cut = p.packet
	if t.book != nil {
		p.cut = rangeOf(at, 1)
	}
	p.overlap = rangeOf(at-short/2, short)
	p.tail = rangeOf(t.Next-short, short)
	return p
}

// hasServer reports whether moldtape can answer requests in the protocol of the feed.
func (s *suite) hasServer() bool {
	_, ofVenue := recovery.Published(s.Feed)
	return ofVenue || s.Feed == moldcast.DefaultFeed
}

// hasAnswerGroup reports whether the answers go to a multicast group, as at Cboe and NYSE.
func (s *suite) hasAnswerGroup() bool {
	return s.hasServer() && s.framing.Properties().HasGroups
}

// requests is the need of a scenario in which the handler must request lost messages.
func requests(s *suite, p *plan) error {
	switch {
	case !s.hasServer():
		return skipped("moldtape cannot answer the requests of " + s.Feed)
	case !s.command.mayUse(requestsName):
		return skipped("the command has no {requests}")
	case s.hasAnswerGroup() && !s.command.mayUse(answersName):
		return skipped("the command has no {answers}")
	}
	p.usesRequests = true
	return nil
}

// repairs is the need of a scenario in which the handler must recover from a loss, by a request or else by a snapshot.
func repairs(s *suite, p *plan) error {
	err := requests(s, p) // It comes first, so that the plan uses requests whenever they are possible.
	if s.takesSnapshotsAsRepairs() {
		return nil
	}
	return err
}

// canRequest reports whether the need requests is met.
func (s *suite) canRequest() bool { return requests(s, new(plan)) == nil }

// canRepair reports whether the need repairs is met.
func (s *suite) canRepair() bool { return repairs(s, new(plan)) == nil }

// takesSnapshotsAsRepairs reports whether a snapshot can replace lost messages. It cannot if the output must have each one.
func (s *suite) takesSnapshotsAsRepairs() bool { return s.anyFormat() && s.expectsSnapshots }

// lineB is the need of a scenario that sends on two lines.
func lineB(s *suite, p *plan) error {
	if !s.command.mayUse(groupBName) {
		return skipped("the command has no {group_b}")
	}
	p.usesLineB = true
	return nil
}

// mayBeginAnywhere reports whether the handler can learn where a tape begins.
func (s *suite) mayBeginAnywhere() bool {
	return s.command.mayUse(firstName) || s.takesSnapshotsAsRepairs()
}

// lateStart is the need of late-join. It chooses the first messages, which the handler misses.
func lateStart(s *suite, p *plan) error {
	if p.tape.First != 1 && !s.mayBeginAnywhere() {
		return skipped("the messages do not begin at 1, and the command has no {first}")
	}
	p.missed = p.tape.shortenForRequests(leading(p.tape.Range, placesIn(p.tape, s.Seed).long.Len()))
	return nil
}

// numbers is the need for a feed with sequence numbers.
func numbers(s *suite, _ *plan) error {
	if s.framing.Properties().Counts == feed.CountsArrivals {
		return skipped("a raw feed has no sequence numbers")
	}
	return nil
}

// sessionNames is the need for a feed whose packets name their session. Other feeds are called dated, because moldtape names
// their sessions by the date.
func sessionNames(s *suite, _ *plan) error {
	if s.framing.Properties().Dated() {
		return skipped("the packets of " + s.Feed + " name no session")
	}
	return nil
}

// packetOf returns the need for a feed that has a kind of control packet.
func packetOf(kind moldcast.Kind, name string) need {
	return func(s *suite, p *plan) error {
		if len(p.tape.control(kind, p.tape.Next)) == 0 {
			return skipped(s.Feed + " has no " + name)
		}
		return nil
	}
}

// roomForOverlap is the need for a packet that holds both old and new messages.
func roomForOverlap(s *suite, p *plan) error {
	both := p.tape.piece(placesIn(p.tape, s.Seed).overlap)
	if s.framing.Properties().MaxCount < both.Msgs.Len() {
		return skipped("a packet of " + s.Feed + " has only one number")
	}
	if len(p.tape.encode(p.tape.session(), both)) > recovery.NYSEMaxPacket { // No feed has a lower limit.
		return skipped("the messages are too long to share a packet")
	}
	return nil
}

// nextSession is the need of new-session. It prepares the messages of the second session.
func nextSession(s *suite, p *plan) (err error) {
	if s.anyFormat() {
		return skipped("only BinaryFILE shows what a second session must give")
	}
	p.successor, err = s.successor(p.tape)
	return err
}

// busiestSecond is the need of burst. It replaces the tape with one that has the recording's busiest second.
func busiestSecond(s *suite, p *plan) error {
	busiest, err := inspect.Busiest(s.ctx, s.View, s.Range, time.Second)
	if errors.Is(err, inspect.ErrUntimed) {
		return skipped("the recording has no arrival times")
	}
	if err != nil {
		return err
	}
	// A tape must have no hole, so the longest stored part of that second is used.
	for _, stored := range s.View.Coverage() {
		if part := leading(stored.Intersect(busiest.Seqs()), maxTape); part.Len() > p.busiest.Len() {
			p.busiest = part
		}
	}
	p.tape, err = s.tapeWith(p.busiest)
	return err
}

// impairedPart is the need of --impair. It makes sure that the tape has the messages that the user wants dropped.
func impairedPart(s *suite, p *plan) (err error) {
	var dropped moldcast.Range
	for _, f := range s.Impair.Script {
		dropped = dropped.Span(f.Messages)
	}
	if s.Impair.Loses() {
		if err := repairs(s, p); err != nil {
			return err
		}
	}
	if dropped.Empty() {
		return nil
	}
	if dropped.Intersect(s.Range) != dropped {
		return skipped(fmt.Sprintf("the messages %v are not within %v", dropped, s.Range))
	}
	p.tape, err = s.tapeWith(dropped)
	return err
}

// checkImpair returns an error if the faults of --impair cannot be tested. The user has requested them explicitly, so
// skipping their scenario would mislead.
func (s *suite) checkImpair() error {
	if s.Impair.Harmless() {
		return nil
	}
	_, err := s.plan(custom)
	if why, ok := errors.AsType[skipped](err); ok {
		return fmt.Errorf("%w: --impair cannot be tested: %s", ErrConfig, string(why))
	}
	return err
}
