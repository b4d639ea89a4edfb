// Peers compares moldtape with known tools, and prints one Markdown table.
// Start it with run.sh, which builds moldtape and NATS, and creates the network.
// All files are written to the current directory.
//
// The tools of a comparison take turns, and each figure is a median. A tool runs
// on one core. This program runs on another, and is the sender or the client.
//
// A row with a limit has a goal, and the log says whether it is reached.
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
	dayLength int           // messages of a trading day

	captureLength time.Duration // of a recording at a steady rate
	backlog       int           // packets in a full ring
}

// A packing is a number of messages per packet.
type packing struct {
	name     string
	messages float64
}

var (
	small  = packing{"1.35 messages per packet", 1.35} // as on Nasdaq and IEX
	medium = packing{"4 messages per packet", 4}

	fullEffort  = effort{runs: 5, length: 3 * time.Second, dayLength: 20_000_000, captureLength: 10 * time.Second, backlog: 4_000_000}
	quickEffort = effort{runs: 3, length: time.Second, dayLength: 20_000_000, captureLength: 10 * time.Second, backlog: 4_000_000}
	briefEffort = effort{runs: 1, length: 100 * time.Millisecond, dayLength: 200_000, captureLength: time.Second, backlog: 400_000}
)

// A benchmark is one run of this program. Each of its parts is a method that adds rows to the table.
type benchmark struct {
	effort
	table
	captureFiles []string // real feeds, which the part capture sends too
}

func main() {
	log.SetFlags(log.Ltime)
	s := &benchmark{effort: fullEffort}
	flag.BoolFunc("quick", "measure each figure three times, and not five", func(string) error { s.effort = quickEffort; return nil })
	flag.BoolFunc("brief", "only check that the parts work", func(string) error { s.effort = briefEffort; return nil })
	flag.Func("capture-file", "also record the busiest stream of this capture file; may be repeated", func(path string) error {
		s.captureFiles = append(s.captureFiles, path)
		return nil
	})
	flag.IntVar(&s.dayLength, "messages", s.dayLength, "the length of the trading day of day and large; open has half of it")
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
	// These parts run by default, in this order. Large needs --only.
	names := []string{"size", "capture", "answer", "replay", "plant", "listen", "day", "open", "snapshot", "nightly"}
	parts := map[string]func(){
		"size": s.size, "capture": s.capture, "answer": s.answer, "replay": s.replay, "plant": s.plant, "listen": s.listen,
		"day": s.day, "open": s.open, "snapshot": s.snapshot, "nightly": s.nightly, "large": s.large,
	}
	if parts[*only] != nil {
		names = []string{*only}
	} else if *only != "" {
		log.Fatalf("--only %s: want large or one of %v", *only, names)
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
