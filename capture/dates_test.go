package capture

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// alone returns the only site that records.
func (p *plant) alone() *site {
	p.sites[0].isAlone = true
	p.sites[1].outages = [][2]int{{0, math.MaxInt}}
	return p.sites[0]
}

// randomCalendar may have no hours, a holiday or an early close. The date of a plant is a Saturday.
func (p *plant) randomCalendar() (c hours.Calendar) {
	clock := func(second int) string { return fmt.Sprintf("00:%02d:%02d", second/60, second%60) }
	open := p.rng.IntN(allRun)
	week := fmt.Sprintf("%s %s-%s UTC", []string{"Mon-Sun", "Mon-Sun", "Mon-Fri"}[p.rng.IntN(3)], clock(open), clock(open+2+p.rng.IntN(40)))
	if p.rng.IntN(8) > 0 {
		must(0, c.Week.UnmarshalText([]byte(week)))
	}
	if kind := p.rng.IntN(5); kind < 2 {
		c.Holidays = make([]hours.Holiday, 1)
		must(0, c.Holidays[0].UnmarshalText([]byte(plantDate+[]string{"", " " + clock(open+1)}[kind])))
	}
	p.t.Log(c.Describe(plantDate))
	return c
}

func TestNoSettingExcusesALossOfARunningCapture(t *testing.T) {
	eachPlant(t, envtest.Size(45, 6), func(p *plant) {
		s := p.alone()
		s.change = func(c *Config) { c.Calendar = p.randomCalendar() }
		at := venueBegins + 1 + p.rng.IntN(venueEnds-venueBegins-2)
		s.loses = map[string]bool{fmt.Sprintf("0/%05d", 3*(at-venueBegins)+2): true} // the middle one of that second
		for from := venueBegins + p.rng.IntN(60); from < allRun; from += 5 + p.rng.IntN(60) {
			to := from + p.rng.IntN(4) // Each start has other hours. A stop of no length stands for a reload.
			if at < from || to < at {
				s.outages = append(s.outages, [2]int{from, to})
			}
		}
		p.run()
		o := s.outcome()
		o.want(o.Verdict == store.Incomplete && !o.IsClosed)
	})
}

func TestOnlyAnOrderlyStopOutsideTheHoursIsNoLoss(t *testing.T) {
	eachPlant(t, envtest.Size(18, 4), func(p *plant) {
		s := p.alone()
		s.outages = [][2]int{{venueBegins + 1 + p.rng.IntN(5), opens - 5}, {closes + 1 + p.rng.IntN(5), venueEnds - 5}}
		p.run()
		o := s.outcome()
		missing := uint64(len(p.sent) - len(o.messages))
		if s.kills {
			o.want(o.Verdict == store.Incomplete && o.Days[0].LostOutside == missing)
		} else {
			o.want(o.Verdict == store.Complete && o.Days[0].DuringStop == missing)
		}
	})
}

func TestAFullDiskFailsItsDateAtAnyTimeOfDay(t *testing.T) {
	eachPlant(t, envtest.Size(24, 3), func(p *plant) {
		s := p.alone()
		p.addChanges()
		from := venueBegins + 2 + p.rng.IntN(venueEnds-venueBegins-12)
		s.full = [2]int{from, from + 10 + p.rng.IntN(60)}
		if stop := from + 8; p.rng.IntN(2) == 0 { // A stop must not excuse what was refused before it.
			s.outages = [][2]int{{stop, stop + 5}}
		}
		s.change = func(c *Config) { c.Calendar = p.randomCalendar() }
		p.story = append(p.story, fmt.Sprint("full ", s.full))
		p.run()
		o := s.outcome()
		o.want(len(o.messages) < len(p.sent) && !o.Verdict.Sound())
	})
}

func TestAFullDiskThatRefusesOnlyHeartbeatsOutsideTheHoursFailsNoDate(t *testing.T) {
	eachPlant(t, envtest.Size(18, 3), func(p *plant) {
		s := p.alone()
		from := []int{venueBegins, closes}[p.rng.IntN(2)] + 3
		p.night = [2]int{from, from + 14}
		s.full = [2]int{from + 1, from + 12}
		if p.rng.IntN(2) == 0 {
			p.changes = []int{from + 5}
		}
		p.run()
		o := s.outcome()
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
	})
}

// unproved returns what the status of the site keeps after the close.
func (s *site) unproved(m *verify.Monitor) []*verify.Day {
	a := must(store.Open(s.dir, store.Options{}))
	defer a.Close()
	return m.Unproved(s.plant.t.Context(), a, must(a.Load(store.Query{NeedsView: store.NeedsNoView})), s.plant.began.AddDate(0, 0, -7))
}

func TestDeadLinesFailTheDayUntilAPeerCoversIt(t *testing.T) {
	eachPlant(t, envtest.Size(9, 3), func(p *plant) {
		s := p.sites[0]
		s.isAlone, s.kills = true, false
		s.cut = [2]int{opens + 1 + p.rng.IntN(closes-opens-1), math.MaxInt}
		p.run()
		time.Sleep(time.Hour)
		var monitor verify.Monitor
		o := s.outcome()
		blind := o.Days[0].Blind
		o.want(o.Verdict == store.Unverified && len(blind) == 1 && blind[0].Cause == "silent" && len(s.unproved(&monitor)) == 1)

		s.isAlone = false
		p.sites[1].start()
		s.start()
		time.Sleep(time.Minute)
		s.end()
		p.sites[1].end()
		o = s.outcome()
		o.want(o.Verdict == store.Complete && len(s.unproved(&monitor)) == 0)
	})
}

func TestTheFirstStartWithinTheHoursRaisesNoLastingProblem(t *testing.T) {
	eachPlant(t, 1, func(p *plant) {
		s := p.alone()
		s.outages = [][2]int{{0, opens + 20}}
		p.run()
		o := s.outcome()
		o.want(o.Verdict == store.Unverified && len(s.unproved(new(verify.Monitor))) == 0)
	})
}

func TestAChannelThatIsRenamedAfterTheCloseLeavesThatDay(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		s := p.alone()
		s.outages = [][2]int{{closes + 5, closes + 5}}
		s.change = func(c *Config) {
			if time.Since(p.began) > closes*time.Second {
				c.Channel = "renamed"
			}
		}
		p.run()
		o := s.outcome()
		o.want(o.Verdict == store.Complete && len(o.Days) == 1 && len(o.infos) == 2)
	})
}

func TestWithoutHoursAnOutageMayHideASession(t *testing.T) {
	for want, outages := range map[store.Verdict][][2]int{store.Complete: nil, store.Intact: {{opens, closes}}} {
		runPlant(t, 0, func(p *plant) {
			s := p.alone()
			s.change = func(c *Config) { c.Calendar = hours.Calendar{} }
			s.outages, s.kills = outages, false
			p.changes = []int{opens, closes}
			p.run()
			o := s.outcome()
			o.want(o.Verdict == want && len(o.Days[0].Blind) == len(outages))
		})
	}
}
