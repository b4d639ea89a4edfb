package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// This file measures what many channels cost. A plant is a site that receives many channels, each on two lines. The same
// packet rate is spread over 1, 20 and 200 channels, and the figures of a capture and a replay are compared with each other
// and with tcpdump. The limits are goal 11 in main.go.
//
// The benchmark is one run of this program. s.add appends a row to its table of results, s.notef adds a remark, and s.length
// is the length of one run, with which all times and amounts grow. A venue is a simulated exchange that counts what it has
// sent, and a process is a recorder that was started. check and must end this part of the benchmark after an error.

const (
	plantChannels = 200
	plantRate     = 200_000 // packets per second on all lines together
	nodeFile      = "step/node.yaml"
	plantArchive  = "step/archive"

	// These are sizes of the ring, the buffer in the kernel from which a recorder reads its packets.
	serviceRingMiB = 256  // for the measurements at a steady rate
	largestRingMiB = 1024 // holds the backlog of drain
)

// A plantFigure is a row that is measured for each number of channels.
type plantFigure struct {
	figure, unit   string
	higherIsBetter bool
	isLoss         bool // It must be 0, so it has no ratio.

	// These are the limits of the ratios, or 0: one channel to tcpdump, and plantChannels to one channel.
	toTcpdump, toOne float64
}

// plantFigures are in the order of the results of measurePlant. Those of measureTcpdump are the first ones.
var plantFigures = []plantFigure{
	{figure: "CPU time per packet at 200,000 packets/s", unit: " µs", toTcpdump: 3, toOne: 2},
	{figure: "draining a full ring, packets/s", higherIsBetter: true},
	{figure: "CPU time per packet while draining", unit: " µs"},
	{figure: "messages lost while draining", unit: " %", isLoss: true},
	{figure: "nearly idle, at 400 packets/s", unit: " cores"},
	{figure: "sockets instead of a ring, at 100,000 packets/s", unit: " cores"},
	{figure: "median lateness that a replay reports", unit: " µs", toOne: 10},
	{figure: "top speed of a replay, packets/s on each line", higherIsBetter: true, toOne: 0.5},
	{figure: "start and stop of a replay", unit: " s", toOne: 2},
}

// plant measures goal 11. The tools and the sender share both cores.
func (s *benchmark) plant() {
	pinSelf(bothCores)
	tx := newSender(s.generate(small))
	defer unix.Close(tx.fd)
	defer removeAll("step")
	sizes := []int{1, 20, plantChannels}
	measurements := []func() []float64{func() []float64 { return s.measureTcpdump(tx) }}
	for _, channels := range sizes {
		measurements = append(measurements, func() []float64 { return s.measurePlant(tx, channels) })
	}
	m := effort{runs: s.plantRuns}.medians(measurements...)
	ofTcpdump, own := m[0], m[1:]
	for i, f := range plantFigures {
		for size, channels := range sizes {
			r := row{figure: term.Count(channels, "channel") + ": " + f.figure, unit: f.unit, own: own[size][i], lowerIsBetter: !f.higherIsBetter}
			hasTcpdump := i < len(ofTcpdump)
			if hasTcpdump {
				s.add(r.beside("`tcpdump`", ofTcpdump[i]).withPlantGoalIf(channels == 1 && f.toTcpdump > 0, f.toTcpdump))
			}
			if channels > 1 && !f.isLoss {
				s.add(r.beside("1 channel", own[0][i]).withPlantGoalIf(channels == plantChannels && f.toOne > 0, f.toOne))
			} else if !hasTcpdump { // There is nothing to compare it with, so it gets a row of its own.
				s.add(r.withPlantGoalIf(f.isLoss, 0))
			}
		}
	}
	if length := cmp.Or(s.duration, s.longRun); length > 0 {
		s.longCapture(newStep(tx, plantChannels), length)
	}
}

// withPlantGoal makes a row count towards goal 11, with a limit.
func (r row) withPlantGoal(limit float64) row { return r.withGoal(11, limit) }

func (r row) withPlantGoalIf(applies bool, limit float64) row {
	if applies {
		return r.withPlantGoal(limit)
	}
	return r
}

// newStep prepares one run of a recorder. It empties the directory "step", to which the recorder writes, and returns a
// simulated exchange that has sent nothing.
func newStep(tx *sender, channels int) *venue {
	removeAll("step")
	check(os.Mkdir("step", 0o700))
	return newVenue(tx, channels)
}

// measureTcpdump has only one number of channels, because tcpdump does not distinguish them.
func (s *benchmark) measureTcpdump(tx *sender) []float64 {
	record := func(r recorder, measure func(*venue, *process) []float64) []float64 {
		v := newStep(tx, plantChannels)
		p := start(bothCores, r.argv)
		defer p.kill()
		p.await(r.ready)
		figures := measure(v, p)
		p.stop(syscall.SIGTERM)
		if dropped := p.count(r.droppedPackets); dropped > 0 {
			s.notef("%s lost %d of %d packets of the plant.", r.name, dropped, v.packets)
		}
		return figures
	}
	steady := func(v *venue, p *process) []float64 { return []float64{1e6 * s.cores(v, p, plantRate) / plantRate} }
	return append(record(tcpdump(serviceRingMiB), steady), record(tcpdump(largestRingMiB), s.drain)...)
}

// measurePlant returns the values of plantFigures for moldtape with so many channels.
func (s *benchmark) measurePlant(tx *sender, channels int) []float64 {
	steady := func(rate float64, flags ...string) float64 {
		v := newStep(tx, channels)
		p := startCapture(v, flags...)
		defer p.kill()
		p.await(moldtapeReady)
		cores := s.cores(v, p, rate)
		s.stopAndNoteLoss(v, p, rate)
		return cores
	}
	idle := steady(400, ring(serviceRingMiB)...)
	sockets := steady(plantRate/2, "--set=rx=udp")
	perPacket := 1e6 * steady(plantRate, ring(serviceRingMiB)...) / plantRate
	replayed := replayPlant() // It replays what the previous step has recorded.

	v := newStep(tx, channels)
	p := startCapture(v, ring(largestRingMiB)...)
	defer p.kill()
	p.await(moldtapeReady)
	drained := s.drain(v, p)
	return slices.Concat([]float64{perPacket}, drained, []float64{stopCapture(v, p), idle, sockets}, replayed)
}

func ring(mib int) []string {
	return []string{"--set=rx=ring", fmt.Sprintf("--set=rx_ring=%dMiB", mib)}
}

// startCapture starts a capture of all channels of a venue. It does not wait until that is ready.
func startCapture(v *venue, flags ...string) *process {
	writeNodeFile(v, "")
	return startNode(flags...)
}

func startNode(flags ...string) *process {
	return start(bothCores, append(moldtape(plantArchive, "capture", "--config", nodeFile, "--http", "127.0.0.1:8080"), flags...))
}

// writeNodeFile lists some other channels, and then those of a venue.
func writeNodeFile(v *venue, others string) {
	text := []byte("channels:\n" + others)
	for _, c := range v.channels {
		text = fmt.Appendf(text, "  - name: %s\n    lines:\n", c.name)
		for _, line := range c.lines {
			text = fmt.Appendf(text, "      - %v:%d,interface=%s,source=%v\n", line, group.Port(), receiveInterface, senderAddr)
		}
	}
	check(os.WriteFile(nodeFile, text, 0o600))
}

// stopCapture stops a capture, and returns the percentage of the venue's messages that the archive lacks.
func stopCapture(v *venue, p *process) float64 {
	p.waitUntilIdle()
	p.stop(syscall.SIGTERM)
	lost := v.messages
	for _, r := range listRecordings() {
		lost -= r.Messages
	}
	return 100 * float64(lost) / float64(v.messages)
}

func (s *benchmark) stopAndNoteLoss(v *venue, p *process, rate float64) {
	if lost := stopCapture(v, p); lost != 0 {
		s.notef("With %s at %s packets/s, moldtape lost %.2g %% of the messages.", term.Count(len(v.channels), "channel"), bench.Number(rate), lost)
	}
}

type recording struct {
	Channel, Verdict   string
	Messages, Segments int
}

func listRecordings() (list []recording) {
	argv := moldtape(plantArchive, "sessions", "--json")
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	check(json.Unmarshal(must(cmd.Output()), &list))
	return list
}

// sendPlant sends a load, and adds a note if the sender was too slow.
func (s *benchmark) sendPlant(v *venue, l load, tick func(time.Duration)) {
	if rate := v.send(l, tick); rate < 0.98*l.rate {
		s.notef("With %s, the sender reached only %s of %s packets/s.", term.Count(len(v.channels), "channel"), bench.Number(rate), bench.Number(l.rate))
	}
}

// cores returns the CPU time that a recorder needs for the packets of a second, after a warm-up.
func (s *benchmark) cores(v *venue, p *process, rate float64) float64 {
	var warmCPU time.Duration
	var warmPackets int
	// The load lasts 7 lengths of a run. The first 3 are the warm-up, whose CPU time and packets are subtracted.
	s.sendPlant(v, load{rate, 7 * s.length}, func(elapsed time.Duration) {
		if isWarmUp := elapsed < 3*s.length; isWarmUp {
			warmCPU = p.cpu()
			warmPackets = v.packets
		}
	})
	return (p.cpu() - warmCPU).Seconds() * rate / float64(v.packets-warmPackets)
}

// drain pauses a recorder while its ring fills, so that the sender does not limit it. It returns
// the packets per second and the CPU time per packet in µs, until the recorder writes no more.
func (s *benchmark) drain(v *venue, p *process) []float64 {
	const backlog = 4_000_000     // packets
	const quiet = 2 * time.Second // The recorder is done if it has not been busy for so long.
	const leastBytes = 1e6        // It is busy if it writes so much more than an idle one.
	const idleRate = 2e6          // An idle capture writes fewer bytes per second than this.
	p.waitUntilIdle()
	check(p.cmd.Process.Signal(syscall.SIGSTOP))
	v.burst(min(backlog, s.scaled(backlog)))
	before := p.cpu()
	written := p.counter("io", "wchar") // bytes
	began := time.Now()
	check(p.cmd.Process.Signal(syscall.SIGCONT))
	var busy, used time.Duration // the time and the CPU time until it was last seen busy
	for (busy == 0 || time.Since(began) < busy+quiet) && time.Since(began) < patience {
		time.Sleep(10 * time.Millisecond)
		idleBytes := idleRate * (time.Since(began) - busy).Seconds()
		if now := p.counter("io", "wchar"); now > written+idleBytes+leastBytes {
			written = now
			busy = time.Since(began)
			used = p.cpu() - before
		}
	}
	return []float64{float64(v.packets) / busy.Seconds(), 1e6 * used.Seconds() / float64(v.packets)}
}

// replayPlant returns the median lateness in µs, the top speed, and the mean seconds of start and stop.
// It replays the current date, so a measurement must not span midnight in UTC.
func replayPlant() []float64 {
	const number = `":([-+.e\d]+)`
	startAndStop := 0.0
	replay := func(speed string) *process {
		began := time.Now()
		p := start(bothCores, moldtape(plantArchive, "replay", began.UTC().Format(time.DateOnly), "--tz", "UTC",
			"--to-recorded-groups", "--interface", receiveInterface, "--linger", "0s", "--speed", speed, "--set", "tx=packet"))
		p.wait()
		startAndStop += time.Since(began).Seconds() - p.number(`"elapsed_seconds`+number)
		return p
	}
	late := replay("1").number(`"pacing_error_seconds":\{[^}]*"p50` + number)
	top := replay("max").number(`"packets_per_second` + number)
	return []float64{1e6 * late, top, startAndStop / 2}
}
