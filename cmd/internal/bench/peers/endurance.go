package main

import (
	"cmp"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file has the long captures of a plant, which is a site with hundreds of channels. They show what short runs cannot:
// whether memory grows, whether sealing keeps up, and whether all channels end complete after packet loss and a kill -9.
//
// A benchmark collects the figures and notes of the result table. A venue is a simulated exchange, and sendPlant lets it send at
// a rate for some time, while it calls back with the elapsed time. withPlantGoal gives a figure the limit that it must meet.

// A captureMonitor follows the memory and the journals of a long capture from outside. A capture appends to a journal,
// and later seals it, which compresses it into segments. A journal is finished when a later one exists, and sealed when its
// file is removed. So the time between the two is the time of sealing.
type captureMonitor struct {
	memory []float64 // MB in each second

	finished    map[string]time.Duration // when each journal that still exists got a successor
	sealed      []string                 // the journals that were removed
	sealedUntil time.Duration            // when the last of them was finished
	lastRemoval time.Duration
	sealing     time.Duration // the total time of sealing them
}

func newCaptureMonitor() *captureMonitor {
	return &captureMonitor{finished: map[string]time.Duration{}}
}

func (w *captureMonitor) sample(p *process, elapsed time.Duration) {
	for len(w.memory) <= int(elapsed.Seconds()) {
		if len(w.memory)%60 == 0 {
			log.Printf("after %d s: %.0f MB, %.0f s of CPU time, %d journals sealed", len(w.memory), p.megabytes(), p.cpu().Seconds(), len(w.sealed))
		}
		w.memory = append(w.memory, p.megabytes())
	}
	w.seeJournals(elapsed, must(filepath.Glob(plantArchive+"/journal/*[0-9]")))
}

// seeJournals takes the sorted paths of the journals that exist now.
func (w *captureMonitor) seeJournals(now time.Duration, paths []string) {
	for i := range len(paths) - 1 {
		w.finished[paths[i]] = cmp.Or(w.finished[paths[i]], now)
	}
	for path, finished := range w.finished {
		if slices.Contains(paths, path) {
			continue
		}
		delete(w.finished, path)
		w.sealed = append(w.sealed, filepath.Base(path))
		w.sealedUntil = max(w.sealedUntil, finished)
		w.sealing += now - max(finished, w.lastRemoval) // The wait for the previous journal does not count.
		w.lastRemoval = now
	}
}

// report adds the rows of a capture that has used so much CPU time.
func (w *captureMonitor) report(t *table, length, cpu time.Duration) {
	figure := func(name, unit string, value float64) row {
		return row{figure: fmt.Sprintf("%d channels for %v: %s", plantChannels, length, name), unit: unit, own: value, lowerIsBetter: true}
	}
	t.add(figure("CPU time with sealing", " cores", cpu.Seconds()/length.Seconds()))
	t.add(figure("most memory without the ring", " MB", slices.Max(w.memory)).withPlantGoal(400))
	var peaks []float64
	period := max(1, min(60, len(w.memory)/8)) // seconds; at most a minute, and short enough for eight periods
	for values := range slices.Chunk(w.memory, period) {
		peaks = append(peaks, slices.Max(values))
	}
	t.notef("The most memory (RssAnon) in each period of %d s was %.0f MB.", period, peaks)
	if len(w.sealed) == 0 {
		t.notef("No journal was sealed within %v.", length)
		return
	}
	segments := 0
	for _, number := range w.sealed {
		segments += len(must(filepath.Glob(plantArchive + "/recordings/*/*/" + number + ".sst")))
	}
	t.add(figure("time to seal a minute of packets", " s", w.sealing.Seconds()/w.sealedUntil.Minutes()))
	t.add(figure("segments per hour", "", float64(segments)/w.sealedUntil.Hours()))
	t.notef("The first %.0f s were sealed in %.0f s, into %d segments.", w.sealedUntil.Seconds(), w.sealing.Seconds(), segments)
}

// longCapture measures what shows only after several journals.
func (s *benchmark) longCapture(v *venue, length time.Duration) {
	p := startCapture(v, ring(serviceRingMiB)...)
	defer p.kill()
	p.await(moldtapeReady)
	w := newCaptureMonitor()
	s.sendPlant(v, load{plantRate, length}, func(elapsed time.Duration) { w.sample(p, elapsed) })
	w.report(&s.table, length, p.cpu())
	s.stopAndNoteLoss(v, p, plantRate)
}

// endurance records a lossy plant with default settings, and kills the capture at half time.
// It fails unless every channel ends complete.
func (s *benchmark) endurance() {
	pinSelf(bothCores)
	length := cmp.Or(s.duration, 20*time.Minute)
	v := newStep(newSender(s.generate(small)), plantChannels) // a venue, and the empty directory "step" for the capture
	defer unix.Close(v.tx.fd)
	defer removeAll("step")
	v.loss = 0.001
	v.server = newRequestServer(v.channels)
	defer unix.Close(v.server.fd)
	flags := []string{"--until-end", "--set=request_server=" + requestAddr.String()}
	first := startCapture(v, flags...)
	p := first
	defer func() { p.kill() }()
	p.await(moldtapeReady)

	w := newCaptureMonitor()
	var outage time.Duration // from the kill until the second capture is ready; 0 before that
	s.sendPlant(v, load{plantRate, length}, func(elapsed time.Duration) {
		// From half time on, each call takes one step: kill the first capture, start the second, and see whether it is ready.
		// No case waits, because the venue must continue to send.
		switch {
		case elapsed < length/2 || outage > 0:
			w.sample(p, elapsed)
		case first.running():
			_ = first.cmd.Process.Kill() // It may have ended just now.
		case p == first:
			p = startCapture(v, flags...)
		case !p.running():
			p.fail(errors.New("it did not start again"))
		case p.find(moldtapeReady) != nil:
			outage = elapsed - length/2
			for _, c := range v.channels {
				c.gaps = nil // Their delay would only measure the outage.
			}
		}
	})
	w.report(&s.table, length, first.cpu()+p.cpu())
	s.notef("The capture was ready %.1f s after `kill -9`. It sent %d requests, and %d gaps were timed.", outage.Seconds(), v.server.requests, len(v.server.delays))
	if delays := v.server.delays; len(delays) > 0 {
		s.add(row{figure: "median time from revealing a gap to its request", unit: " ms", own: bench.Quantile(delays, 0.5)})
		s.add(row{figure: "the same, p99", unit: " ms", own: bench.Quantile(delays, 0.99)})
	}
	// The venue repeats its End of Session, and sends nothing else but answers, until the capture has all messages and exits.
	for began := time.Now(); p.running() && time.Since(began) < 3*patience; {
		v.end()
		v.send(load{0, time.Second}, func(time.Duration) {})
	}
	if s.verbose {
		log.Printf("the output of both captures:\n%s%s", must(os.ReadFile(first.output)), must(os.ReadFile(p.output)))
	}
	p.wait()
	s.checkComplete(v)
}

// checkComplete fails unless each channel is one complete recording of all its messages.
func (s *benchmark) checkComplete(v *venue) {
	segments := 0
	byChannel := map[string][]recording{}
	for _, r := range listRecordings() {
		byChannel[r.Channel] = append(byChannel[r.Channel], r)
		segments += r.Segments
	}
	var faults []error
	for _, c := range v.channels {
		got := byChannel[c.name]
		if len(got) != 1 || got[0].Verdict != "complete" || got[0].Messages != int(c.next-1) {
			faults = append(faults, fmt.Errorf("%s has sent %d messages, but the archive has %+v", c.name, c.next-1, got))
		}
	}
	s.add(row{figure: "segments at the end", own: float64(segments)})
	s.add(row{figure: "channels that are complete with all messages", own: float64(len(v.channels) - len(faults))}.withPlantGoal(plantChannels))
	check(errors.Join(faults...))
	start(bothCores, moldtape(plantArchive, "verify")).wait()
}
