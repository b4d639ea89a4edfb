// Peers compares moldtape with known tools, and prints one Markdown table.
// Start it with run.sh, which builds moldtape and NATS, and creates the network.
// All files are written to the current directory.
//
// The tools of a comparison take turns, and each figure is a median. A tool runs
// on one core. This program runs on another, and is the sender or the client.
//
// The goals are:
//
//  1. A capture is loss-free at the packet rate of dumpcap, and at 0.9 of that of tcpdump.
//  2. A capture needs at most the CPU time of dumpcap, or four times that for full packets.
//  3. An archive has at most 0.4 of the size of a pcap with zstd -3. For real ITCH, it
//     is no larger than the messages alone with xz -9e.
//  4. A core seals 80 MB of messages per second, and a capture loses nothing meanwhile.
//  5. Twice as many requests are answered from memory as by NATS JetStream.
//  6. A replay has 1/1000 of the median lateness of tcpreplay, and 1/50 of its p99. It
//     drifts by at most 0.05 %, and reaches 1.15 times the top speed.
//  7. A core imports or exports 150 MB of a pcap per second.
//  8. Six times as many messages are stored as by JetStream, each with a tenth of the CPU time.
//  9. On two cores, each job on a trading day takes at most a few times as long as zstd on
//     the same file; see dayJobs. It is 1.7 times as fast as on one core.
//  10. Once checkpoints exist, a snapshot of 2 million orders begins within 2 s.
//  11. 200 channels cost little more than one channel with as many packets; see plantFigures.
//  12. A message reaches the OnMessage of package listener in at most twice the time that a plain Go socket needs.
//  13. On two cores, verify reads a .pcap.zst in 5 times the time of zstd -d, and cat prints its first line in twice that time.
//     With sealing, a capture needs less CPU time than dumpcap and zstd.
//  14. A replay of 200 channels starts from a bucket in at most twice the time that it needs from disk. A server of
//     60 days of 26 channels starts with at most 335 requests.
//  15. The nightly `evidence sign` and `backup` take at most 1.5 times as long after 60 days as in the first week.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// The two ends of the veth pair that run.sh creates.
const sendInterface, receiveInterface = "tx0", "rx0"

// An effort says how thorough a benchmark is.
type effort struct {
	runs      int           // of each tool
	length    time.Duration // of one run; amounts of data grow with it
	precision float64       // of a loss-free rate, as a fraction
	packings  []packing
	dayLength int // messages of a trading day

	plantRuns int           // replaces runs in the part "plant", which has many channels and long runs
	longRun   time.Duration // of the capture that shows memory and sealing; 0 leaves it out
}

// A packing is a number of messages per packet.
type packing struct {
	name     string
	messages float64
}

var (
	small  = packing{"1.35 messages per packet", 1.35} // as on Nasdaq and IEX
	medium = packing{"4 messages per packet", 4}
	full   = packing{"full packets", bench.FullPackets}

	fullEffort = effort{
		runs: 5, length: 3 * time.Second, precision: 0.03, packings: []packing{small, medium, full},
		dayLength: 20_000_000, plantRuns: 3, longRun: 8 * time.Minute,
	}
	quickEffort = effort{runs: 3, length: time.Second, precision: 0.15, packings: []packing{small, full}, dayLength: 20_000_000, plantRuns: 1}
	briefEffort = effort{runs: 1, length: 100 * time.Millisecond, precision: 0.5, packings: []packing{small, full}, dayLength: 200_000, plantRuns: 1}
)

// A benchmark is one run of this program. Each of its parts is a method that adds rows to the table.
type benchmark struct {
	effort
	table
	verbose  bool
	duration time.Duration // of a long capture; 0 selects the default of its part
}

func main() {
	log.SetFlags(log.Ltime)
	s := &benchmark{effort: fullEffort}
	flag.BoolVar(&s.verbose, "v", false, "log each step of a capture")
	flag.BoolFunc("quick", "measure for a quarter of an hour", func(string) error { s.effort = quickEffort; return nil })
	flag.BoolFunc("brief", "only check that the parts work", func(string) error { s.effort = briefEffort; return nil })
	flag.DurationVar(&s.duration, "duration", 0, "the length of the long capture of plant and endurance")
	flag.IntVar(&s.dayLength, "messages", s.dayLength, "the length of the trading day of day, books and large; open has half of it")
	only := flag.String("only", "", "measure only this part")
	receiver := flag.String("receive", "", "internal: be the receiver of this kind for the part listen")
	flag.Parse()
	if *receiver != "" {
		receiveAndTime(*receiver)
		return
	}
	if _, err := net.InterfaceByName(sendInterface); err != nil {
		log.Fatalf("%s: %v; start this program with run.sh", sendInterface, err)
	}
	// These parts run by default, in this order. Endurance, service and large need --only.
	names := []string{"size", "capture", "store", "answer", "replay", "listen", "files", "day", "open", "books", "snapshot", "plant", "bucket", "nightly"}
	parts := map[string]func(){
		"size": s.size, "capture": s.capture, "store": s.store, "answer": s.answer, "replay": s.replay,
		"files": s.files, "day": s.day, "books": s.books, "snapshot": s.snapshot, "plant": s.plant, "endurance": s.endurance,
		"service": s.service, "listen": s.listen, "open": s.open, "large": s.large, "bucket": s.bucket, "nightly": s.nightly,
	}
	if parts[*only] != nil {
		names = []string{*only}
	} else if *only != "" {
		log.Fatalf("--only %s: want endurance, service, large or one of %v", *only, names)
	}
	var failures error
	for _, name := range names {
		log.Printf("measuring %s", name)
		failures = errors.Join(failures, runPart(name, parts[name]))
	}
	s.print(os.Stdout)
	if failures != nil {
		log.Fatal(failures)
	}
}

// A failure ends one part, and the table still has the results of the others. It travels as a panic, which runPart
// recovers, so that the measurements need no error handling.
type failure struct{ error }

// check ends the current part if err is not nil. Deferred calls stop its tools.
func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// must is check for a call with a result.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func runPart(name string, measure func()) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case failure:
			err = fmt.Errorf("%s failed: %w", name, v)
		default:
			panic(v)
		}
	}()
	pinSelf(ownCore)
	measure()
	return nil
}

// medians runs some measurements in turns, so that other load on the machine affects all of them alike. A measurement
// returns a list of figures. In the result, [i][j] is the median of figure j of measurement i.
func (e effort) medians(measurements ...func() []float64) [][]float64 {
	results := make([][][]float64, len(measurements)) // by measurement, run and figure
	for range e.runs {
		for i, measurement := range measurements {
			results[i] = append(results[i], measurement())
		}
	}
	medians := make([][]float64, len(measurements))
	for i, runs := range results {
		for figure := range runs[0] {
			var values []float64
			for _, figures := range runs {
				values = append(values, figures[figure])
			}
			medians[i] = append(medians[i], bench.Quantile(values, 0.5))
		}
	}
	return medians
}

// scaled returns an amount for the length of a run, given that for one second.
func (s *benchmark) scaled(perSecond int) int { return int(float64(perSecond) * s.length.Seconds()) }

// generate returns a feed that is much larger than a block, so that repeating it does not help the codec.
func (s *benchmark) generate(p packing) *bench.Feed {
	return bench.Generate(min(750_000, s.scaled(750_000)), p.messages)
}
