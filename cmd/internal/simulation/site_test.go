package simulation

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/cli"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store/verify"
)

const (
	channel      = "feed"
	requestPort  = 26402
	recoveryPort = 26403
)

// A site is a machine with a capture, and with an operator who runs commands. The mutex of the plant guards it.
type site struct {
	plant   *plant
	machine *machine
	name    string
	lines   []line

	// Only archive and backup are on the simulated disk.
	dir, archive, backup, configFile string

	hours      string
	gapTimeout time.Duration
	settings   map[string]string // keys of the channel; see configure

	capture    *process // the latest one
	isStopping bool     // The script has asked that capture to stop.
	outages    int      // While it is not 0, no capture starts.
	pauses     int
	operator   chan struct{} // Its holder may run a command.

	// For expectations
	lastRun *result
	printed printout
	monitor verify.Monitor

	knowledge
}

func (w *plant) newSite(name string, number byte) *site {
	dir := filepath.Join(w.dir, name)
	s := &site{plant: w, name: name, dir: dir, hours: allHours[0], gapTimeout: 10 * time.Second, operator: make(chan struct{}, 1)}
	s.settings = map[string]string{}
	if w.features.has("short") {
		s.hours = allHours[1]
	}
	s.archive = filepath.Join(dir, "archive")
	s.backup = filepath.Join(dir, "backup")
	s.configFile = filepath.Join(dir, "node.yaml")
	s.lines = make([]line, max(w.features.number("lines"), 1))
	s.machine = w.newMachine(name, number)
	s.machine.site = s
	s.knowledge = newKnowledge(s)
	must(os.MkdirAll(s.backup, 0o755)) // The command repair looks whether a source is a folder.
	must(os.WriteFile(filepath.Join(dir, "login"), []byte(serverOptions[w.features["feed"]].login), 0o600))
	return s
}

// peer returns the other site, or nil.
func (s *site) peer() *site {
	for _, other := range s.plant.sites {
		if other != s {
			return other
		}
	}
	return nil
}

func (s *site) address(port uint16) netip.AddrPort { return netip.AddrPortFrom(s.machine.addr, port) }

func (s *site) bucket() string {
	if s.plant.features.has("one_bucket") {
		return "s3://tape/ab"
	}
	return "s3://tape/" + s.name
}

func (s *site) requestServer() string {
	server := serverOptions[s.plant.features["feed"]]
	if server.login == "" {
		return serverAddr.String()
	}
	return fmt.Sprintf("%v%s,login=%s/login", serverAddr, server.options, s.dir)
}

func (s *site) writeConfig() {
	f := s.plant.features
	var text bytes.Buffer
	add := func(isOn bool, format string, args ...any) {
		if isOn {
			fmt.Fprintf(&text, format+"\n", args...)
		}
	}
	add(true, "archive: %s\ntz: UTC\nallow: [10.0.0.0/8]", s.archive)
	add(true, "defaults: {interface: lo}") // The node looks whether the real host has it, and otherwise for a route.
	add(true, "retransmit_listen: %v\nrecovery_listen: %v", s.address(requestPort), s.address(recoveryPort))
	add(true, "evidence_key: %s", keyFile)
	add(f.has("bucket"), "bucket: %s", s.bucket())
	add(f.has("bucket") && f.has("keep_local"), "keep_local: %s", f["keep_local"])
	add(f.has("keep"), "keep: %s", f["keep"])
	// A journal does not age in a skipped night, so it would never reach the default of one hour. With seven minutes, yesterday's
	// journal is sealed before the last check, even if no packet has arrived since.
	add(true, "segment_time: %s", cmp.Or(f["segment_time"], "7m"))
	add(true, "channels:\n  - feed: %s", f["feed"])
	keys := s.channelKeys()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		add(keys[key] != "none", "    %s: %s", key, keys[key])
	}
	must(os.WriteFile(s.configFile, text.Bytes(), 0o600))
}

func (s *site) channelKeys() map[string]string {
	var lines []string
	for _, group := range groups[:len(s.lines)] {
		lines = append(lines, strconv.Quote(group.String()))
	}
	keys := map[string]string{
		"name":        channel,
		"hours":       "Mon-Sun " + s.hours + " UTC",
		"gap_timeout": s.gapTimeout.String(),
		"lines":       "[" + strings.Join(lines, ", ") + "]",
	}
	if f := s.plant.features; f.has("week") != f.has("wrong_period") {
		keys["session_lasts"] = "week"
	} else if f["feed"] == cme { // The default of each other feed fits.
		keys["session_lasts"] = "day"
	}
	if s.plant.features.has("server") {
		keys["request_server"] = fmt.Sprintf("[%q]", s.requestServer())
	}
	if peer := s.peer(); peer != nil {
		keys["recovery"] = fmt.Sprintf("[%q]", peer.address(recoveryPort))
	}
	for key, value := range s.settings {
		keys[key] = cmp.Or(value, keys[key], "none")
	}
	return keys
}

// supervise keeps the capture running, as systemd does.
func (s *site) supervise(ctx context.Context) {
	const pause = 500 * time.Millisecond
	w := s.plant
	firstTry := time.Duration(s.machine.addr.As4()[1]) * 31 * time.Millisecond // The sites do not run in step.
	if w.features.has("short") {
		firstTry += shortDayBegins - pause
	}
	w.sleepUntil(firstTry)
	for mcast.Sleep(ctx, pause) == nil {
		var p *process
		w.locked(func() {
			if s.outages == 0 && s.pauses == 0 && !w.isOver {
				p = s.machine.newProcess()
				s.capture = p
				s.isStopping = false
				s.runsSince = w.now()
			}
		})
		if p == nil {
			continue
		}
		w.running.Go(func() {
			code, output := s.run(p, "capture")
			w.locked(func() {
				isUnwanted := !p.isDead.Load() && !s.isStopping
				if isUnwanted {
					s.noteCrash(code, output)
				}
				p.end()
			})
		})
		<-p.ended
	}
}

// run runs a command with the configuration of the site. It returns the exit code and the last line.
func (s *site) run(p *process, args ...string) (code int, output string) {
	out := &transcript{process: p, command: args[0]}
	code = cli.MainOn(p, append(args, "--config", s.configFile), strings.NewReader(""), out, out)
	s.plant.tracef("%s: moldtape %s: exit %d", s.name, strings.Join(args, " "), code)
	out.mu.Lock()
	defer out.mu.Unlock()
	return code, out.last
}

// A transcript passes the output of a process to the trace.
type transcript struct {
	process *process
	command string
	mu      sync.Mutex
	last    string
}

func (t *transcript) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = strings.TrimSpace(string(b))
	t.process.machine.site.printed.add(b)
	if p := t.process; p.plant.trace != io.Discard && !p.isDead.Load() {
		p.plant.tracef("%s %s: %s", p.machine.name, t.command, t.last)
	}
	return len(b), nil
}

// A printout is the output of all processes of a site.
type printout struct {
	mu   sync.Mutex
	text []byte
}

func (p *printout) add(b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text = append(p.text, b...)
}

func (p *printout) count(text string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Count(p.text, []byte(text))
}

// command lets the operator run a command after the earlier ones. The caller holds the mutex.
// The goroutine of the play calls done with the exit code, which is -1 after a kill.
func (s *site) command(done func(code int), args ...string) {
	w := s.plant
	s.commands++
	w.running.Go(func() {
		s.operator <- struct{}{}
		var p *process
		w.locked(func() {
			p = s.machine.newProcess()
			if w.isOver {
				p.end()
			}
		})
		code := -1
		w.running.Go(func() {
			result, output := s.run(p, args...)
			w.locked(func() {
				if !p.isDead.Load() {
					code = result
					s.noteExit(p, args, code, output)
				}
				p.end()
			})
		})
		<-p.ended
		w.calls <- func() {
			done(code)
			w.locked(func() { s.commands-- })
		}
		<-s.operator
	})
}

// kill ends all processes of the site without a warning.
func (s *site) kill() {
	s.forgetUnsynced()
	for _, p := range s.machine.processes {
		p.end()
	}
}

func (s *site) resume() {
	if resumed := s.machine.resumed.Swap(nil); resumed != nil {
		close(*resumed)
	}
}
