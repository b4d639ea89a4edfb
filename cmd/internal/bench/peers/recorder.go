package main

import (
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"syscall"
	"time"
)

// bufferMiB is the size of every recorder's packet buffer (ring) in the kernel.
const bufferMiB = 32

// A recorder is a tool that writes the packets of the group to disk: moldtape, dumpcap or tcpdump. It is described by its
// command line and by the patterns that find its counters in its output, so that one function, record, measures all three.
type recorder struct {
	name  string
	argv  []string
	joins bool // It joins the group itself.

	// These are regular expressions for its output.
	ready                           string // appears when it has begun to record
	received                        string // its group matches the number of packets
	droppedPackets, droppedMessages string // their groups match what it has received but dropped; each may be empty

	// With seal, the measurement includes compression. The tool is then stopped by SIGINT instead of SIGTERM, which makes
	// moldtape seal (compress) its journal. For another tool, the command compress runs afterwards.
	seal     bool
	compress []string
}

// moldtapeRecorder seals in the background whenever its journal has segmentSize.
func moldtapeRecorder(segmentSize string) recorder {
	return recorder{
		name: "moldtape", joins: true,
		argv: moldtape("step/archive", "capture", "--line", group.String(), "--interface", receiveInterface,
			"--segment-size", segmentSize, "--set", "rx=ring", "--set", fmt.Sprintf("rx_ring=%dMiB", bufferMiB)),
		ready: moldtapeReady, received: `"packets":(\d+)`, droppedMessages: `"queue_dropped":(\d+)`,
	}
}

func dumpcap() recorder {
	const file = "step/dumpcap.pcapng"
	return recorder{
		name:  "`dumpcap`",
		argv:  []string{"dumpcap", "-q", "-i", receiveInterface, "-B", strconv.Itoa(bufferMiB), "-w", file, "-f", groupFilter},
		ready: `File: `, received: `Packets captured: (\d+)`,
		compress: []string{"zstd", "-3", "-q", file},
	}
}

// tcpdump does not read the last block of its ring after a signal. So that this is no loss, all packets that the kernel has
// kept for it count as received.
func tcpdump(ringMiB int) recorder {
	return recorder{
		name: "`tcpdump`",
		argv: []string{"tcpdump", "-i", receiveInterface, "-n", "-s", "0", "-B", strconv.Itoa(ringMiB << 10), "-Z", "root",
			"-w", "step/tcpdump.pcap", groupFilter},
		ready: `listening on`, received: `(\d+) packets? received by filter`, droppedPackets: `(\d+) packets? dropped by kernel`,
	}
}

var groupFilter = fmt.Sprint("udp dst port ", group.Port())

// A step is the result of sending one load to one recorder.
type step struct {
	rate    float64       // packets per second that were sent
	lost    int           // packets
	backlog time.Duration // how long the recorder worked after the last packet
	cpu     float64       // µs per packet
}

// record starts a recorder, sends a load to it, and stops it.
func (s *benchmark) record(r recorder, tx *sender, l load) step {
	check(os.Mkdir("step", 0o700))
	defer os.RemoveAll("step")
	if !r.joins { // The kernel must do the same work for each tool.
		defer joinSilently().Close()
	}
	p := serve(r.argv, r.ready)
	defer p.kill()

	// Reception is measured after a warm-up, when the tool has its memory. A seal covers all packets.
	var warmPackets int
	var warmCPU time.Duration
	packets := tx.send(l, func(packets int) { warmPackets, warmCPU = packets, p.cpu() })
	result := step{rate: float64(packets) / l.length.Seconds(), backlog: p.waitUntilIdle()}
	receiveCPU, sealCPU := finish(r, p)
	// Both terms are seconds per packet, and 1e6 turns them into µs.
	result.cpu = 1e6 * ((receiveCPU-warmCPU).Seconds()/float64(packets-warmPackets) + sealCPU.Seconds()/float64(packets))
	packetsPerMessage := float64(len(tx.feed.Pieces)) / float64(tx.feed.Messages)
	notReceived := packets - p.count(r.received)
	dropped := p.count(r.droppedPackets) + int(math.Ceil(float64(p.count(r.droppedMessages))*packetsPerMessage))
	result.lost = notReceived + dropped
	if s.verbose {
		log.Printf("%s at %.0f packets/s: %d lost, backlog %v, %.2f µs", r.name, result.rate, result.lost, result.backlog, result.cpu)
	}
	return result
}

// finish stops a recorder. It returns the CPU time of receiving and that of sealing.
func finish(r recorder, p *process) (receiving, sealing time.Duration) {
	if !r.seal {
		p.stop(syscall.SIGTERM)
		return p.cpu(), 0
	}
	receiving = p.cpu()
	p.stop(syscall.SIGINT)
	sealing = p.cpu() - receiving
	if r.compress != nil {
		sealing += run(r.compress)
	}
	return receiving, sealing
}
