package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// This file measures how soon a client of GLIMPSE, Nasdaq's snapshot service, gets the open orders, and whether serving
// them delays a running replay.
//
// moldtape builds a command line for an archive, and run and start execute it. s.medians repeats some measurements in turns,
// and returns the medians of the figures of each. s.add appends a row to the printed table, with our figure in own.

const (
	snapshotAddr = "127.0.0.1:26402"
	snapshotRate = 50_000 // messages per second of the replay
)

// These are the indexes in a result of takeSnapshot.
const (
	untilFirst = iota // seconds until the first message
	untilLast         // seconds until the last message
	orderCount
	snapshotFigures // the length of the result
)

// snapshot measures that late in a trading day. The first replay is not measured. It stores checkpoints of the order books,
// so that a snapshot need not apply the day from its start.
func (s *benchmark) snapshot() {
	writeDay(dayFile, s.dayLength)
	defer removeAll(dayFile, dayArchive)
	run(moldtape(dayArchive, strings.Fields(dayImport.command)...))
	first := s.dayLength / 5 * 4 // The replay begins after four fifths of the day's messages, and lasts 3 s at full scale.
	last := first + s.scaled(3*snapshotRate)
	replay := moldtape(dayArchive, strings.Fields(fmt.Sprintf(
		"replay DAY --interface lo --group 239.255.0.1:26400 --rate %d --from-seq %d --to-seq %d --snapshot-listen %s --linger 2s",
		snapshotRate, first, last, snapshotAddr))...)
	retransmit := moldtape(dayArchive, "retransmit", "--channel", "default", "--snapshot-listen", snapshotAddr)
	start(bothCores, replay).wait()

	alone := func() []float64 { return lateSeconds(startServer(replay)) }
	beside := func() []float64 {
		p := startServer(replay)
		defer p.kill()
		return append(takeSnapshot(), lateSeconds(p)...)
	}
	cold := func() []float64 {
		p := startServer(retransmit)
		defer p.kill()
		return takeSnapshot()
	}
	got := s.medians(alone, beside, cold)
	lateAlone := got[0]
	duringReplay := got[1]
	afterStart := got[2]
	lateBeside := duringReplay[snapshotFigures:]
	s.notef("A snapshot has %.0f orders.", duringReplay[orderCount])
	s.add(row{figure: "GLIMPSE during a replay: first message", unit: " s", own: duringReplay[untilFirst], lowerIsBetter: true, limit: 2})
	s.add(row{figure: "last message", unit: " s", own: duringReplay[untilLast]})
	for i, name := range []string{"median", "p99"} {
		s.add(row{figure: name + " lateness of that replay", unit: " ms", own: 1e3 * lateBeside[i], tool: "without a snapshot", other: 1e3 * lateAlone[i], lowerIsBetter: true})
	}
	s.add(row{figure: "GLIMPSE just after the start of `retransmit`: first message", unit: " s", own: afterStart[untilFirst], lowerIsBetter: true, limit: 2})
}

func startServer(argv []string) *process {
	p := start(bothCores, argv)
	p.await(moldtapeReady)
	return p
}

// lateSeconds waits for the end of a replay, and returns the median and the p99 of its lateness.
func lateSeconds(p *process) (late []float64) {
	p.wait()
	for _, name := range []string{"p50", "p99"} {
		match := p.find(`"pacing_error_seconds":\{[^}]*"` + name + `":([-+.e0-9]+)`)
		if match == nil {
			p.fail(errors.New("its summary has no lateness"))
		}
		late = append(late, must(strconv.ParseFloat(match[1], 64)))
	}
	return late
}

// takeSnapshot logs in to GLIMPSE. It returns the seconds until the first and the last message, and the number of orders.
func takeSnapshot() []float64 {
	began := time.Now()
	conn := must(net.Dial("tcp", snapshotAddr))
	defer conn.Close()
	check(conn.SetDeadline(began.Add(patience)))
	// A Login Request of SoupBinTCP has the length 47, the type L, a blank user, password and session, and the sequence 1.
	must(fmt.Fprintf(conn, "\x00\x2fL%26s%20d", "", 1))
	in := bufio.NewReaderSize(conn, 1<<16)
	buffer := make([]byte, 1<<16)
	var first time.Duration
	for orders := 0.0; ; {
		must(io.ReadFull(in, buffer[:2]))
		frame := buffer[:binary.BigEndian.Uint16(buffer)]
		must(io.ReadFull(in, frame))
		if frame[0] != 'S' { // Only Sequenced Data has a message.
			continue
		}
		if first == 0 {
			first = time.Since(began)
		}
		switch frame[1] {
		case 'A', 'F': // Add Order
			orders++
		case 'G': // End of Snapshot
			return []float64{first.Seconds(), time.Since(began).Seconds(), orders}
		}
	}
}
