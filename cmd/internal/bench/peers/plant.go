package main

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// plant measures what many channels cost a replay. The same packets are spread over one channel, and over 200.
func (s *benchmark) plant() {
	pinSelf(bothCores)
	itch := s.generate(small)
	m := s.medians(
		func() []float64 { return s.replayPlant(scene{feed: itch, channels: 1}) },
		func() []float64 { return s.replayPlant(scene{feed: itch, channels: plantSize}) })
	one, many := m[0], m[1]
	const tool = "1 channel"
	s.add(row{figure: "200 channels: median lateness that a replay reports", unit: " µs", own: many[0], tool: tool, other: one[0], lowerIsBetter: true, limit: 10})
	s.add(row{figure: "200 channels: top speed of a replay, packets/s on each line", own: many[1], tool: tool, other: one[1], limit: 0.5})
}

// replayPlant records a scene, and returns the median lateness in µs and the top speed of its replay. It replays the current
// date, so a measurement must not span midnight in UTC.
func (s *benchmark) replayPlant(sc scene) []float64 {
	v := newVenue(sc)
	defer unix.Close(v.tx.fd)
	capture, cleanUp := moldtapeRecorder(serviceRingMiB).start(bothCores, v)
	defer cleanUp()
	v.send(steadyRate, s.captureLength)
	capture.stop(syscall.SIGTERM)
	const number = `":([-+.e\d]+)`
	replay := func(speed string) *process {
		p := start(bothCores, moldtape(stepArchive, "replay", time.Now().UTC().Format(time.DateOnly), "--tz", "UTC",
			"--to-recorded-groups", "--interface", receiveInterface, "--linger", "0s", "--speed", speed, "--set", "tx=packet"))
		p.wait()
		return p
	}
	late := replay("1").number(`"pacing_error_seconds":\{[^}]*"p50` + number)
	return []float64{1e6 * late, replay("max").number(`"packets_per_second` + number)}
}
