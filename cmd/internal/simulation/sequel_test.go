package simulation

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The sequel of a script is what the operator does after the last day and its recovery. Its lines have "then" in place
// of a time, and each one waits for the one before it. An event of the sequel has no end:
//
//	then ab stop TERM
//	then c run repair 2027-03-01 --from @a/archive
//	then - restart 1m
//	then - again 2
//	expect c 1 complete whole
//
// The sites c and d are spares. Each has its own machine, the configuration of site a, and an archive with nothing but the hours.

var spareNames = []string{"c", "d"}

func (w *plant) playSequel() {
	w.addSpares()
	for i, e := range w.sequel {
		if w.hasUnsafeFinding() {
			return
		}
		if e.kind == "again" {
			w.repeat(w.sequel[i-e.repeats() : i])
		} else {
			w.playAndWait(e)
		}
	}
}

// repeats returns how many of the events before it an event "again" repeats.
func (e event) repeats() int {
	count, _ := strconv.Atoi(e.arg) // checkSequel refuses 0.
	return count
}

// repeat plays some events once more, which must change no archive.
func (w *plant) repeat(events []event) {
	var before []string
	for _, s := range w.sites {
		before = append(before, s.summary())
	}
	for _, e := range events {
		w.playAndWait(e)
	}
	for i, s := range w.sites {
		if after := s.summary(); after != before[i] {
			w.locked(func() {
				w.reportf(asExpected, "a repetition has changed site %s from\n%sto\n%s", s.name, before[i], after)
			})
		}
	}
}

func (w *plant) playAndWait(e event) {
	const pause = time.Second // A capture needs less to stop.
	s := w.siteNamed(e.site)
	w.tracef("EVENT %s", e.inSequel())
	w.locked(func() { kindNamed(e.kind).begin(s, e.arg) })
	for isBusy := true; isBusy; {
		w.locked(func() { isBusy = s.commands > 0 })
		w.serveCallsUntil(w.now() + pause)
	}
}

// addSpares creates the spare sites that the sequel names.
func (w *plant) addSpares() {
	for i, name := range spareNames {
		if !slices.ContainsFunc(w.sequel, func(e event) bool { return e.site == name }) {
			continue
		}
		s := w.newSite(name, byte(4+i))
		s.settings["hours"] = w.sites[0].settings["hours"]
		s.settings["recovery"] = "none"
		s.writeConfig()
		w.spares = append(w.spares, s)
		s.startBriefly("capture")() // Only a capture stores the hours of its configuration.
	}
}

// startBriefly starts a node, and returns when it is ready. The caller must call stop. Neither call may hold the mutex.
func (s *site) startBriefly(command string) (stop func()) {
	w := s.plant
	var p *process
	w.locked(func() { p = s.machine.newProcess() })
	w.running.Go(func() {
		s.run(p, command)
		w.locked(p.end)
	})
	time.Sleep(time.Second)
	return func() {
		w.locked(func() { p.signal(syscall.SIGTERM) })
		<-p.ended
	}
}

// restartCaptures runs the captures that the sequel has stopped for some time, in which they repair each other.
func restartCaptures(first *site, length string) func() {
	w := first.plant
	for _, s := range w.sites {
		s.outages = 0
	}
	end := while(&first.commands)
	w.after(duration(length), func() {
		for _, s := range w.sites {
			stopCapture(s, "TERM")
		}
		end()
	})
	return nil
}

// A result is how a command has ended.
type result struct {
	code   int
	output string // the last line
}

// runCommand runs moldtape with the configuration of the site. It replaces three forms of arguments:
//
//	@b/archive                    a folder of a site; that of another site is copied first, as if it were mounted
//	tcp://b                       the recovery stream of a site; `moldtape retransmit` serves it if the capture is down
//	tap=1/09:30:00-1/09:31:00+5s  a capture file with what the venue has sent in that time; its clock may have an error
func runCommand(s *site, line string) func() {
	w := s.plant
	args := strings.Fields(line)
	var servers []*site
	for i, arg := range args {
		if folder, isFolder := strings.CutPrefix(arg, "@"); isFolder {
			args[i] = s.mount(folder)
		} else if period, isTap := strings.CutPrefix(arg, "tap="); isTap {
			args[i] = s.writeTapOf(period, fmt.Sprintf("tap-%d.pcap", i))
		} else if name, isStream := strings.CutPrefix(arg, "tcp://"); isStream {
			source := w.siteNamed(name)
			args[i] = fmt.Sprint("tcp://", source.address(recoveryPort))
			if source.capture == nil || source.capture.isDead.Load() {
				servers = append(servers, source)
			}
		}
	}
	p := s.machine.newProcess()
	end := while(&s.commands)
	w.running.Go(func() {
		defer w.locked(end)
		for _, source := range servers {
			defer source.startBriefly("retransmit")()
		}
		code, output := s.run(p, args...)
		w.locked(func() {
			const exitUsage = 2
			if code == exitUsage {
				w.reportf(commandsAreValid, "site %s: moldtape %s: %s", s.name, line, output)
			}
			s.lastRun = &result{code, output}
			p.end()
		})
	})
	return nil
}

// mount returns the path of a folder such as "b/archive", at which the site can now read it.
func (s *site) mount(folder string) string {
	name, _, _ := strings.Cut(folder, "/")
	path := filepath.Join(s.plant.dir, folder)
	must(os.MkdirAll(path, 0o755)) // The command repair looks whether a source is a folder.
	if owner := s.plant.siteNamed(name); owner != s {
		must(s.machine.disk.RemoveAll(path))
		_, err := vfs.Clone(owner.machine.disk, s.machine.disk, path, path)
		must(err)
	}
	return path
}

// writeTapOf takes FROM-TO or FROM-TO+ERROR, and returns the path of the file.
func (s *site) writeTapOf(period, name string) string {
	period, clockError, hasError := strings.Cut(period, "+")
	fromText, toText, _ := strings.Cut(period, "-")
	from, err := parseMoment(fromText)
	must(err)
	to, err := parseMoment(toText)
	must(err)
	var ahead time.Duration
	if hasError {
		ahead = duration(clockError)
	}
	packets := slices.DeleteFunc(slices.Clone(s.plant.venue.packets), func(p *packet) bool { return p.sent < from || p.sent >= to })
	return s.writeTap(name, packets, ahead)
}
