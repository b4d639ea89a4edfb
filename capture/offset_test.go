package capture

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/verify"
)

// A setBack is one step of a clock.
type setBack struct {
	second int
	by     time.Duration
}

func (s *site) clockAhead() time.Duration {
	if time.Since(s.plant.began) < time.Duration(s.setBack.second)*time.Second {
		return s.ahead
	}
	return s.ahead - s.setBack.by
}

// A siteClock may be wrong.
type siteClock struct {
	*mcast.SystemClock
	site *site
}

func (c siteClock) Wall() moldcast.Stamp {
	return c.SystemClock.Wall() + moldcast.Stamp(c.site.clockAhead())
}

// A skewedLine takes its times from that clock.
type skewedLine struct {
	*mcasttest.Endpoint
	site *site
}

func (l skewedLine) LocalAddr() netip.AddrPort { return l.site.group() }

func (l skewedLine) ReadBatch(batch []mcast.Datagram) (int, error) {
	n, err := l.Endpoint.ReadBatch(batch)
	for i := range batch[:n] {
		batch[i].Stamp += moldcast.Stamp(l.site.clockAhead())
	}
	return n, err
}

// witnesses returns the offsets that a site has stored, and all its witnesses.
func (s *site) witnesses() (offsets []time.Duration, all []store.Witness) {
	a := must(store.Open(s.dir, store.Options{}))
	defer a.Close()
	must(a.Load(store.Query{})).Infos()
	for _, f := range store.FilesOf(a.Resident().Views()) {
		all = append(all, f.Witnesses...)
		for _, w := range f.Witnesses {
			if w.Offset != nil {
				offsets = append(offsets, time.Duration(*w.Offset))
			}
		}
	}
	return offsets, all
}

// repairFrom fetches the day of a plant into a directory.
func repairFrom(ctx context.Context, source repair.Site, dir string) error {
	a := must(store.OpenWriter(dir, store.Options{FS: PlantFS}))
	defer a.Close()
	calendars := must(a.Calendars(time.Now(), store.WholeLog))
	midnight := moldcast.StampOf(must(time.Parse(time.DateOnly, plantDate)))
	sync := repair.NewSync(a, "test", slog.New(slog.DiscardHandler))
	return sync.Channel(ctx, source, calendars, "test", store.Times{From: midnight, To: midnight + oneDay})
}

// repairFromArchiveOf must succeed, unless the day fails at the other site.
func (s *site) repairFromArchiveOf(other *site) {
	if err := s.tryRepairFrom(other); err != nil && other.outcome().Verdict.Sound() {
		s.plant.t.Error(err)
	}
}

// tryRepairFrom reads either the directory or a recovery stream of a stopped site.
func (s *site) tryRepairFrom(other *site) error {
	theirs := must(store.Open(other.dir, store.Options{}))
	defer theirs.Close()
	ctx, cancel := context.WithCancel(s.plant.t.Context())
	defer cancel()
	source := repair.ArchiveSite(theirs, "other")
	if s.plant.rng.IntN(2) == 0 {
		other.serve(ctx, theirs)
		source = repair.PeerSite(receiver.Config{Peers: receiver.Peers{Addrs: []string{"peer:1"}, Dial: other.dial}}, healTimeout)
	}
	err := repairFrom(ctx, source, s.dir)
	s.plant.story = append(s.plant.story, fmt.Sprintf("repaired from %s: %v", source.Name, err))
	return err
}

// emptySite returns a third site with the configuration of s, which has received nothing.
func (s *site) emptySite() *site {
	third := &site{plant: s.plant, dir: s.plant.t.TempDir(), isAlone: true, cut: [2]int{0, math.MaxInt}, change: s.change}
	third.start()
	time.Sleep(time.Second)
	third.end()
	return third
}

// copyByRepair returns an emptySite that has fetched the day from s.
func (s *site) copyByRepair() *site {
	third := s.emptySite()
	third.repairFromArchiveOf(s)
	return third
}

func TestSitesThatOverlapOnlyAtNoonMeasureTheirClocksOnce(t *testing.T) {
	for seed := range uint64(6) {
		runPlant(t, seed%2, func(p *plant) {
			early, late := p.sites[0], p.sites[1]
			early.outages = [][2]int{{100, allRun}}
			late.outages = [][2]int{{0, 80}}
			offset := []time.Duration{37 * time.Second, -37 * time.Second, 0}[seed%3]
			late.ahead = offset - time.Millisecond // Its line is that much slower.
			early.isAlone = seed >= 3
			late.isAlone = early.isAlone
			p.run()
			for i, want := range []time.Duration{offset, -offset} {
				s := p.sites[i]
				if s.isAlone {
					s.repairFromArchiveOf(p.sites[1-i])
					_, before := s.witnesses()
					s.repairFromArchiveOf(p.sites[1-i])
					if _, after := s.witnesses(); len(after) != len(before) {
						t.Errorf("seed %d: a second repair has added %+v to %+v", seed, after[len(before):], before)
					}
				}
				if got, _ := s.witnesses(); !slices.Equal(got, []time.Duration{want}) {
					t.Errorf("seed %d: site %d has the offsets %v, want %v", seed, i, got, want)
				}
			}
		})
	}
}

func TestAFastClockAtThePeerDoesNotProveTheClose(t *testing.T) {
	eachPlant(t, envtest.Size(12, 4), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		peer.ahead = 37 * time.Second
		stopsAt := closes + []int{-10, 10}[p.rng.IntN(2)]
		ours.cut = [2]int{closes - 30, math.MaxInt}
		peer.cut = [2]int{stopsAt, math.MaxInt}
		ours.isAlone = p.rng.IntN(2) == 0
		p.run()
		if ours.isAlone {
			ours.repairFromArchiveOf(peer)
		}
		o := ours.outcome()
		if stopsAt < closes {
			o.want(o.Verdict == store.Unverified && math.Round(o.Days[0].ClockAhead) == 37 && len(ours.unproved(new(verify.Monitor))) == 1)
		} else {
			o.want(o.Verdict == store.Complete && o.Days[0].TrustedClocks == nil)
		}
		copied := ours.copyByRepair().outcome()
		copied.want(copied.Verdict == o.Verdict)
	})
}

// A site with a new disk, or a central archive, gets what the source has learned from a peer with other times.
func TestACopyByRepairKeepsWhatAPeerHasProved(t *testing.T) {
	envtest.RepeatFinding(t, 132000, "32") // We have received the new take for a shorter time than the peer lags.
	envtest.RepeatFinding(t, 5, "58")      // Message 1 is not the earliest packet.
	envtest.RepeatFinding(t, 1, "31")      // We have stopped before the slow line of the peer delivered the new take.
	eachPlant(t, envtest.Size(60, 3), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		p.addChanges()
		from := opens + p.rng.IntN(closes-opens)
		if p.rng.IntN(2) == 0 {
			ours.cut = [2]int{from, math.MaxInt}
		} else {
			ours.outages = [][2]int{{from, allRun}}
		}
		if p.rng.IntN(2) == 0 {
			peer.lag = 5 * time.Second
		} else {
			peer.ahead = time.Duration(8-8*p.rng.IntN(3)) * time.Second
		}
		p.story = append(p.story, fmt.Sprintf("cut %v; the peer lags by %v, and is %v ahead", ours.cut, peer.lag, peer.ahead))
		p.run()
		for _, s := range []*site{ours, peer, ours.copyByRepair()} {
			o := s.outcome()
			o.want(o.Verdict == store.Complete && slices.Equal(o.messages, p.sent))
		}
	})
}

func TestASlowPeerDoesNotSpoilOurReset(t *testing.T) {
	t.Parallel()
	const nyse = 1 // Only heartbeats confirm its resets.
	runPlant(t, nyse, func(p *plant) {
		p.changes = []int{opens + 30}
		p.sites[1].lag = 5 * time.Second
		p.run()
		o := p.sites[0].outcome()
		o.want(o.Verdict == store.Complete)
	})
}

// restartWithSetBack gives a site one outage within the hours, and returns it. Its clock goes back by some seconds more than that:
// before the stop, during the outage, or after the start. The clock is wrong either before that step or after it.
func (s *site) restartWithSetBack() (from, to int) {
	p := s.plant
	from = opens + 15 + p.rng.IntN(10)
	to = from + 7
	s.outages = [][2]int{{from, to}}
	s.setBack = setBack{from - 3 + p.rng.IntN(14), time.Duration(14+p.rng.IntN(5)) * time.Second}
	s.ahead = s.setBack.by * time.Duration(p.rng.IntN(2))
	if p.rng.IntN(2) == 0 {
		s.change = func(c *Config) { c.Calendar = hours.Calendar{} }
	}
	p.story = append(p.story, fmt.Sprintf("ahead %v, set back %+v, has hours %v", s.ahead, s.setBack, s.change == nil))
	return from, to
}

func TestAClockThatIsSetBackHidesNoSession(t *testing.T) {
	envtest.RepeatFinding(t, 5000, "105")   // Only a message in the middle of the take shows the step.
	envtest.RepeatFinding(t, 5000, "9")     // By our slow clock, the last stored end lies just before the open.
	envtest.RepeatFinding(t, 132000, "90")  // The same happens with an orderly stop.
	envtest.RepeatFinding(t, 131000, "105") // The same happens without a peer.
	eachPlant(t, envtest.Size(150, 6), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		from, to := ours.restartWithSetBack()
		peer.outages, peer.change = ours.outages, ours.change
		ours.isAlone = p.rng.IntN(4) == 0
		peer.isAlone = ours.isAlone
		if p.rng.IntN(4) == 0 { // A constant offset must not hide the outage either.
			ours.setBack.second = 0
			ours.ahead *= 2
			p.story = append(p.story, fmt.Sprint("instead of that step, the clock is always ahead by ", ours.clockAhead()))
		}
		p.changes = []int{from, to + 1} // A whole session lies within the outage.
		p.isOutOfStep = true
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			// Nothing shows an earlier session to a site whose own clock lets its outage cover the open.
			startsLate := s.setBack.second == 0 && from+int(s.clockAhead().Seconds()) <= opens
			mayBeIntact := s.change != nil || startsLate
			o.want(o.lacksHours() && (o.Verdict == store.Unverified || o.Verdict == store.Intact && mayBeIntact))
			copied := s.copyByRepair().outcome()
			copied.want(!o.Verdict.IsWorseThan(copied.Verdict))
		}
	})
}

// Both sites miss a whole session. The clock of the peer is wrong by more than the length of that outage, so its times seem to cover ours.
func TestACopyByRepairDoesNotMixTwoClocks(t *testing.T) {
	eachPlant(t, envtest.Size(60, 3), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		from, to := peer.restartWithSetBack()
		ours.outages, ours.change = peer.outages, peer.change
		if p.rng.IntN(2) == 0 { // The offset is constant, and has either sign.
			peer.setBack.second = 0
			peer.ahead *= 2
		}
		p.changes = []int{from, to + 1}
		p.isOutOfStep = true
		p.run()
		third := ours.emptySite()
		for _, source := range p.sites {
			third.repairFromArchiveOf(source)
			copied := third.outcome()
			copied.want(copied.Verdict != store.Complete)
		}
	})
}

// Each site may be down or cut at any time, and either clock may be wrong or step.
func TestACopyByRepairIsCompleteExactlyIfItsSourceIs(t *testing.T) {
	envtest.RepeatFinding(t, 5000, "25") // After a restart, a slow clock makes the capture begin the same take again.
	envtest.RepeatFinding(t, 4000, "7")  // The first answer of a stream has a doubt.
	envtest.RepeatFinding(t, 6000, "60") // The source has seen the change to a take, but not the end of that take.
	eachPlant(t, envtest.Size(100, 3), func(p *plant) {
		p.addChanges()
		p.isOutOfStep = true
		hasHours := p.rng.IntN(4) > 0
		from := venueBegins + p.rng.IntN(90)
		for _, s := range p.sites {
			if p.rng.IntN(3) > 0 {
				from = venueBegins + p.rng.IntN(90)
			}
			blind := [2]int{from, min(from+3+p.rng.IntN(35), allRun)}
			if hasHours && p.rng.IntN(3) == 0 {
				s.cut = blind
			} else {
				s.outages = [][2]int{blind}
			}
			if !hasHours {
				s.change = func(c *Config) { c.Calendar = hours.Calendar{} }
			}
		}
		wrong := p.sites[p.rng.IntN(2)]
		wrong.ahead = time.Duration(15-30*p.rng.IntN(2)) * time.Second
		if p.rng.IntN(2) == 0 {
			wrong.setBack = setBack{venueBegins + p.rng.IntN(venueEnds-venueBegins), wrong.ahead}
		}
		p.story = append(p.story, fmt.Sprintf("site %d is %v ahead, set back %+v; cut %v and %v; has hours %v",
			wrong.line, wrong.ahead, wrong.setBack, p.sites[0].cut, p.sites[1].cut, hasHours))
		s := p.sites[0]
		if s == wrong { // By rule 6, the clock of a site says when its own hours are.
			p.margin = 15
		}
		p.run()
		source := s.outcome()
		source.want((source.Verdict != store.Complete || !source.lacksHours()) && !source.hasDuplicates())
		// A repair does not copy that a hole was a chosen stop.
		hasHole := slices.ContainsFunc(source.infos, func(i store.Info) bool { return i.Missing > 0 && !i.IsVoid() })
		for range 2 { // The second one is a copy of the copy.
			s = s.copyByRepair()
			copied := s.outcome()
			isSame := (copied.Verdict == store.Complete) == (source.Verdict == store.Complete && !hasHole)
			source.want(isSame)
			copied.want(isSame)
		}
	})
}

func (o siteDay) hasDuplicates() bool {
	return len(slices.Compact(slices.Clone(o.messages))) < len(o.messages)
}

// One session seems to span the hours. But if the first clock was ahead, the capture has stopped before the close.
func TestTheStatusKeepsADayThatAClockStepPutsInDoubt(t *testing.T) {
	eachPlant(t, 1, func(p *plant) {
		s := p.alone()
		p.goesOn = true
		s.outages = [][2]int{{venueEnds + 5, venueEnds + 10}}
		s.setBack = setBack{venueEnds + 7, time.Minute}
		p.run()
		o := s.outcome()
		o.want(o.Verdict == store.Unverified && len(s.unproved(new(verify.Monitor))) == 1)
	})
}

func TestAPeerCompletesADayOnWhichOurClockWasSetBack(t *testing.T) {
	eachPlant(t, envtest.Size(100, 4), func(p *plant) {
		s := p.sites[0]
		from, to := s.restartWithSetBack()
		p.framing, p.renames = feed.MoldUDP64{}, 1 // Without hours, only sessions with an end are whole.
		p.changes = [][]int{nil, {from + 5}, {from, to + 1}}[p.rng.IntN(3)]
		p.run()
		o := s.outcome()
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
		copied := s.copyByRepair().outcome()
		copied.want(copied.Verdict == store.Complete)
	})
}

// The step is in either direction, at either site, and at any time of the day.
func TestAClockStepRaisesNoAlarmIfOneSiteHasSeenTheWholeDay(t *testing.T) {
	envtest.RepeatFinding(t, 131000, "28") // We return in the next take, with exactly the number after the last one of the old take.
	envtest.RepeatFinding(t, 2, "19")      // The peer lists our own times, which a split has left in a redundant recording.
	envtest.RepeatFinding(t, 3, "43")      // The peer's running time is needed beyond our start.
	envtest.RepeatFinding(t, 1, "31")      // The times of the peer do not show the reset that we have missed.
	eachPlant(t, envtest.Size(100, 4), func(p *plant) {
		p.addChanges()
		if p.rng.IntN(4) > 0 {
			from := opens + p.rng.IntN(closes-opens)
			p.sites[0].outages = [][2]int{{from, from + 2 + p.rng.IntN(30)}}
		}
		p.runWithStep(venueBegins, venueEnds)
	})
}

func TestAClockStepNextToAMissedChangeCostsNoMessage(t *testing.T) {
	envtest.RepeatFinding(t, 5000, "28") // With our own times, each new copy seems to begin in the earlier take.
	envtest.RepeatFinding(t, 2000, "73") // After its step, a site seems to have been silent at the reset.
	envtest.RepeatFinding(t, 6000, "36") // The repeated ends of the old session seem to pause.
	envtest.RepeatFinding(t, 5000, "71") // We start with a fast clock, and first receive the end of the old take.
	eachPlant(t, envtest.Size(100, 3), func(p *plant) {
		p.changes = []int{opens + 8 + p.rng.IntN(15), opens + 35 + p.rng.IntN(15)}
		change := p.changes[p.rng.IntN(2)]
		p.sites[0].outages = [][2]int{{change - 10 + p.rng.IntN(14), change + 5 + p.rng.IntN(20)}}
		p.runWithStep(change-3, change+14)
	})
}

// runWithStep lets the clock of one site step between two seconds. The second site runs all day, so both must end with all messages.
func (p *plant) runWithStep(from, to int) {
	const step = 14 // seconds
	s := p.sites[p.rng.IntN(2)]
	s.setBack = setBack{from + p.rng.IntN(to-from), time.Duration(step-2*step*p.rng.IntN(2)) * time.Second}
	s.ahead = s.setBack.by * time.Duration(p.rng.IntN(2))
	p.story = append(p.story, fmt.Sprintf("site %d is %v ahead, set back %+v", s.line, s.ahead, s.setBack))
	p.run()

	// A step between the last message of one take and the first of the next one stores the same times as a cut line,
	// which may hide messages. Only the other site can rule that out, if it was running then by both times.
	at := s.setBack.second
	isBetweenTakes := p.precedesChange(at) || slices.Contains(p.changes, at)
	isUnseen := slices.ContainsFunc(p.sites[1-s.line].outages, func(o [2]int) bool { return o[0]-step <= at && at <= o[1]+step })
	for _, s := range p.sites {
		o := s.outcome()
		o.want(slices.Equal(o.messages, p.sent) && (o.Verdict == store.Complete || isBetweenTakes && isUnseen))
	}
}

// dayInBucket plays a day, and judges it in a bucket to which both sites have uploaded, and in an archive that has fetched it from there.
func dayInBucket(t *testing.T, seed uint64, prepare func(*plant)) (inBucket, copied *verify.Day) {
	var story []string
	dirs, third := []string{t.TempDir(), t.TempDir()}, t.TempDir()
	runPlant(t, seed, func(p *plant) {
		prepare(p)
		p.run()
		story = append(p.story, fmt.Sprint("changes ", p.changes))
		must(0, os.CopyFS(third, os.DirFS(p.sites[0].emptySite().dir)))
		for i, dir := range dirs {
			must(0, os.CopyFS(dir, os.DirFS(p.sites[i].dir)))
		}
	})
	t.Log(story)
	url := fmt.Sprint("s3://plain/", t.Name())
	for _, dir := range dirs {
		a := must(bucket.OpenWriter(dir, bucket.Options{Options: store.Options{FS: PlantFS}, URL: url}))
		must(0, errors.Join(a.Seal(t.Context(), nil), bucket.Upload(t.Context(), a, nil), a.Close()))
	}
	a := must(bucket.Open(url, bucket.Options{}))
	defer a.Close()
	must(0, repairFrom(t.Context(), repair.ArchiveSite(a, url), third))
	b := must(store.Open(third, store.Options{}))
	defer b.Close()
	request := verify.Request{Names: []string{plantDate}, Now: time.Now().UTC(), NeedsProof: true}
	return must(verify.Judge(t.Context(), a, request)).Days[0], must(verify.Judge(t.Context(), b, request)).Days[0]
}

// Each site may have a wrong clock, may upload first, and may hold copies with the times of the other one.
func TestABucketIsCompleteIfTheHoursAreProvedByTheClockOfEachSite(t *testing.T) {
	for _, variable := range s3test.Start(t).Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	for seed := range uint64(envtest.Size(80, 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			want := store.Complete
			day, copied := dayInBucket(t, seed, func(p *plant) {
				first := p.rng.IntN(2)
				early, late := p.sites[first], p.sites[1-first]
				early.cut = [2]int{opens + 40, math.MaxInt}
				late.outages = [][2]int{{0, opens + 15}}
				wrong := p.sites[p.rng.IntN(2)]
				wrong.ahead = time.Duration(15-30*p.rng.IntN(2)) * time.Second
				if p.rng.IntN(2) == 0 { // By the slower clock, the last site loses its line before the close.
					late.cut = [2]int{closes - 8 - int(min(wrong.ahead, 0).Seconds()), math.MaxInt}
					want = store.Unverified
				}
				early.isAlone = p.rng.IntN(2) == 0
				late.isAlone = early.isAlone
				p.changes = [][]int{nil, {opens + 28}}[p.rng.IntN(2)]
				p.story = append(p.story, fmt.Sprintf("site %d is %v ahead, cut %v, alone %v", wrong.line, wrong.ahead, late.cut, late.isAlone))
			})
			if day.Verdict != want {
				t.Errorf("the day is %s, want %s: %+v", day.Verdict, want, day.Blind)
			}
			if copied.Verdict != want {
				t.Errorf("the copy is %s, want %s: %+v", copied.Verdict, want, copied.Blind)
			}
		})
	}
}
