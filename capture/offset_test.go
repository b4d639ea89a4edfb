package capture

import (
	"log/slog"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// A skewedLine takes its times from a wrong clock.
type skewedLine struct {
	*mcasttest.Endpoint
	ahead time.Duration
}

func (l skewedLine) ReadBatch(batch []mcast.Datagram) (int, error) {
	n, err := l.Endpoint.ReadBatch(batch)
	for i := range batch[:n] {
		batch[i].Stamp += moldcast.Stamp(l.ahead)
	}
	return n, err
}

// witnesses returns the offsets that a site has stored, and all its witnesses.
func (s *site) witnesses() (offsets []time.Duration, all []store.Witness) {
	a := must(store.Open(s.dir, store.Options{}))
	defer a.Close()
	must(a.Sessions())
	for _, f := range store.FilesOf(a.Views()) {
		all = append(all, f.Witnesses...)
		for _, w := range f.Witnesses {
			if w.Offset != nil {
				offsets = append(offsets, time.Duration(*w.Offset))
			}
		}
	}
	return offsets, all
}

func (s *site) repairFromArchiveOf(other *site) {
	ours, theirs := must(store.OpenWriter(s.dir, store.Options{})), must(store.Open(other.dir, store.Options{}))
	defer ours.Close()
	defer theirs.Close()
	calendars := must(store.ReadCalendars(ours, time.Now(), store.WholeDay))
	day := store.Times{From: moldcast.StampOf(s.plant.began), To: moldcast.StampOf(s.plant.began) + lastDay}
	sync := repair.NewSync(ours, "test", slog.New(slog.DiscardHandler))
	if err := sync.Channel(s.plant.t.Context(), repair.ArchiveSite(theirs, "other"), calendars, "test", day); err != nil {
		s.plant.t.Error(err)
	}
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
