package arbiter_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/internal/takes"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A venue sends one session from one of several hosts. Its random day may be captured, with
// or without a request server, or be imported.
type venue struct {
	*world
	letter, host byte
	next         Seq
	oldest       Seq             // the first message that the server holds
	size         int             // the most messages in a packet
	lags         []time.Duration // of each line
	cut          []bool          // for each line
	hasEnd       bool            // the feed has an End of Session without a message
	isRestless   bool            // the node may restart between a sign and the next message
	story        []string
}

func newVenue(t *testing.T, seed uint64, changes ...func(*arbiter.Config)) *venue {
	random := envtest.Rand(seed, 57)
	name := []string{"", "", "iex-tp", "cboe-pitch", "nyse-pillar", "cta", "cme-mdp3"}[random.IntN(7)]
	cfg := arbiter.Config{From: 1, Feed: propertiesOf(t, name), Lines: 1 + random.IntN(2), Gap: gap.Config{Seed: seed}}
	switch random.IntN(3) {
	case 0:
		cfg.Gap.Sources = []gap.Limits{{Reports: name != ""}}
	case 1:
		cfg.Offline = true
		cfg.KeepOpen = true
		cfg.Gap.Timeout = gap.Forever
	}
	for _, change := range changes {
		change(&cfg)
	}
	v := &venue{world: newWorld(t, cfg, seed), letter: 'a', host: 1, next: 1, oldest: 1, hasEnd: name == ""}
	v.size = oneOf(v.world, 1, 10)
	v.lags = make([]time.Duration, cfg.Lines)
	v.cut = make([]bool, cfg.Lines)
	if cfg.Lines == 2 {
		v.lags[random.IntN(2)] = oneOf(v.world, 0, 0, 200*time.Millisecond, 2500*time.Millisecond, 8*time.Second)
	}
	v.note("feed %q, lags %v, %d servers, import %v, size %d", name, v.lags, len(v.servers), cfg.Offline, v.size)
	return v
}

func (v *venue) note(format string, args ...any) {
	v.story = append(v.story, fmt.Sprintf("\n%v at %d: ", v.now.Sub(1), v.next)+fmt.Sprintf(format, args...))
}

func (v *venue) deliver(p merge.Packet) {
	for line, lag := range v.lags {
		if v.cut[line] {
			continue
		}
		v.after(latency+lag, func() {
			p.Line = line
			if !v.cfg.Offline {
				v.offer(p)
				return
			}
			if v.cfg.Feed.Dated() {
				p.Session = moldcast.Session{}
			}
			v.offerFromFile(p, false, false)
		})
	}
}

func (v *venue) control(host byte, kind moldcast.Kind, next Seq) {
	p := packet(0, host, 0, Range{First: next, Next: next})
	p.Kind = kind
	v.deliver(p)
}

func (v *venue) sendMessages(n Seq) {
	v.deliver(packet(0, v.host, v.letter, Range{First: v.next, Next: v.next + n}))
	v.next += n
	v.serve()
}

// serve gives the request server all that the venue has sent.
func (v *venue) serve() {
	for i := range v.servers {
		v.servers[i] = server{v.letter, Range{First: v.oldest, Next: v.next}}
	}
}

// trade sends a few packets or many, fast or slowly.
func (v *venue) trade() {
	pace := oneOf(v.world, time.Millisecond, 30*time.Millisecond, 700*time.Millisecond)
	packets := oneOf(v.world, 1, 2, 5, 40)
	v.note("host %d sends %d packets, one in %v", v.host, packets, pace)
	for range packets {
		v.sendMessages(Seq(1 + v.random.IntN(v.size)))
		v.wait(pace)
	}
}

func (v *venue) interval() time.Duration { return max(time.Second, v.cfg.Feed.Quiet) }

// countsHeartbeats reports whether a heartbeat is a message with a number of its own.
func (v *venue) countsHeartbeats() bool { return v.cfg.Feed.Counts == feed.CountsPackets }

// repeat sends heartbeats or ends at the interval of the feed.
func (v *venue) repeat(kind moldcast.Kind, times int) {
	v.note("host %d sends %d of the kind %v", v.host, times, kind)
	for range times {
		if kind == moldcast.Heartbeat && v.countsHeartbeats() {
			v.sendMessages(1)
		} else {
			v.control(v.host, kind, v.next)
		}
		v.wait(v.interval())
	}
}

func (v *venue) goOn() {
	v.trade()
	v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 1, 6))
}

// outlastLag sends heartbeats until the slowest line has delivered all earlier packets.
func (v *venue) outlastLag() {
	v.repeat(moldcast.Heartbeat, int((slices.Max(v.lags)+time.Second-1)/time.Second))
}

// leaveBehind lets a host repeat a heartbeat or an end, until the venue returns to it.
func (v *venue) leaveBehind(host byte, kind moldcast.Kind, next Seq) {
	v.note("host %d keeps sending the kind %v with %d", host, kind, next)
	var again func()
	again = func() {
		if v.host != host && !v.countsHeartbeats() {
			v.control(host, kind, next)
			v.after(v.interval(), again)
		}
	}
	v.after(time.Duration(v.random.IntN(1000))*time.Millisecond, again)
}

// upgrade restarts the node between two packets, or begins the next file.
func (v *venue) upgrade() {
	v.note("the node restarts")
	v.stop()
	v.start()
}

func (v *venue) upgradeIfRestless() {
	if v.isRestless && v.random.IntN(2) == 0 {
		v.upgrade()
	}
}

func (v *venue) setCut(cut bool) {
	v.note("the lines are cut: %v", cut)
	for line := range v.cut {
		v.cut[line] = cut
	}
}

// finish ends the session, and stops the node some time later.
func (v *venue) finish() {
	if v.hasEnd {
		v.repeat(moldcast.End, 4)
	} else {
		v.repeat(moldcast.Heartbeat, 4)
	}
	v.wait(oneOf(v.world, 15*time.Second, 15*time.Second, 2*time.Minute))
	v.stop()
}

// isBest reports whether t has all that the venue has sent last, and no doubt.
func (v *venue) isBest(t *take) bool {
	want := fmt.Sprintf("%c[%v] current", v.letter, Range{First: 1, Next: v.next})
	if v.hasEnd {
		want = fmt.Sprintf("%c[%v] ended current", v.letter, Range{First: 1, Next: v.next})
	}
	return t.String() == want && len(t.discontinuities) == 0 && t.end%v.next == 0
}

// looksSound reports whether t has neither a hole nor a doubt.
func (t *take) looksSound() bool {
	return len(t.discontinuities) == 0 && len(t.held.Missing(Range{First: t.first, Next: max(t.end, t.held.Bounds().Next)})) == 0
}

func (t *take) isOfTestSender() bool { return t.letters['a'] == nil && t.letters['x'] != nil }

func (v *venue) fail(seed uint64) {
	v.t.Errorf("seed %d: %s\n%s", seed, v.story, v.summary())
}

const restless = true // see venue.isRestless

// playDays plays each day with many seeds, and checks the result.
func playDays(t *testing.T, days map[string]func(*venue), isRestless bool, check func(v *venue, seed uint64)) {
	for name, play := range days {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(envtest.Size(2000, 40)) {
				v := newVenue(t, seed)
				v.isRestless = isRestless
				v.goOn()
				play(v)
				v.finish()
				check(v, seed)
			}
		})
	}
}

// linesSettleFailovers reports whether the node has two lines, and no server of the venue.
func (v *venue) linesSettleFailovers() bool {
	return len(v.lags) == 2 && !slices.ContainsFunc(v.cfg.Gap.Sources, func(l gap.Limits) bool { return !l.IsStream() })
}

var ordinaryDays = map[string]func(*venue){
	"two lines see a failover after a silence": func(v *venue) {
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, takes.ConfirmPackets))
		for i := 0; i < 2 && v.linesSettleFailovers(); i++ {
			v.failOverInSilence()
		}
	},
	"a failover and back": func(v *venue) {
		for range 1 + v.random.IntN(3) {
			v.host = 3 - v.host
			heartbeats := oneOf(v.world, 0, 0, 1, 5)
			v.repeat(moldcast.Heartbeat, heartbeats)
			if heartbeats > 0 {
				oneOf(v.world, v.upgrade, func() {})()
			}
			v.goOn()
			oneOf(v.world, v.upgrade, v.goOn, func() {})()
		}
	},
	"the old site still sends heartbeats": func(v *venue) {
		for range 1 + v.random.IntN(2) {
			v.host = 3 - v.host
			v.leaveBehind(3-v.host, moldcast.Heartbeat, v.next)
			v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 1, 5))
			v.goOn()
			oneOf(v.world, v.upgrade, v.goOn, func() {})()
			v.goOn()
			v.repeat(moldcast.Heartbeat, 2) // Only that shows a restarted node which site is the old one.
		}
	},
	"the old site still sends the end of yesterday": func(v *venue) {
		yesterday := oneOf[Seq](v.world, 1, 30, 300, 5000, 500_000)
		kind := oneOf(v.world, moldcast.End, moldcast.Heartbeat)
		v.leaveBehind(2, kind, yesterday)
		if yesterday < 5000 && !v.countsHeartbeats() { // Only a later message shows that such a number is not that of a new site.
			v.control(2, kind, yesterday)
			v.wait(time.Millisecond)
		}
		v.goOn()
		v.repeat(moldcast.Heartbeat, 2)
		v.outlastLag()
		oneOf(v.world, v.upgrade, v.goOn)()
		v.wait(time.Duration(v.random.IntN(900)) * time.Millisecond)
		v.goOn()
		v.repeat(moldcast.Heartbeat, 1)
		v.goOn() // Only later messages show a restarted node which site is the old one.
		if v.next == yesterday {
			v.sendMessages(1)
		}
	},
	"a test sender uses the name": func(v *venue) {
		if !v.hasEnd || v.cfg.Offline { // An import keeps all that nothing contradicts.
			return
		}
		v.sendMessages(10)
		pace := oneOf(v.world, time.Millisecond, 300*time.Millisecond)
		first := oneOf[Seq](v.world, 1, 5000)
		for i := range Seq(oneOf(v.world, 3, 40)) {
			q := first + 5*i
			v.after(time.Duration(i)*pace, func() { v.deliver(packet(0, 9, 'x', Range{First: q, Next: q + 5})) })
		}
		v.goOn()
		v.repeat(moldcast.Heartbeat, 15)
		v.goOn()
	},
	"heartbeats follow the end": func(v *venue) {
		if v.hasEnd {
			v.repeat(moldcast.End, oneOf(v.world, 1, 5))
			v.wait(oneOf(v.world, 0, 5*time.Second, 2*time.Minute))
			oneOf(v.world, v.upgrade, func() {})()
			v.repeat(moldcast.Heartbeat, 5)
			if v.takes[0].end == 0 {
				v.t.Errorf("the end is erased: %s", v.story)
			}
		}
	},
	"one line is cut": func(v *venue) {
		if len(v.lags) == 1 {
			return
		}
		for range 1 + v.random.IntN(2) {
			v.goOn()
			line := v.random.IntN(2)
			v.note("line %d is cut", line)
			v.cut[line] = true
			v.goOn()
			failsOver := v.random.IntN(3) == 0
			if failsOver {
				v.host++
			}
			v.goOn()
			v.repeat(moldcast.Heartbeat, v.random.IntN(6))
			if !failsOver { // A line proves a discontinuity only with the packets of one address.
				oneOf(v.world, v.upgrade, func() {})()
			}
			v.note("it returns")
			v.cut[line] = false
			v.goOn()
			v.outlastLag()
			if v.arbiter.Contradicts(0) || v.arbiter.Contradicts(1) {
				v.t.Errorf("the lines seem to conflict: %s", v.story)
			}
		}
	},
}

// failOverInSilence lets the other host continue with the next number after a silence.
func (v *venue) failOverInSilence() {
	v.wait(oneOf[time.Duration](v.world, 4, 30)*v.interval() + slices.Max(v.lags))
	v.host = 3 - v.host
	v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 2))
	v.goOn()
}

// eachDayWithAServer plays the days on which the node has a server of the venue.
func eachDayWithAServer(t *testing.T, play func(v *venue, seed uint64)) {
	t.Parallel()
	for seed := range uint64(envtest.Size(3000, 200)) {
		v := newVenue(t, seed, func(cfg *arbiter.Config) {
			if len(cfg.Gap.Sources) > 0 && cfg.Gap.Sources[0].Reports {
				cfg.Gap.Sources[0].MaxMessages = 1000
			}
		})
		if len(v.servers) > 0 {
			v.goOn()
			v.repeat(moldcast.Heartbeat, takes.ConfirmPackets)
			play(v, seed)
		}
	}
}

func TestOnlyTwoLinesSettleAFailoverWhileTheServerIsDead(t *testing.T) {
	eachDayWithAServer(t, func(v *venue, seed uint64) {
		v.isServerDead = true
		for range 1 + v.random.IntN(2) {
			v.failOverInSilence()
		}
		v.finish()
		hasTwoLines := len(v.lags) == 2
		if len(v.takes) != 1 || v.isBest(v.takes[0]) != hasTwoLines {
			v.fail(seed)
		}
	})
}

// The new site has another take, which hits the next number. Its server holds other first messages, or none.
func TestLinesSettleNoFailoverThatALiveServerDoesNotConfirm(t *testing.T) {
	eachDayWithAServer(t, func(v *venue, seed uint64) {
		v.letter++
		v.oldest = oneOf(v.world, 1, v.next)
		v.serve()
		v.failOverInSilence()
		v.repeat(moldcast.Heartbeat, 1)
		v.outlastLag()
		v.isServerDead = v.random.IntN(2) == 0
		v.finish()
		for _, take := range v.takes {
			if take.looksSound() && take.isMixed() {
				v.fail(seed)
			}
		}
	})
}

// The venue's server is dead, and a peer has other bytes for the numbers of a failover. Only those of today show a restart.
func TestOnlyAPeerOfAnEarlierDayLetsTwoLinesSettleAFailover(t *testing.T) {
	t.Parallel()
	const venueServer, peer = 0, 1
	for seed := range uint64(envtest.Size(200, 20)) {
		v := newVenue(t, seed, func(cfg *arbiter.Config) {
			*cfg = arbiter.Config{From: 1, Feed: cfg.Feed, Lines: 2, Gap: gap.Config{Seed: seed}}
			cfg.Gap.Sources = []gap.Limits{venueServer: {Reports: true, MaxMessages: 1000}, peer: {Reports: true}}
		})
		v.goOn()
		v.repeat(moldcast.Heartbeat, takes.ConfirmPackets)
		isOfYesterday := seed%2 == 0
		v.serverTime = epoch + moldcast.Stamp(v.now)
		if isOfYesterday {
			v.serverTime -= moldcast.Stamp(24 * time.Hour)
		}
		v.onRequest = func() {
			v.servers[venueServer] = server{}
			v.servers[peer] = server{'z', Range{First: 1, Next: v.next}}
		}
		v.failOverInSilence()
		v.finish()
		if len(v.takes) != 1 || v.isBest(v.takes[0]) != isOfYesterday {
			v.fail(seed)
		}
	}
}

// The capture starts before the session, and at first receives only the old site.
func TestAStaleSenderThatComesFirstLeavesNothing(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(2000, 40)) {
		v := newVenue(t, seed)
		if !v.hasEnd || v.cfg.Offline {
			continue
		}
		v.cfg.From = Seq(v.random.IntN(2))
		v.upgrade()
		v.leaveBehind(2, oneOf(v.world, moldcast.End, moldcast.Heartbeat), oneOf[Seq](v.world, 5000, 500_000))
		v.wait(oneOf(v.world, 3*time.Second, 30*time.Second))
		v.goOn()
		v.outlastLag()
		v.goOn()
		v.finish()
		v.takes = slices.DeleteFunc(v.takes, func(t *take) bool { return t.held.Len() == 0 })
		if len(v.takes) != 1 || !v.isBest(v.takes[0]) {
			v.fail(seed)
		}
	}
}

func TestDayOnWhichEveryMessageArrivesIsOneTakeWithoutADoubt(t *testing.T) {
	t.Parallel()
	playDays(t, ordinaryDays, !restless, func(v *venue, seed uint64) {
		v.acceptTestSender()
		v.takes = slices.DeleteFunc(v.takes, (*take).isOfTestSender)
		if len(v.takes) != 1 || !v.isBest(v.takes[0]) {
			v.fail(seed)
		}
	})
}

var daysWithASign = map[string]func(*venue){
	"the venue continues after its end": func(v *venue) {
		if !v.hasEnd {
			return
		}
		v.repeat(moldcast.End, oneOf(v.world, 1, 5))
		v.wait(oneOf(v.world, 0, 5*time.Second, 2*time.Minute))
		v.setCut(true)
		v.host = oneOf[byte](v.world, 1, 1, 2)
		v.goOn()
		oneOf(v.world, v.upgrade, func() {})()
		v.setCut(false)
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 3))
		oneOf(v.world, v.goOn, func() {})()
	},
	"a standby lacks messages, and its first ones are lost": func(v *venue) {
		if v.countsHeartbeats() {
			return
		}
		v.sendMessages(10)
		v.wait(oneOf(v.world, 200*time.Millisecond, time.Second, 5*time.Second))
		lacking := oneOf[Seq](v.world, 1, 1, 7)
		v.host = oneOf[byte](v.world, 1, 2, 2)
		v.letter++
		v.next -= lacking
		clear(v.servers)
		heartbeats := oneOf(v.world, 1, 2, 5)
		if len(v.cut) == 2 && v.host != 1 && v.lags[0] == v.lags[1] { // Only one line shows the sign.
			v.cut[v.random.IntN(2)] = v.random.IntN(2) == 0
		}
		v.repeat(moldcast.Heartbeat, heartbeats)
		if heartbeats == 5 {
			v.outlastLag()
			oneOf(v.world, v.upgrade, func() {})()
		}
		v.upgradeIfRestless()
		v.setCut(true)
		v.sendMessages(lacking)
		v.setCut(false)
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 2))
		v.upgradeIfRestless()
		if !v.hasEnd || v.random.IntN(4) > 0 {
			v.goOn()
		}
	},
	"a standby lacks the last message, and the old site goes on": func(v *venue) {
		if v.countsHeartbeats() {
			return
		}
		v.sendMessages(2)
		v.wait(200 * time.Millisecond)
		v.host++
		v.leaveBehind(v.host-1, moldcast.Heartbeat, v.next)
		v.letter++
		v.next--
		clear(v.servers)
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 1, 2, 5))
		v.upgradeIfRestless()
		v.setCut(true)
		v.sendMessages(1)
		v.setCut(false)
		v.goOn()
	},
	"all messages of a new site are lost, and the old site goes on": func(v *venue) {
		if !v.hasEnd {
			return
		}
		v.host++
		v.leaveBehind(v.host-1, oneOf(v.world, moldcast.Heartbeat, moldcast.End), v.next)
		v.setCut(true)
		v.sendMessages(oneOf[Seq](v.world, 1, 10, 100))
		v.setCut(false)
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 5))
	},
	"another address continues after a silence": func(v *venue) {
		v.wait(oneOf[time.Duration](v.world, 4, 30)*v.interval() + slices.Max(v.lags))
		if v.random.IntN(2) == 0 || v.linesSettleFailovers() {
			v.upgrade()
		}
		v.host++
		v.letter++
		v.serve()
		v.repeat(moldcast.Heartbeat, oneOf(v.world, 0, 0, 2))
		v.goOn()
	},
}

// A take without a hole or a doubt has the messages of one sender, and ends only where that has ended.
func TestSignOfAnotherTakeNeedsAProofOrLeavesADoubt(t *testing.T) {
	t.Parallel()
	playDays(t, daysWithASign, !restless, func(v *venue, seed uint64) {
		for _, take := range v.takes {
			if take.looksSound() && (take.isMixed() || take.end != 0 && !v.isBest(take)) {
				v.fail(seed)
			}
		}
		if isHonest := v.letter == 'a'; isHonest && len(v.servers) > 0 && !v.isBest(v.takes[0]) {
			v.fail(seed)
		}
	})
}

// The node restarts after it has received the sign. A doubt or a second take is enough then.
func TestRestartOfTheNodeDoesNotForgetASign(t *testing.T) {
	t.Parallel()
	playDays(t, daysWithASign, restless, func(v *venue, seed uint64) {
		for _, take := range v.takes {
			endsWrongly := take.end != 0 && (take.end != v.next || take.letters[v.letter] == nil)
			if take.looksSound() && (take.isMixed() || endsWrongly) {
				v.fail(seed)
			}
		}
	})
}
