package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file compares a capture with tcpdump and dumpcap. A venue sends each packet on lines A and B, and every recorder has
// joined both. Each recorder runs alone.

const (
	steadyRate = 150_000 // packets per second, on all lines together
	plantSize  = 200     // channels

	// These are sizes of the ring, the buffer in the kernel from which a recorder reads its packets.
	serviceRingMiB = 256  // for a steady rate
	largestRingMiB = 1024 // holds a backlog
)

// A scene is what the venue sends.
type scene struct {
	name     string
	feed     *bench.Feed
	channels int
}

// captureGoals are the limits of a scene's ratios. 0 is none.
type captureGoals struct{ toTcpdump, toDumpcap, uncompressed, kernel float64 }

// capture measures the CPU time of a packet, and the highest rate.
func (s *benchmark) capture() {
	itch := s.generate(small)
	one, plant := scene{"ITCH", itch, 1}, scene{"200 channels", itch, plantSize}
	ofOne := captureGoals{toTcpdump: 0.8, toDumpcap: 0.4, uncompressed: 1.7}
	s.compareCPU(one, ofOne)
	s.compareCPU(plant, captureGoals{toTcpdump: 2, uncompressed: 2.5, kernel: 1.5})
	for _, path := range s.captureFiles {
		const limit = 256 << 20
		s.compareCPU(scene{filepath.Base(path), must(bench.ReadFile(path, nil, limit)), 1}, ofOne)
	}
	s.compareDrain(one)
	s.compareDrain(plant)
}

// These are the figures of a steady run, in µs of CPU time for each packet on the wire.
const (
	uncompressed = iota // the recorder until the last packet is in its file, with its syncs
	compressed          // the same, until all is compressed and on the disk
	kernel              // the kernel's receiving
	everything          // compressed and kernel
)

func (s *benchmark) compareCPU(sc scene, goals captureGoals) {
	// A node that may have to request a gap reads its rings more often.
	recorders := []recorder{moldtapeRecorder(serviceRingMiB), tcpdump(serviceRingMiB), moldtapeRecorder(serviceRingMiB, "--set=recovery=127.0.0.1:1")}
	if goals.toDumpcap != 0 {
		recorders = append(recorders, dumpcap(serviceRingMiB))
	}
	var measurements []func() []float64
	for _, r := range recorders {
		measurements = append(measurements, func() []float64 { return s.recordSteadily(r, sc) })
	}
	m := s.medians(measurements...)
	own, ofTcpdump := m[0], m[1]
	requesting := m[2]
	add := func(figure string, value float64, tool string, other, limit float64) {
		s.add(row{figure: sc.name + ": " + figure, unit: " µs", own: value, tool: tool, other: other, lowerIsBetter: true, limit: limit})
	}
	const tool, withZstd = "`tcpdump`", " and `zstd -3`"
	add("CPU time of a packet, with compression and the kernel's receiving", own[everything], tool+withZstd, ofTcpdump[everything], 0)
	add("with compression", own[compressed], tool+withZstd, ofTcpdump[compressed], goals.toTcpdump)
	if goals.toDumpcap != 0 {
		add("with compression", own[compressed], "`dumpcap`"+withZstd, m[3][compressed], goals.toDumpcap)
	}
	add("before compression", own[uncompressed], tool, ofTcpdump[uncompressed], goals.uncompressed)
	add("before compression, with `recovery`", requesting[uncompressed], tool, ofTcpdump[uncompressed], 0)
	add("the kernel's receiving", own[kernel], tool, ofTcpdump[kernel], goals.kernel)
}

// recordSteadily returns the figures of one run. The recorder has one core, and the venue the other.
func (s *benchmark) recordSteadily(r recorder, sc scene) []float64 {
	pinSelf(ownCore)
	v := newVenue(sc)
	defer unix.Close(v.tx.fd)
	p, cleanUp := r.start(toolCore, v)
	defer cleanUp()
	began, kernelBegan := p.cpu(), kernelTime()
	if rate := v.send(steadyRate, s.captureLength); rate < 0.98*steadyRate {
		s.notef("With %s, the sender reached only %s packets/s.", sc.name, bench.Number(rate))
	}
	inKernel := kernelTime() - kernelBegan
	p.waitUntilIdle()
	recording := p.cpu() - began
	p.stop(syscall.SIGINT) // This signal makes moldtape compress its journal.
	total := p.cpu() - began + r.compress()
	s.noteLoss(r, p, v, sc)
	perPacket := func(d time.Duration) float64 { return 1e6 * d.Seconds() / float64(v.packets) }
	return []float64{uncompressed: perPacket(recording), compressed: perPacket(total), kernel: perPacket(inKernel), everything: perPacket(total + inKernel)}
}

// kernelTime returns the time that all cores have spent in soft interrupts, where the kernel receives packets.
func kernelTime() time.Duration {
	const softirqField, tick = 7, 10 * time.Millisecond // see proc_stat(5)
	return tick * time.Duration(must(strconv.Atoi(strings.Fields(string(must(os.ReadFile("/proc/stat"))))[softirqField])))
}

func (s *benchmark) noteLoss(r recorder, p *process, v *venue, sc scene) {
	if lost := r.lost(p, v); lost != 0 {
		s.notef("With %s, %s lost %.2g %% of the feed.", sc.name, r.name, 100*lost)
	}
}

// compareDrain measures the highest rate. No sender of this machine reaches it, so the packets come from a full ring.
func (s *benchmark) compareDrain(sc scene) {
	m := s.medians(
		func() []float64 { return s.drain(moldtapeRecorder(largestRingMiB), sc) },
		func() []float64 { return s.drain(tcpdump(largestRingMiB), sc) })
	s.add(row{figure: sc.name + ": packets/s from a full ring, on two cores", own: m[0][0], tool: "`tcpdump`", other: m[1][0], limit: 0.6})
}

// drain pauses a recorder while its ring fills. It returns the packets per second until the recorder writes no more.
func (s *benchmark) drain(r recorder, sc scene) []float64 {
	const quiet = time.Second // The recorder is done if it has not been busy for so long.
	const leastBytes = 1e6    // It is busy if it writes so much more than an idle one.
	const idleRate = 2e6      // An idle capture writes fewer bytes per second than this.
	pinSelf(bothCores)
	v := newVenue(sc)
	defer unix.Close(v.tx.fd)
	p, cleanUp := r.start(bothCores, v)
	defer cleanUp()
	v.burst(2 * len(v.channels)) // Each channel creates its recording, which is no part of the rate.
	before := v.packets
	p.waitUntilIdle()
	check(p.cmd.Process.Signal(syscall.SIGSTOP))
	v.burst(s.backlog)
	written := p.counter("io", "wchar") // bytes
	began := time.Now()
	check(p.cmd.Process.Signal(syscall.SIGCONT))
	var busy time.Duration // until it was last seen busy
	for (busy == 0 || time.Since(began) < busy+quiet) && time.Since(began) < patience {
		time.Sleep(10 * time.Millisecond)
		idleBytes := idleRate * (time.Since(began) - busy).Seconds()
		if now := p.counter("io", "wchar"); now > written+idleBytes+leastBytes {
			written = now
			busy = time.Since(began)
		}
	}
	p.stop(syscall.SIGTERM)
	if lost := r.lost(p, v); lost != 0 {
		check(fmt.Errorf("%s lost %.2g %% of a backlog of %d packets", r.name, 100*lost, s.backlog))
	}
	return []float64{float64(v.packets-before) / busy.Seconds()}
}
