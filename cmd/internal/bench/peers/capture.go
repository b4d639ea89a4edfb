package main

import (
	"fmt"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file compares a capture with dumpcap and tcpdump: the highest packet rate that each records without loss, and its
// CPU time per packet. A step is one run of one recorder at one rate. The numbered goals are listed in main.go.
//
// A benchmark is one run of this program. s.record runs a step, and s.add and s.notef add a row or a note to the table of
// results. s.length is the duration of a step, and s.precision is the relative error at which the search for a rate stops.

// neverFull is a segment size that no step reaches, so that moldtape does not seal (compress) while it receives.
const neverFull = "3GiB"

// capture measures the loss-free rate (goal 1), the CPU time (goal 2), and the loss during a seal (goal 4). It does so for
// each packing, which is a number of messages per packet.
func (s *benchmark) capture() {
	for _, p := range s.packings {
		tx := newSender(s.generate(p))
		easy := load{rate: s.compareRates(p, tx) / 2, length: s.length} // All recorders sustain it.
		s.compareCPU(p, tx, easy)
		sealing := s.record(moldtapeRecorder("4MiB"), tx, easy) // It seals during the step.
		figure := fmt.Sprintf("packets lost while sealing, at %s packets/s (%s)", bench.Number(sealing.rate), p.name)
		s.add(row{figure: figure, own: float64(sealing.lost), lowerIsBetter: true, goal: 4})
		check(unix.Close(tx.fd))
	}
}

// A rateSearch finds the highest packet rate that a recorder sustains, by bisection. Its first step sends as fast as
// possible, which gives the upper bound.
type rateSearch struct {
	low, high     float64 // the highest sustained rate, and the upper bound, which is infinite before the first step
	senderLimited bool    // The recorder sustained the top speed of the sender.
}

// next returns the rate to try. The first one is infinite. While low is still far below high, an eighth of high
// stands in for it.
func (r *rateSearch) next() float64 { return (max(r.low, r.high/8) + r.high) / 2 }

// update takes the outcome of trying next: the rate that was sent, and whether it was sustained.
func (r *rateSearch) update(sent float64, sustained bool) {
	tried := r.next()
	switch {
	case !sustained:
		r.high = sent
	case math.IsInf(tried, 1): // The first step was sustained, so the search is over.
		*r = rateSearch{low: sent, high: sent, senderLimited: true}
	case sent < 0.98*tried: // The sender fell behind, so higher rates cannot be shown.
		r.low, r.high = max(r.low, sent), tried
	default:
		r.low = sent
	}
}

func (r *rateSearch) done(precision float64) bool { return r.low >= (1-precision)*r.high }

// compareRates finds the loss-free rate of each recorder, and returns the lowest.
func (s *benchmark) compareRates(p packing, tx *sender) float64 {
	const mostSteps = 10
	recorders := []recorder{moldtapeRecorder(neverFull), dumpcap(), tcpdump(bufferMiB)}
	searches := []rateSearch{{high: math.Inf(1)}, {high: math.Inf(1)}, {high: math.Inf(1)}}
	for range mostSteps {
		for i, r := range recorders {
			if !searches[i].done(s.precision) {
				searches[i].update(s.sustains(r, tx, load{searches[i].next(), s.length / 2}))
			}
		}
	}
	for i, r := range recorders {
		if searches[i].low == 0 {
			check(fmt.Errorf("%s loses packets even at %.0f packets/s", r.name, searches[i].high))
		} else if searches[i].senderLimited {
			s.notef("With %s, the sender limited the loss-free rate of %s.", p.name, r.name)
		}
	}
	own, figure := searches[0].low, fmt.Sprintf("capture without loss, packets/s (%s)", p.name)
	s.add(row{figure: figure, own: own, tool: "`dumpcap`", other: searches[1].low, goal: 1, limit: 1})
	s.add(row{figure: figure, own: own, tool: "`tcpdump`", other: searches[2].low, goal: 1, limit: 0.9})
	return min(own, searches[1].low, searches[2].low)
}

// sustains reports whether a recorder loses nothing and keeps no backlog, which
// would lead to a loss later. It tries twice, because other load can spoil one step.
func (s *benchmark) sustains(r recorder, tx *sender, l load) (sent float64, ok bool) {
	for try := 0; try < 2 && !ok; try++ {
		result := s.record(r, tx, l)
		sent = result.rate
		ok = result.lost == 0 && result.backlog <= 250*time.Millisecond
	}
	return sent, ok
}

// compareCPU compares the CPU time per packet, without and with compression.
func (s *benchmark) compareCPU(p packing, tx *sender, l load) {
	measurement := func(r recorder, seal bool) func() []float64 {
		r.seal = seal
		return func() []float64 {
			result := s.record(r, tx, l)
			if result.lost != 0 {
				s.notef("With %s, %s lost %d packets in a measurement of CPU time.", p.name, r.name, result.lost)
			}
			return []float64{result.cpu}
		}
	}
	own := moldtapeRecorder(neverFull)
	const plain, compressed = false, true
	measurements := []func() []float64{
		measurement(own, plain), measurement(dumpcap(), plain), measurement(tcpdump(bufferMiB), plain),
		measurement(dumpcap(), compressed), measurement(own, compressed),
	}
	m := s.medians(measurements...) // m[i][0] is the median result of measurement i.
	ownCPU := m[0][0]
	dumpcapCPU := m[1][0]
	tcpdumpCPU := m[2][0]
	dumpcapCompressedCPU, ownCompressedCPU := m[3][0], m[4][0]
	limit := 1.0   // of our CPU time divided by that of dumpcap
	if p == full { // Goal 2 allows more for full packets.
		limit = 4
	}
	figure := fmt.Sprintf("CPU time of a capture per packet, without sealing (%s)", p.name)
	s.add(row{figure: figure, unit: " µs", own: ownCPU, tool: "`dumpcap`", other: dumpcapCPU, lowerIsBetter: true, goal: 2, limit: limit})
	s.add(row{figure: figure, unit: " µs", own: ownCPU, tool: "`tcpdump`", other: tcpdumpCPU, lowerIsBetter: true})
	sealing := row{figure: "the same with sealing", unit: " µs", own: ownCompressedCPU, lowerIsBetter: true}
	s.add(sealing.beside("`dumpcap` and `zstd -3`", dumpcapCompressedCPU).withGoal(13, 1))
}
