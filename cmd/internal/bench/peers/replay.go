package main

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
)

// This file compares a replay with tcpreplay: how exactly each keeps the recorded times, and its top speed. The times come
// from tcpdump at the other end of the link, so neither tool judges itself.
//
// s.medians runs the two tools in turns, and returns for each the medians of its figures. s.add appends a row to the printed
// table. The limit of a row applies to our value divided by that of the other tool, or to our value if it names no tool.
// s.scaled multiplies an amount by the length of a run in seconds.

// replay measures the lateness and the top speed. Both tools send the same packets over the veth pair, and may use both cores.
func (s *benchmark) replay() {
	pinSelf(bothCores)
	const tool = "`tcpreplay`"
	own := replayOf("packet", "BENCH", "--group", group.String())
	feed := prepareReplay(s.scaled(40_000))
	m := s.medians(
		func() []float64 { return observe(own, feed) },
		func() []float64 {
			return observe([]string{"tcpreplay", "-q", "-K", "-i", sendInterface, pcapFile}, feed)
		})
	const median, p99, drift = 0, 1, 2 // the indexes in a result of lateness
	ours, theirs := m[0], m[1]
	duration := 4 * s.length // 40,000 packets for each second of s.length, at 10,000 per second
	figure := fmt.Sprintf("median lateness of packets in a replay of %g s", duration.Seconds())
	s.add(row{figure: figure, unit: " ms", own: ours[median], tool: tool, other: theirs[median], lowerIsBetter: true, limit: 0.001})
	s.add(row{figure: "the same, p99", unit: " ms", own: ours[p99], tool: tool, other: theirs[p99], lowerIsBetter: true, limit: 0.02})
	s.add(row{figure: "drift of that replay", unit: " %", own: ours[drift], lowerIsBetter: true, limit: 0.05})

	s.topSpeeds(small, s.scaled(600_000))
	s.topSpeeds(packing{"full packets", 42}, s.scaled(150_000))
}

// topSpeeds compares both ways of sending with tcpreplay, for about so many packets.
func (s *benchmark) topSpeeds(p packing, packets int) {
	feed := bench.Generate(int(float64(packets)*p.messages), p.messages)
	writeArchive(feed, feed.Messages)
	export()
	const preloaded, streamed = "read_ahead=2GiB", "read_ahead=16MiB"
	own := func(tx, readAhead string) []string {
		return replayOf(tx, "BENCH", "--group", group.String(), "--speed", "max", "--set", readAhead)
	}
	timed := func(argv ...string) func() []float64 {
		return func() []float64 { return topSpeed(argv, len(feed.Pieces)) }
	}
	m := s.medians(timed("tcpreplay", "-q", "--topspeed", "--preload-pcap", "-i", sendInterface, pcapFile),
		timed(own("packet", preloaded)...), timed(own("packet", streamed)...), timed(own("udp", preloaded)...))
	const tool = "`tcpreplay --topspeed --preload-pcap`"
	s.add(row{figure: fmt.Sprintf("top speed with `tx: packet`, preloaded, packets/s (%s)", p.name), own: m[1][0], tool: tool, other: m[0][0], limit: 2})
	s.add(row{figure: "the same, decoded while it is sent", own: m[2][0], tool: tool, other: m[0][0]})
	s.add(row{figure: "the same with `tx: udp`, preloaded", own: m[3][0], tool: tool, other: m[0][0], limit: 1})
	capture(own("packet", streamed), feed)
}

// replayOf returns the command line of a replay over the veth pair.
func replayOf(tx string, args ...string) []string {
	return moldtape(archiveDir, append([]string{"replay", "--interface", sendInterface, "--linger", "0s", "--set", "tx=" + tx}, args...)...)
}

// prepareReplay writes an archive and a pcap of n packets at 10,000 packets per second.
// A tenth of the packets comes in bursts, 5 µs apart. The other gaps are exponential.
func prepareReplay(n int) *bench.Feed {
	const meanGap, burstGap, burstLength = 100_000, 5_000, 20 // ns, ns, packets
	feed := bench.Generate(n*int(medium.messages), medium.messages)
	random := rand.New(rand.NewPCG(1, 2))
	at := feed.Pieces[0].Time
	burst := 0 // packets left in the current burst
	for i := range feed.Pieces {
		feed.Pieces[i].Time = at
		if burst > 0 {
			at += burstGap
			burst--
			continue
		}
		// Nine tenths of the packets take nearly all the time, so their gaps are longer than the mean. One burst follows for
		// every nine bursts' worth of them.
		at += moldcast.Stamp(random.ExpFloat64() * meanGap / 0.9)
		if random.IntN(9*burstLength) == 0 {
			burst = burstLength
		}
	}
	writeArchive(feed, feed.Messages)
	export()
	return feed
}

// observe runs a replay of feed, and returns the figures of lateness.
func observe(argv []string, feed *bench.Feed) []float64 {
	return lateness(feed.Pieces, capture(argv, feed))
}

// capture runs a replay of feed while tcpdump records it. It returns the packets, which must be those of feed.
func capture(argv []string, feed *bench.Feed) []moldcast.Piece {
	const file = "observed.pcap"
	withMessages := portFilter + " and udp[26:2] != 0 and udp[26:2] != 0xffff" // the message count: no heartbeat, no End of Session
	observer := serve([]string{"tcpdump", "-i", receiveInterface, "-n", "-p", "--time-stamp-precision=nano", "-s", "4096", "-B", "1048576",
		"-Z", "root", "-c", strconv.Itoa(len(feed.Pieces)), "-w", file, withMessages}, "listening on")
	defer observer.kill()
	start(bothCores, argv).wait()
	observer.wait() // It exits when all packets have arrived.
	observed := must(bench.ReadFile(file, nil, math.MaxInt)).Pieces
	if !slices.EqualFunc(observed, feed.Pieces, func(a, b moldcast.Piece) bool { return bytes.Equal(a.Msgs.Framed(), b.Msgs.Framed()) }) {
		check(fmt.Errorf("the %d packets that arrived are not the %d of the recording", len(observed), len(feed.Pieces)))
	}
	return observed
}

// lateness compares the times of packets with their schedule, which begins at the
// first packet. It returns the p50 and p99 of the deviation in ms, and the drift in
// percent. The drift is how much later the last tenth is than the first, per time between them.
func lateness(scheduled, observed []moldcast.Piece) []float64 {
	n := len(scheduled)
	var deviations []float64
	tenth, gained := n/10, 0.0 // gained is the mean lateness of the last tenth minus that of the first.
	for i := range n {
		late := float64((observed[i].Time - observed[0].Time) - (scheduled[i].Time - scheduled[0].Time))
		deviations = append(deviations, math.Abs(late)/1e6)
		if i < tenth {
			gained -= late / float64(tenth)
		} else if i >= n-tenth {
			gained += late / float64(tenth)
		}
	}
	// The middles of the first and the last tenth are 0.9 of the whole time apart.
	drift := math.Abs(gained) / (0.9 * float64(scheduled[n-1].Time-scheduled[0].Time))
	return []float64{bench.Quantile(deviations, 0.5), bench.Quantile(deviations, 0.99), 100 * drift}
}

// topSpeed returns the packets per second by the counter of the interface. It
// leaves out the first and the last tenth, and with them the tool's start and exit.
func topSpeed(argv []string, packets int) []float64 {
	type sample struct {
		packets int
		time    time.Time
	}
	before := packetsSent()
	p := start(bothCores, argv)
	var first, last sample
	for begin := time.Now(); p.running() && time.Since(begin) < patience; time.Sleep(2 * time.Millisecond) {
		if n := packetsSent() - before; n >= packets/10 && n <= packets*9/10 {
			last = sample{n, time.Now()}
			first = cmp.Or(first, last)
		}
	}
	p.wait()
	if last.packets == first.packets {
		p.fail(fmt.Errorf("%d packets were too few to measure a rate", packetsSent()-before))
	}
	return []float64{float64(last.packets-first.packets) / last.time.Sub(first.time).Seconds()}
}

// packetsSent returns the counter of the sending interface. /sys would show another namespace.
func packetsSent() int {
	const column = 9 // after 8 counters of reception and the bytes sent
	_, counters, _ := strings.Cut(string(must(os.ReadFile("/proc/self/net/dev"))), sendInterface+":")
	return must(strconv.Atoi(strings.Fields(counters)[column]))
}
