package main

import (
	"cmp"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// service checks that serving and reloading do not disturb a capture. It records 200 channels without a request server, so
// that no lost packet can be repaired. Meanwhile it fetches snapshots of a trading day from the node, and reloads it. It
// fails unless every channel ends complete.
//
// v is the simulated venue that sends the channels, and p is the process of the node. Each s.add reports one figure in the table
// of results. The snapshots are order books, served by Nasdaq's protocol GLIMPSE from a generated day that is imported first.
func (s *benchmark) service() {
	const reloads = 3
	pinSelf(bothCores)
	v := newStep(newSender(s.generate(small)), plantChannels)
	defer unix.Close(v.tx.fd)
	defer removeAll("step", dayFile+"*")
	writeDay(dayFile, s.dayLength)
	run(moldtape(plantArchive, strings.Fields(dayImport.command+" --set books=true")...))

	// The imported day is in the channel "default". The node serves its snapshots, and receives nothing on its line.
	others := fmt.Sprintf("  - {name: default, lines: [127.0.0.1:0], snapshot_listen: [%q]}\n", snapshotAddr)
	writeNodeFile(v, others)
	p := startNode("--set=serve=true")
	defer p.kill()
	p.await(moldtapeReady)

	var snapshots, pauses []float64 // the seconds that each snapshot and each reload has taken
	var orders float64
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range reloads {
			time.Sleep(cmp.Or(s.duration, time.Minute) / reloads)
			snapshot := takeSnapshot() // It returns figures, of which untilLast and orderCount are indexes.
			snapshots = append(snapshots, snapshot[untilLast])
			orders = snapshot[orderCount]

			// The reload adds a channel, and is over when the output names that channel.
			writeNodeFile(v, others+fmt.Sprintf("  - {name: added%d, lines: [239.9.0.%[1]d:1], interface: %s}\n", i, receiveInterface))
			began := time.Now()
			check(p.cmd.Process.Signal(syscall.SIGHUP))
			p.await(fmt.Sprintf(`"channel":"added%d"`, i))
			pauses = append(pauses, time.Since(began).Seconds())
		}
	}()
	began := time.Now()
	// The simulated venue sends until the reloads are done, and then once more, so that traffic also follows the last one.
	for isDone := false; !isDone; {
		select {
		case <-done:
			isDone = true
		default:
		}
		v.send(load{plantRate, 10 * time.Second}, func(time.Duration) {})
	}
	s.notef("A snapshot has %.0f orders. The plant has sent %.0f packets/s.", orders, float64(v.packets)/time.Since(began).Seconds())
	s.add(row{figure: "GLIMPSE beside a capture: last message, the slowest", unit: " s", own: slices.Max(snapshots)})
	s.add(row{figure: "from SIGHUP to the ready event, the slowest", unit: " s", own: slices.Max(pauses)})
	s.add(row{figure: "memory at the end, without the ring", unit: " MB", own: p.megabytes()})
	v.end()
	p.waitUntilIdle()
	p.stop(syscall.SIGTERM)
	if s.verbose {
		log.Printf("the output of the capture:\n%s", must(os.ReadFile(p.output)))
	}
	s.checkComplete(v)
}
