package e2e

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/conformance"
)

const listen = "moldtape listen --interface lo --group {group} --request-server {requests} --from-seq {first} -o {output}"

// holdsLong keeps a gap open for a handler that a busy host slows down.
const holdsLong = "--timeout 5m "

// noPause saves the time of a second run where the handler's start is not the subject.
const noPause = "--start-time 0s "

// sideBySide runs more cases at once than t.Parallel would, because they mostly wait.
func sideBySide[T any](t *testing.T, cases map[string]T, test func(t *testing.T, name string, c T)) {
	var all sync.WaitGroup
	for name, c := range cases {
		all.Go(func() { t.Run(name, func(t *testing.T) { test(t, name, c) }) })
	}
	all.Wait()
}

// startJudge starts conformance. The word HANDLER stands for the handler of the tests.
func startJudge(t *testing.T, dir, line string, more ...string) *Process {
	args := []string{"conformance", "--json"}
	for word := range strings.FieldsSeq(line) {
		if word == "HANDLER" {
			args = append(args, must(os.Executable()))
		}
		args = append(args, word)
	}
	p := Prepare(t, dir, append(args, more...)...)
	p.Cmd.Env = append(os.Environ(), "TMPDIR="+dir)
	return p.Start(false)
}

// judge runs conformance, and checks that it leaves nothing behind.
func judge(t *testing.T, dir string, code int, line string, more ...string) (report conformance.Report) {
	t.Helper()
	p := startJudge(t, dir, line, more...)
	if text, ok := <-p.Lines; ok {
		t.Log(text)
		report = Decoded[conformance.Report](t, text)
	}
	p.Exit(code)
	wantNothingLeft(t, dir)
	return report
}

func processesIn(dir string) []string {
	return slices.DeleteFunc(must(filepath.Glob("/proc/*/cwd")), func(link string) bool {
		target, _ := os.Readlink(link)
		return target != dir
	})
}

func wantNothingLeft(t *testing.T, dir string) {
	t.Helper()
	if left := slices.Concat(processesIn(dir), must(filepath.Glob(dir+"/moldtape-*"))); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	for _, file := range must(filepath.Glob(dir + "/conformance-failures/*/*")) {
		if size := must(os.Stat(file)).Size(); size > 4<<20 {
			t.Errorf("%s has %d bytes", file, size)
		}
	}
}

// wantText matches all results, as "VERDICT NAME: REASON DETAILS" in one line.
func wantText(t *testing.T, report conformance.Report, pattern string) {
	t.Helper()
	var text string
	for _, r := range report.Scenarios {
		text += fmt.Sprintf("%s %s: %s %s ", r.Verdict, r.Name, r.Reason, strings.Join(r.Lines(), " "))
	}
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Errorf("got %s\nwant %s", text, pattern)
	}
}

func TestEachSwitchFailsItsScenarioAtTheRightMessage(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	cases := map[string]string{
		"clean":         `output 1 should be message 1, but is message 2 `,
		"gap":           `output 401 should be message 401, but is message 405 .*401..404 was not sent.*no request`,
		"long-gap":      `output 443 should be message 443, but the output ends.*401..500 \(the answer had 401..442\)`,
		"late-join":     `output 1 should be message 1, but is message 401 .*joined after 1..400`,
		"tail-gap":      `output 9997 should be message 9997, .*only heartbeats`,
		"end-gap":       `output 9997 should be message 9997, .*End of Session.*exited with code 0`,
		"duplicate":     `output 405 should be message 405, but is message 401 again Before that, 401..404 was sent twice\. Repeat: --only duplicate --seed 1`,
		"reorder":       `output 401 should be message 401, but is message 405 `,
		"overlap":       `output 401 should be message 401, but is message 399 again`,
		"lost-answer":   `output 401 should be message 401, .*the answer was lost`,
		"slow-answer":   `output 401 should be message 401, but is message 405 .*200ms`,
		"double-feed":   `output 406 should be message 406, but is message 405 again`,
		"second-gap":    `output 425 should be message 425, but is message 429 .*425..428 was lost too, before the answer`,
		"old-packets":   `the handler sent more than 200 requests.*message 400 was sent 600 more times`,
		"lagging-copy":  `output 485 should be message 485, but is message 401 again`,
		"other-session": `output 401 should be message 401, but is a message of the other session`,
		"cut-packet":    `output 404 should be message 404, but differs from it`,
		"failover":      `output 1201 should be message 1201, .*line A stopped`,
		"new-session":   `output 10001 should be message 1 of the new session`,
		"silence":       `output 401 should be message 401, .*nothing was sent for 5s`,
		"burst":         `output \d+ should be .*twice its recorded speed.*The host dropped`,
	}
	if listed := Run(t, t.TempDir(), 0, "conformance", "--list"); strings.Count(listed, "\n") != len(cases) {
		t.Errorf("want %d scenarios:\n%s", len(cases), listed)
	}
	flags := map[string]string{"second-gap": holdsLong, "old-packets": holdsLong}
	sideBySide(t, cases, func(t *testing.T, name, want string) {
		report := judge(t, t.TempDir(), 1, flags[name]+"--only "+name+" -- HANDLER moldudp64 "+name)
		wantText(t, report, "^fail "+name+": "+want)
	})
}

// The burst is left out, because on a busy host it has such faults too.
func TestFlawsDuringARepairFailOnlyTheirScenario(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	cases := map[string]string{}
	for _, flaw := range []string{"second-gap", "old-packets"} {
		scenarios := "--only gap,long-gap,lost-answer,slow-answer,second-gap,old-packets"
		if envtest.Exploring() {
			scenarios = "--skip burst"
		}
		cases[scenarios+" -- HANDLER moldudp64 "+flaw] = flaw
		for _, feed := range []string{"cboe-pitch", "nyse-pillar", "cme-mdp3", "iex-tp"} {
			cases[fmt.Sprintf("--only gap,%s --feed %s -- HANDLER %[2]s %[1]s", flaw, feed)] = flaw
		}
	}
	sideBySide(t, cases, func(t *testing.T, line, flaw string) {
		report := judge(t, t.TempDir(), 1, holdsLong+"--set heartbeat_interval=100ms "+line)
		wantText(t, report, "fail "+flaw)
		if report.Failed != 1 {
			t.Errorf("%d scenarios have failed", report.Failed)
		}
	})
}

// A handler that reads nothing until its answer arrives must get that, but is then not fully tested.
func TestAnswerWaitsForASlowHandlerOrTheReportSaysSo(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	cases := map[string]string{}
	for _, flaw := range []string{"second-gap", "old-packets"} {
		line := "--only " + flaw + " -- HANDLER moldudp64 "
		cases[holdsLong+line+flaw+" pauses"] = "^fail " + flaw
		cases[line+"blocks"] = "^pass " + flaw + ": .*a flaw may be hidden"
	}
	sideBySide(t, cases, func(t *testing.T, line, want string) {
		wantText(t, judge(t, t.TempDir(), strings.Count(want, "fail "), line), want)
	})
}

func TestReportsNameTheCause(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const gap = "--only gap --timeout 1s "
	sideBySide(t, map[string]string{
		gap + "-- HANDLER moldudp64 deaf":                                                                            `^fail gap: .*Answers or heartbeats lay unread in the handler's UDP socket`,
		gap + "--feed cboe-pitch -- HANDLER cboe-pitch deaf":                                                         `^fail gap: .*Answers or heartbeats lay unread in the handler's UDP socket`,
		gap + "--feed cme-mdp3 -- HANDLER cme-mdp3 deaf":                                                             `^fail gap: .*Answers or heartbeats lay unread in the handler's TCP connection.*core schema.*failed too`,
		gap + "--feed nyse-pillar -- HANDLER nyse-pillar unknown":                                                    `^fail gap: .*an invalid one \(the server does not know the request of type 77`,
		"--only gap --timeout 20s -- HANDLER moldudp64 garbles":                                                      `^fail gap: the server could not use 5 requests in a row`,
		"--only gap,long-gap --feed cme-mdp3 -- HANDLER cme-mdp3 core":                                               `^pass gap: .*From here on.*core schema.*pass long-gap: +$`,
		"--only clean --feed cme-mdp3 -- HANDLER cme-mdp3 loop {group} {output} {snapshot_group} {definition_group}": `^pass clean`,
	}, func(t *testing.T, line, want string) {
		wantText(t, judge(t, t.TempDir(), strings.Count(want, "fail "), line), want)
	})
}

func TestWrongOutputEndsTheScenario(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const line = noPause + "--set heartbeat_interval=1m --only silence "
	const silence = 5 * 60 // seconds
	messages := judge(t, t.TempDir(), 1, line+"-- HANDLER moldudp64 clean")
	wantText(t, messages, "^fail silence: output 1 should be message 1, but is message 2")

	// Only the sixth start is wrong. It follows the two of clean, and its three control runs.
	const script = `echo >>starts; test $(wc -l <starts) = 6 && flaw=clean; exec "$0" HANDLER moldudp64 text slow $flaw`
	report := judge(t, t.TempDir(), 1, line+"--against-clean -- sh -c", script, must(os.Executable()))
	wantText(t, report, "^pass clean.*fail silence: the output differs from that of clean at byte 1")
	if max(messages.Seconds, report.Seconds) >= silence {
		t.Error("a scenario has waited for the end of its silence")
	}
}

// The pauses stand for a handler that starts slowly, and for one that ends slowly.
func TestCorrectedOutputIsNoFailure(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const handler = `MOLDTAPE_OUTPUT=first "$0" HANDLER moldudp64; `
	sideBySide(t, map[string]string{
		"ignores SIGTERM": "trap : TERM; " + handler,
		"ends at SIGTERM": handler,
		"slow start":      "sleep 1; " + handler,
		"slow end":        "trap '' TERM; " + handler + "sleep 2; ",
	}, func(t *testing.T, _, work string) {
		script := "echo wait >{output}; " + work + "mv first {output}"
		for _, flags := range []string{"", "--against-clean"} {
			judge(t, t.TempDir(), 0, noPause+flags+" --only gap -- sh -c", script, must(os.Executable()))
		}
	})
}

func TestBannerIsReportedAsWrongOutput(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const script = `echo banner >{output}; sleep 1; MOLDTAPE_OUTPUT=first exec "$0" HANDLER moldudp64`
	report := judge(t, t.TempDir(), 1, "--only clean -- sh -c", script, must(os.Executable()))
	wantText(t, report, "^fail clean: output 1 should be message 1, .*Other formats need --against-clean")
}

// wantPasses runs command lines, each of which must pass so many scenarios and fail none.
func wantPasses(t *testing.T, cases map[string]int) {
	sideBySide(t, cases, func(t *testing.T, line string, want int) {
		if report := judge(t, t.TempDir(), 0, noPause+"--set heartbeat_interval=100ms "+line); report.Passed != want {
			t.Errorf("%d passed, want %d", report.Passed, want)
		}
	})
}

// wantPassesOfAll is wantPasses for command lines that run all scenarios. Only a search runs them all, because other tests
// do that with a generated MoldUDP64 feed.
func wantPassesOfAll(t *testing.T, cases map[string]int) {
	if envtest.Exploring() {
		wantPasses(t, cases)
		return
	}
	some := map[string]int{}
	for line := range cases {
		some["--only clean,gap,late-join,reorder "+line] = 4 + strings.Count(line, "--impair") // That flag adds a scenario.
	}
	wantPasses(t, some)
}

func TestRightHandlersPass(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const early = "clean,gap,long-gap,late-join,tail-gap,end-gap,duplicate,reorder,overlap" // Two halves are faster.
	wantPasses(t, map[string]int{
		"--only " + early + " -- HANDLER moldudp64":                                                    9,
		"--skip " + early + " -- HANDLER moldudp64":                                                    12,
		"--only end-gap,slow-answer,failover,burst -- " + listen:                                       3,
		"--only reorder,gap -- moldtape listen --interface lo --group {group} -o {output}":             1,
		"--only new-session -- HANDLER moldudp64 continues":                                            1,
		"--only burst -- HANDLER moldudp64 slow buffered":                                              1,
		"--only gap,impair --impair drop=9990..10000,loss=0.1,jitter=1ms -- HANDLER moldudp64":         2,
		"--only lost-answer,tail-gap,second-gap,old-packets --feed cboe-pitch -- HANDLER cboe-pitch":   4,
		"--only lost-answer,tail-gap,second-gap,old-packets --feed nyse-pillar -- HANDLER nyse-pillar": 4,
		"--only lost-answer,impair --impair drop-every=5000 --feed cme-mdp3 -- HANDLER cme-mdp3":       2,
		"--only lost-answer,tail-gap --feed iex-tp -- HANDLER iex-tp":                                  2,
	})
}

func TestRightHandlersPassWithTheCorpus(t *testing.T) {
	t.Parallel()
	corpus := envtest.Corpus(t)
	feeds := corpus + "/../feeds/"
	wantPassesOfAll(t, map[string]int{
		corpus + "/nasdaq-totalview-2016/nasdaq.pcap -- " + listen:                          20,
		feeds + "real/nasdaq-many-groups.pcap.zst/000006814X --seed 7 -- HANDLER moldudp64": 21,
		feeds + "real/cboe-edgx-ab.pcap.zst -- HANDLER cboe-pitch":                          18,
		feeds + "real/nyse-arca-ab.pcap.zst -- HANDLER nyse-pillar":                         18,
		feeds + "real/cme-ab.pcap.zst -- HANDLER cme-mdp3":                                  16,
		feeds + "iex-2026/deep.pcap.zst --impair drop=53500..53600 -- HANDLER iex-tp":       21,
	})
}

// The first handler cannot request what the host drops. The second needs longer to start than the timeout.
func TestHostAndHasteCauseNoFailure(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	wantVerdicts(t, map[string]string{
		noPause + "--only duplicate -- HANDLER moldudp64 burst {group} {output}":                     "^pass duplicate",
		"--only tail-gap --start-time 5s --timeout 1s -- HANDLER moldudp64 queue buffered continues": "^pass tail-gap",
	})
}

// The handler loses the end of its output, but only in its first start.
func TestAShortOutputFailsAndNamesTheTimeout(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const script = `test -e first && exec "$0" HANDLER moldudp64
		MOLDTAPE_OUTPUT=first "$0" HANDLER moldudp64; head -c 100000 first >{output}; sleep 1000`
	dir := t.TempDir()
	report := judge(t, dir, 1, noPause+"--only duplicate --timeout 2s -- sh -c", script, must(os.Executable()))
	wantText(t, report, "^fail duplicate: .*see --timeout")
	if size := must(os.Stat(dir + "/conformance-failures/duplicate/output")).Size(); size != 100_000 {
		t.Errorf("the kept output has %d bytes, so it is not that of the failure", size)
	}
}

func TestSoakRightHandlersPassBesideBusyLoops(t *testing.T) {
	soakOnly(t)
	for range 2 {
		loop := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
		if err := loop.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = loop.Wait() })
	}
	rounds := map[string]int{"HANDLER moldudp64": 20, listen: 20, "HANDLER moldudp64 slow": 3}
	sideBySide(t, rounds, func(t *testing.T, command string, rounds int) {
		for i := range uint64(rounds) {
			judge(t, t.TempDir(), 0, fmt.Sprint("--seed ", envtest.Seed()+i+1, " -- ", command))
		}
	})
}

func TestRequestsAndOtherOutputsAreJudged(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const silent = " -- HANDLER moldudp64 {group} {requests} no-output "
	const text = " --start-time 0s --against-clean -- HANDLER moldudp64 text "
	sideBySide(t, map[string]string{
		"--only long-gap,failover" + silent:                              `^requests ok long-gap: .*skip failover`,
		"--only gap --timeout 2s" + silent + "no-session":                `^fail gap: the handler never requested 401..404 .*wrong session`,
		"--only end-gap" + silent + "tail-gap gap":                       `^fail end-gap: the handler never requested 9997..10000`,
		"--only lost-answer --timeout 2s" + silent + "lost-answer":       `^fail lost-answer: .*did not request it again`,
		"--only slow-answer --max-requests 1 -- HANDLER moldudp64 storm": `^fail slow-answer: the handler sent more than 1 request`,
		"--only gap,duplicate" + text + "duplicate lost-answer":          `^pass clean.*pass gap.*fail duplicate: .* in line 405`,
		"--only gap" + text + "unstable":                                 `^fail clean: .*not stable.*skip gap`,
		"--against-clean -- cp /proc/version {output}":                   `^fail clean: .*had not joined`,
		"-- HANDLER moldudp64 text":                                      `^fail clean: .*need --against-clean.*skip burst`,
	}, func(t *testing.T, line, want string) {
		wantText(t, judge(t, t.TempDir(), strings.Count(want, "fail "), line), want)
	})
}

func TestBrokenCommandsGetAResultAndLeaveNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const right = `"$0" HANDLER moldudp64`
	sideBySide(t, map[string]string{
		"echo no licence; exit 3":                                     `^fail clean: the handler exited with code 3, and had not joined.*no licence.*skip gap`,
		"(trap '' TERM; " + right + "; exec sh -c 'kill -SEGV $$') &": `^fail clean: the handler crashed with SIGSEGV`,
		"true":                        `^fail clean: the handler exited with code 0`,
		"trap '' TERM; yes >{output}": `^fail clean: .*the handler wrote more than 1\d\d MiB`,
		"trap '' TERM; " + right + "; kill -SEGV $$":    `^fail clean: the handler crashed with SIGSEGV`,
		"trap '' TERM; " + right + "; sleep 1000":       `^pass clean: .*ignored SIGTERM`,
		"(env -i setsid sleep 1000 &); " + right + " &": `^pass clean: .*pass gap`,
	}, func(t *testing.T, script, want string) {
		report := judge(t, t.TempDir(), strings.Count(want, "fail "), "--only clean,gap -- sh -c", script, must(os.Executable()))
		wantText(t, report, want)
	})
	wantText(t, judge(t, t.TempDir(), 1, "--wait 1ms --timeout 1ms -- yes"), `^fail clean: the handler has not joined.*skip burst`)
	for _, line := range []string{"-- ./none", "", "--only nap -- true", "--only gap -- true {group}", "--impair drop=10001 -- true"} {
		judge(t, t.TempDir(), 2, line)
	}
}

// The handler writes only at SIGTERM, so each process behind it must outlive that.
func TestPipelinesLoseNoOutput(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const handler = `"$0" HANDLER moldudp64 continues buffered`
	sideBySide(t, map[string]string{
		"filters":       "MOLDTAPE_OUTPUT=/dev/stdout " + handler + " | gzip | gzip -d >{output}",
		"substitution":  "MOLDTAPE_OUTPUT=/dev/stdout " + handler + " > >(cat >{output})",
		"endless input": "sleep 1000 | MOLDTAPE_OUTPUT=/dev/stdout " + handler + " | cat >{output}",
		"restart":       "while :; do " + handler + "; done",
		"named pipe":    "mkfifo pipe; cat pipe >{output} & MOLDTAPE_OUTPUT=pipe " + handler,
		"later command": "trap 'kill 0' EXIT; MOLDTAPE_OUTPUT=first " + handler + "; cp first {output}",
	}, func(t *testing.T, _, script string) {
		report := judge(t, t.TempDir(), 0, noPause+"--only gap -- bash -c", script, must(os.Executable()))
		wantText(t, report, "^pass gap")
	})
}

func TestNoProcessOutlivesConformance(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for signal, code := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGKILL: -1} {
		dir := t.TempDir()
		p := startJudge(t, dir, "--wait 1h --junit report.xml -- sh -c", "trap '' TERM; (setsid sleep 1000 &); touch ready; sleep 1000")
		envtest.Eventually(t, "the handler runs", func() bool { return len(must(filepath.Glob(dir+"/ready"))) > 0 })
		p.Signal(signal)
		p.Exit(code)
		if signal == syscall.SIGINT {
			wantNothingLeft(t, dir)
			if !bytes.Contains(must(os.ReadFile(dir+"/report.xml")), []byte(`errors="1"`)) {
				t.Error("the report of an interrupted run has no error")
			}
		}
		envtest.Eventually(t, "all processes have ended", func() bool { return len(processesIn(dir)) == 0 })
	}
}

// readDialog returns the data packets on the lines, and the number of unicast datagrams.
func readDialog(name string) (line []byte, unicast int) {
	reader := must(pcapgo.NewReader(bytes.NewReader(must(os.ReadFile(name)))))
	for {
		frame, _, err := reader.ReadPacketData()
		if err == io.EOF {
			return line, unicast
		}
		packet := gopacket.NewPacket(frame, layers.LayerTypeEthernet, gopacket.Default)
		payload := packet.TransportLayer().LayerPayload()
		if !packet.NetworkLayer().(*layers.IPv4).DstIP.IsMulticast() {
			unicast++
		} else if len(payload) > moldcast.HeaderSize {
			line = append(line, payload...)
		}
	}
}

func TestFailureKeepsItsFilesAndTheSameSeedSendsTheSamePackets(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	var lines [][]byte
	for _, c := range []struct{ seed, output string }{{"5", "buffered"}, {"5", "buffered"}, {"6", "buffered"}, {"5", ""}} {
		dir := t.TempDir()
		report := judge(t, dir, 1, noPause+"--junit report.xml --only double-feed,failover --seed "+c.seed+" -- HANDLER moldudp64 double-feed "+c.output+" {group} {requests}")
		files := filepath.Join(dir, report.Scenarios[0].Files)
		line, unicast := readDialog(files + "/packets.pcap")
		lines = append(lines, line)
		if unicast < 2 || len(must(os.ReadDir(files))) != 3 {
			t.Errorf("%d requests and answers, and the files %v", unicast, must(os.ReadDir(files)))
		}
		var junit struct {
			Failures []string `xml:"testsuite>testcase>failure"`
			Skipped  []string `xml:"testsuite>testcase>skipped"`
		}
		if err := xml.Unmarshal(must(os.ReadFile(dir+"/report.xml")), &junit); err != nil || len(junit.Failures) != 1 || len(junit.Skipped) != 1 {
			t.Errorf("JUnit: %+v, %v", junit, err)
		}
	}
	if !bytes.Equal(lines[0], lines[1]) || bytes.Equal(lines[0], lines[2]) {
		t.Error("the packets do not follow the seed")
	}
	// The last handler shows its wrong output at once, which ends the scenario.
	if len(lines[3]) == 0 || !bytes.HasPrefix(lines[0], lines[3]) {
		t.Error("a scenario that ends early has other packets")
	}
}

// The handler in the guide passes, and fails as shown there without one of its lines.
func TestHandlerOfTheGuide(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	guide := string(must(os.ReadFile("../manual/08-test-a-handler.md")))
	program := blocksOf(guide, "python")[0]
	dir := t.TempDir()
	run := func(program, flags string, code int) conformance.Report {
		if err := os.WriteFile(dir+"/handler.py", []byte(program), 0o644); err != nil {
			t.Fatal(err)
		}
		return judge(t, dir, code, flags+" -- python3 handler.py {group} {requests} {first} {output}")
	}
	if report := run(program, "--set heartbeat_interval=100ms", 0); report.Passed != 20 {
		t.Errorf("%d passed", report.Passed)
	}
	const retry = " or time.monotonic() > requested_at + 0.1"
	failure := run(strings.Replace(program, retry, "", 1), "--only lost-answer", 1).Scenarios[0]
	for _, text := range append(failure.Lines(), failure.Reason) {
		if !strings.Contains(guide, text) {
			t.Errorf("the guide lacks %q", text)
		}
	}
}

// Each handler receives and requests correctly, but its output shows nothing that a fault could change.
func TestAnOutputThatDoesNotDependOnTheFeedIsNoPass(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const all, rest = "without the messages 1..10000", "without the messages 401..10000"
	const receive = `MOLDTAPE_OUTPUT=messages "$0" HANDLER "$1" exits; `
	type vacuous struct{ feed, script, change string }
	sideBySide(t, map[string]vacuous{
		"a banner":                   {"moldudp64", "echo symbol,price >{output}; " + receive, all},
		"a constant at the end":      {"cboe-pitch", "trap : TERM; " + receive + "echo {} >{output}", all},
		"only stdout":                {"nyse-pillar", "echo 0 books >{output}; " + receive + "cksum messages", all},
		"only the beginning":         {"iex-tp", "trap : TERM; " + receive + "head -c 100 messages >{output}", rest},
		"only after a whole session": {"moldudp64", receive + "test -s messages && echo 0 books >{output}", rest},
		"empty at the end":           {"moldudp64", receive + "echo $(($(wc -c <messages) > 0 && $(wc -c <messages) < 100000)) orders >{output}", all},
	}, func(t *testing.T, _ string, c vacuous) {
		report := judge(t, t.TempDir(), 1, noPause+"--against-clean --timeout 3s --feed "+c.feed+" -- sh -c", c.script, must(os.Executable()), c.feed)
		wantText(t, report, "^fail clean: the output does not depend on the feed, because it is the same "+c.change+" .*skip burst")
	})
}

func TestAnOutputThatShowsALossIsAReference(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const hash = `trap : TERM; MOLDTAPE_OUTPUT=messages "$0" HANDLER "$1" exits; cksum <messages >{output}`
	const count = `trap : TERM; MOLDTAPE_OUTPUT=lines "$0" HANDLER "$1" exits text; wc -l <lines >{output}`
	type honest struct{ feed, script string }
	sideBySide(t, map[string]honest{
		"Nasdaq": {"moldudp64", count}, "Cboe": {"cboe-pitch", hash}, "NYSE": {"nyse-pillar", count}, "CME": {"cme-mdp3", hash}, "IEX": {"iex-tp", hash},
	}, func(t *testing.T, _ string, c honest) {
		report := judge(t, t.TempDir(), 0, noPause+"--against-clean --only gap --feed "+c.feed+" -- sh -c", c.script, must(os.Executable()), c.feed)
		wantText(t, report, "^pass clean.*pass gap")
	})
}
