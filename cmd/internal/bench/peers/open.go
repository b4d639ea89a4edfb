package main

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file measures how long a user waits for a command that reads a compressed pcap of a trading day. Each packet has
// one message, which is the slowest case.

const dayCapture, consoleAddress = "day.pcap.zst", "127.0.0.1:18080"

// An openJob is a wait for a command.
type openJob struct {
	figure string
	wait   func() float64 // returns seconds
	limit  float64        // the goal, as a multiple of the time of `zstd -d`; with 0, the row only informs
}

// open times the commands in turns with zstd. Other load only adds to a wall time, so each figure is the best of its runs.
func (s *benchmark) open() {
	writeCapture(s.dayLength/2, []netip.AddrPort{group}, 0)
	defer removeAll(dayCapture, dayArchive)
	s.notef("The pcap of a day has %s in %s.", term.Count(s.dayLength/2, "packet"), term.Bytes(uint64(diskBytes(dayCapture))))
	for _, job := range []openJob{
		{figure: "`import`", wait: timeImport},
		{figure: "`verify`", wait: timeVerify, limit: 3},
		{figure: "the first line of `cat`", wait: timeFirstLine, limit: 2},
		{figure: "the first page of `console`", wait: timeFirstPage},
	} {
		var ofZstd, own []float64
		for range s.runs {
			ofZstd = append(ofZstd, wallTime(bothCores, []string{"zstd", "-d", "-f", dayCapture, "-o", os.DevNull}))
			own = append(own, job.wait())
		}
		r := row{figure: "a day as .pcap.zst: " + job.figure, unit: " s", own: slices.Min(own), lowerIsBetter: true}
		s.add(r.beside("`zstd -d`", slices.Min(ofZstd)).withLimit(job.limit))
	}
}

func timeImport() float64 {
	removeAll(dayArchive)
	return wallTime(bothCores, moldtape(dayArchive, "import", dayCapture))
}

func timeVerify() float64 {
	return wallTime(bothCores, []string{"moldtape", "verify", dayCapture})
}

func timeFirstLine() float64 {
	return wallTime(bothCores, []string{"sh", "-c", "moldtape cat " + dayCapture + " | head -1 | grep -q system_event"})
}

func timeFirstPage() float64 {
	began := time.Now()
	p := start(bothCores, []string{"env", "TMPDIR=.", "moldtape", "console", dayCapture, "--http", consoleAddress})
	defer p.kill()
	for !hasPage() {
		if !p.running() || time.Since(began) > patience {
			p.fail(errors.New("it serves no page"))
		}
		time.Sleep(5 * time.Millisecond)
	}
	return time.Since(began).Seconds()
}

func hasPage() bool {
	response, err := http.Get("http://" + consoleAddress)
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// large shows the time, the memory and the temporary space that verify and console need for a day with two lines and a hole.
// Set its length with --messages.
func (s *benchmark) large() {
	lineB := netip.AddrPortFrom(group.Addr().Next(), group.Port())
	writeCapture(s.dayLength, []netip.AddrPort{group, lineB}, moldcast.Seq(s.dayLength/2))
	defer removeAll(dayCapture)
	s.notef("The large pcap has %s on two lines in %s.", term.Count(s.dayLength, "message"), term.Bytes(uint64(diskBytes(dayCapture))))
	ofZstd := wallTime(bothCores, []string{"zstd", "-d", "-f", dayCapture, "-o", os.DevNull})
	s.watchRead(ofZstd, `incomplete: `, "verify", dayCapture)
	s.watchRead(ofZstd, moldtapeReady, "console", dayCapture, "--http", consoleAddress)
}

// watchRead runs a command until its output matches done, and adds its rows.
func (s *benchmark) watchRead(ofZstd float64, done string, args ...string) {
	temporary := must(filepath.Abs("temporary"))
	check(os.Mkdir(temporary, 0o700))
	defer removeAll(temporary)
	began := time.Now()
	p := start(bothCores, slices.Concat([]string{"env", "TMPDIR=" + temporary, "moldtape"}, args))
	defer p.kill()
	var space, kibibytes float64
	for p.running() && p.find(done) == nil {
		space = max(space, diskBytes(temporary))
		// ru_maxrss would be simpler, but a child inherits it from this process, which has just generated the day.
		if peak, ok := p.tryCounter("status", "VmHWM"); ok {
			kibibytes = peak
		}
		time.Sleep(100 * time.Millisecond)
	}
	elapsed := time.Since(began).Seconds()
	p.kill()
	if p.find(done) == nil {
		p.fail(errors.New("it has ended without its result"))
	}
	figure := "a large pcap: `" + args[0] + "`"
	s.add(row{figure: figure, unit: " s", own: elapsed, tool: "`zstd -d`", other: ofZstd, lowerIsBetter: true})
	s.add(row{figure: "its most memory", unit: " MB", own: kibibytes * 1024 / 1e6})
	s.add(row{figure: "its most temporary space", unit: " MB", own: space / 1e6})
}

// writeCapture writes dayCapture: a day of so many messages on each of the lines. No line has the message lost.
func writeCapture(messages int, lines []netip.AddrPort, lost moldcast.Seq) {
	writeDay(dayFile, messages)
	defer removeAll(dayFile)
	day := must(os.Open(dayFile))
	defer day.Close()
	zstd := exec.Command("taskset", "--cpu-list", toolCore, "zstd", "-3", "-q", "-f", "-o", dayCapture)
	pipe := must(zstd.StdinPipe())
	check(zstd.Start())
	out := must(capfile.NewWriter(pipe, capfile.Pcap))
	in, name := capfile.NewBinaryReader(day), must(moldcast.ParseSession("DAY"))
	midnight := moldcast.StampOf(fields.ITCHMidnight(time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)))
	var packet []byte
	for seq := moldcast.Seq(1); ; seq++ {
		message, err := in.Next()
		if err == io.EOF {
			break
		}
		check(err)
		sent, _ := fields.ITCHTime(message)
		packet = moldcast.AppendMessage(moldcast.AppendHeader(packet[:0], name, seq, 1), message)
		for _, line := range lines {
			if seq != lost {
				check(out.Write(midnight+moldcast.Stamp(sent), line, packet))
			}
		}
	}
	check(errors.Join(out.Flush(), pipe.Close(), zstd.Wait()))
}
