package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// plant measures what many channels cost a replay. The same packets are spread over 1, 20 and 200 channels, which take turns.
func (s *benchmark) plant() {
	pinSelf(bothCores)
	feed := bench.Generate(s.scaled(800_000), small.messages)
	check(os.RemoveAll(archiveDir))
	sizes := []int{1, 20, plantSize}
	var plants [][]string
	for _, channels := range sizes {
		plants = append(plants, writePlant(feed, channels))
	}
	for _, tx := range []string{"packet", "udp"} {
		var runs []func() []float64
		for _, plant := range plants {
			runs = append(runs, func() []float64 { return topSpeed(append(replayOf(tx, plant...), "--speed", "max"), len(feed.Pieces)) })
		}
		m := s.medians(runs...)
		for i, channels := range sizes[1:] {
			figure := fmt.Sprintf("%d channels: top speed with `tx: %s`, packets/s", channels, tx)
			s.add(row{figure: figure, own: m[i+1][0], tool: "1 channel", other: m[0][0], limit: 0.8})
		}
	}
	late := func(plant []string) func() []float64 {
		return func() []float64 {
			p := start(bothCores, append(replayOf("packet", plant...), "--rate", fmt.Sprint(steadyRate, "pps")))
			p.wait()
			return []float64{1e6 * p.number(`"pacing_error_seconds":\{[^}]*"p50":([-+.e\d]+)`)}
		}
	}
	m := s.medians(late(plants[len(plants)-1]), late(plants[0]))
	s.add(row{figure: "200 channels: median lateness that a replay reports", unit: " µs", own: m[0][0], tool: "1 channel", other: m[1][0], lowerIsBetter: true, limit: 10})
}

// writePlant adds so many channels to the archive, and deals the packets of a feed out to them. It returns the arguments with
// which a replay sends each to a group of its own.
func writePlant(feed *bench.Feed, channels int) (args []string) {
	a := must(store.OpenWriter(archiveDir, store.Options{Batch: true}))
	defer a.Close()
	var recordings []*store.Recording
	for i := range channels {
		r := must(a.RecordNew(fmt.Sprintf("c%d-%d", channels, i), bench.Session))
		recordings = append(recordings, r)
		args = append(args, r.Ref().String(), "--group", fmt.Sprintf("%s=239.254.0.%d:26400", r.Ref().Channel, i+1))
	}
	next := slices.Repeat([]moldcast.Seq{1}, channels)
	for i, p := range feed.Pieces {
		p.First = next[i%channels]
		p.Time = feed.Pieces[0].Time + moldcast.Stamp(1000*i)
		p.Arrival = p.Time
		must(recordings[i%channels].Append(p))
		next[i%channels] = p.Range().Next
	}
	for _, r := range recordings {
		check(r.Close())
	}
	check(a.Seal(context.Background(), nil))
	return args
}
