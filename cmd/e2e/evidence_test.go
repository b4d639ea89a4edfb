package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/asn1"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/digitorus/timestamp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/verify"
)

const day = 24 * time.Hour

// An audit is a folder of evidence, with what its operator and its auditor have.
type audit struct {
	t         *testing.T
	folder    string
	key       string // the private one
	authority *tsatest.Authority
	days      string
	dates     []string // on which the messages were captured
	path      string   // a directory with the auditor's only programs
}

// copy returns the audit with a copy of its folder.
func (a audit) copy(t *testing.T) *audit {
	original := a.folder
	a.t, a.folder = t, filepath.Join(t.TempDir(), "out")
	if err := os.CopyFS(a.folder, os.DirFS(original)); err != nil {
		t.Fatal(err)
	}
	return &a
}

// sh runs the commands of the operator in the folder.
func (a *audit) sh(script string) {
	a.t.Helper()
	c := exec.Command("sh", "-ec", script)
	c.Dir = a.folder
	if out, err := c.CombinedOutput(); err != nil {
		a.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func (a *audit) read(name string) []byte {
	a.t.Helper()
	content, err := os.ReadFile(filepath.Join(a.folder, name))
	if err != nil {
		a.t.Fatal(err)
	}
	return content
}

func (a *audit) write(name string, content []byte) {
	a.t.Helper()
	if err := os.WriteFile(filepath.Join(a.folder, name), content, 0o644); err != nil {
		a.t.Fatal(err)
	}
}

// rewrite makes the statements from a number on agree with the files again. It signs them with
// ssh-keygen, and stamps them now, or at their original ages.
func (a *audit) rewrite(from int, key string, authority *tsatest.Authority, backdates bool) {
	hashLine := regexp.MustCompile(`(?m)^[0-9a-f]{64}  \S+$`)
	for number := from; number <= lastStatement; number++ {
		name := fmt.Sprintf("%06d.txt", number)
		a.write(name, hashLine.ReplaceAllFunc(a.read(name), func(line []byte) []byte {
			content, err := os.ReadFile(filepath.Join(a.folder, string(line[66:])))
			if err != nil {
				return line
			}
			return fmt.Appendf(nil, "%x  %s", sha256.Sum256(content), line[66:])
		}))
		a.sh(fmt.Sprintf("rm %[1]s.sig; ssh-keygen -q -Y sign -f %s -n moldtape %[1]s; openssl ts -query -sha256 -cert -data %[1]s -out ../query", name, key))
		authority.SetAge(2 * time.Hour)
		if backdates {
			authority.SetAge(ageOf(number))
		}
		answer, err := authority.Answer(a.read("../query"))
		if err != nil {
			a.t.Fatal(err)
		}
		a.write(name+".tsr", answer)
	}
}

const lastStatement = 4

func ageOf(statement int) time.Duration { return time.Duration(lastStatement-statement)*day + day/2 }

// check runs check.sh as the auditor does, and checks its exit code and its output.
func (a *audit) check(code int, want []string, args ...string) {
	a.t.Helper()
	c := exec.Command("/bin/sh", append([]string{"check.sh"}, args...)...)
	c.Dir, c.Env = a.folder, []string{"PATH=" + a.path, "TZ=UTC"}
	out, _ := c.CombinedOutput()
	for _, text := range want {
		if c.ProcessState.ExitCode() != code || !bytes.Contains(out, []byte(text)) {
			a.t.Fatalf("want exit code %d and %q, got %d:\n%s", code, text, c.ProcessState.ExitCode(), out)
		}
	}
}

// args returns the arguments of an auditor who requests these recordings.
func (a *audit) args(names ...string) []string {
	return append([]string{a.key + ".pub", a.authority.Root, a.days}, names...)
}

// auditorsPath has OpenSSH, OpenSSL, grep and some of coreutils, but no moldtape.
func auditorsPath(t *testing.T) string {
	dir := t.TempDir()
	for name := range strings.FieldsSeq("ssh-keygen openssl grep sha256sum cat comm cp cut date head mktemp paste rm sort tail tr uniq wc") {
		program, err := exec.LookPath(name)
		if err == nil {
			err = os.Symlink(program, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// recordSignedDay captures a session of 1,000 messages, of which some may be lost.
func recordSignedDay(t *testing.T, dir, channel string, lost moldcast.Range) {
	c := StartRecorder(t, dir, "--channel", channel, "--until-end", "--gap-timeout", "100ms")
	c.Store(1, lost.First)
	c.Store(lost.Next, 1001)
	c.Ended(1001, c.Line)
	c.Exit(0)
}

// fourDays returns the evidence of a whole day that is pruned in the end, of a day with a hole,
// of an empty day, and of a day on which that hole is repaired.
func fourDays(t *testing.T) *audit {
	dir := t.TempDir()
	a := &audit{t: t, folder: dir, key: filepath.Join(dir, "key"), authority: tsatest.NewOpenSSL(t), path: auditorsPath(t)}
	a.days = time.Now().UTC().Add(-ageOf(1)).Format(time.DateOnly)
	a.sh("ssh-keygen -q -t ed25519 -N '' -f key; ssh-keygen -q -t ed25519 -N '' -f other")
	sign := func(number int) {
		a.authority.SetAge(ageOf(number))
		Run(t, dir, 0, "evidence", "sign", "--key", "key", "--tsa", a.authority.URL)
	}
	recordSignedDay(t, dir, "first", moldcast.Range{First: 501, Next: 501})
	secondDay := time.Now()
	noteDate := func(channel string) {
		a.dates = append(a.dates, Recordings(t, dir, channel, 1)[0].FirstTime.UTC().Format(time.DateOnly))
	}
	noteDate("first")
	sign(1)
	recordSignedDay(t, dir, "second", moldcast.Range{First: 701, Next: 721})
	noteDate("second")
	sign(2)
	a.authority.SetStatus(timestamp.GrantedWithMods)
	sign(3)
	source := NewSource(t, 1000, 0)
	source.Published(1001)
	Run(t, dir, 0, "repair", "second/E2E", "--from", source.Addr())
	Run(t, dir, 0, "prune", "--before", secondDay.Format(time.RFC3339Nano))
	recordSignedDay(t, dir, "last", moldcast.Range{First: 501, Next: 501})
	sign(4)
	Run(t, dir, 0, "evidence", "export", "first/E2E", "second/E2E", "last/E2E", "-o", "out")
	a.folder = filepath.Join(dir, "out")
	return a
}

func TestAnAuditorChecksTheEvidenceWithoutMoldtape(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	honest := fourDays(t)
	honest.check(0, []string{
		"pruned 1..1000", "stored 1..700 captured, incomplete; times from the host; host clock ", "hole 701..720 ", "stored 701..720 repaired, complete; times from the source of a repair; host clock unknown",
		"intact; 0 of 1000 messages are here", "complete; 1000 of 1000 messages are here",
		"OK: the files are those that were signed, with no change since 20",
		"Z. Verdicts: 2 complete, 1 intact; PRUNED messages were not checked; some messages are NOT IN THIS FOLDER\n",
	}, honest.args()...)
	honest.check(0, []string{"Verdicts: 2 complete, 1 intact"}, honest.args("second/E2E")...)
	honest.check(0, []string{"2 complete, 1 intact"}, honest.args(honest.dates...)...)
	honest.check(1, []string{"no statement has a recording of 2020-01-01"}, honest.args("2020-01-01")...)
	honest.check(0, []string{"NO TIMESTAMP was checked"}, honest.key+".pub", "none", honest.days)
	honest.check(1, []string{"nothing was stamped between"}, honest.key+".pub", honest.authority.Root, "2020-01-01")
	honest.check(1, []string{"no statement has third/E2E@1"}, honest.args("third/E2E")...)
	honest.check(2, []string{"is no date"}, honest.key+".pub", honest.authority.Root, "yesterday")
	checkWrongTools(t, honest)
	var messages []byte
	for _, name := range []string{"1-700", "701-720", "721-1000"} {
		messages = append(messages, honest.read("second/E2E@1/"+name+".bin")...)
	}
	if !bytes.Equal(messages, BinaryFile(1, 1001)) {
		t.Error("the folder has other messages than those that were sent")
	}
	for _, attack := range attacks {
		t.Run(attack.name, func(t *testing.T) {
			a := honest.copy(t)
			attack.do(a)
			a.check(1, []string{"FAILED: " + attack.want}, a.args("second/E2E", "last/E2E")...)
			a.check(1, []string{"FAILED: "}, a.args(a.dates...)...)
		})
	}

	// The auditor may name days on one side of a gap. Then the other side does not pass as proved.
	dayOf := func(number int) string { return time.Now().UTC().Add(-ageOf(number)).Format(time.DateOnly) }
	late := honest.copy(t)
	late.rewrite(lastStatement, late.key, late.authority, false)
	late.days = dayOf(1) + ".." + dayOf(2)
	late.check(1, []string{"FAILED: first/E2E@1 has a statement that may have been written anew"}, late.args("second/E2E")...)
	late.days = time.Now().UTC().Add(-3 * time.Hour).Format(time.DateOnly)
	late.check(0, []string{"some statements are older than your first day"}, late.args()...)

	whole := honest.copy(t)
	whole.sh("rm -r first")
	whole.check(0, []string{"Verdicts: 2 complete\n"}, whole.args("last/E2E")...)
	for _, excuse := range excuses {
		t.Run(excuse.name, func(t *testing.T) {
			a := whole.copy(t)
			inLastStatement(excuse.script)(a)
			a.check(0, []string{excuse.want}, a.args("last/E2E")...)
		})
	}

	improved := whole.copy(t)
	inLastStatement(withoutRepair + "rm -r last; echo '# verdict second/E2E@1 1..1000 intact' >>000004.txt")(improved)
	improved.check(0, []string{"with no change since " + dayOf(lastStatement)}, improved.args("second/E2E")...)

	undated := honest.copy(t)
	inLastStatement(`printf '# verdict lost/E2E@1 1..9 incomplete%s\n' '' ', 2020-01-01T00:00:00Z to 2020-01-01T00:00:00Z' >>000004.txt`)(undated)
	undated.check(0, []string{"2 complete, 1 incomplete, 1 intact"}, undated.args(undated.dates...)...)

	// A folder stays checkable when it is old, if the auditor names its last day.
	honest.sh("rm -r 000004.* first last second/E2E@1/701-720.*")
	honest.check(0, []string{"other recordings, not checked: 1", "Verdicts: 1 incomplete; some messages are NOT IN THIS FOLDER\n"}, honest.key+".pub", honest.authority.Root, honest.days+".."+dayOf(3), "second/E2E")
	honest.check(1, []string{"the statements after 000003.txt"}, honest.key+".pub", honest.authority.Root, honest.days+".."+dayOf(4), "second/E2E")
}

// checkWrongTools replaces one program at a time with a script, or deletes it.
func checkWrongTools(t *testing.T, honest *audit) {
	for _, c := range []struct{ tool, script, want string }{
		{"openssl", "", "openssl is not installed"},
		{"comm", "", "comm is not installed"},
		{"openssl", "echo LibreSSL 3.3.6", "openssl is too old"},
		{"openssl", "echo OpenSSL 1.0.2k-fips", "openssl is too old"},
		{"ssh-keygen", "exit 1", "ssh-keygen cannot check"},
		{"sha256sum", "exit 1", "sha256sum is not"},
		{"date", "exit 1", "date is not"},
		{"paste", "exit 1", "a command of this script has stopped"},
	} {
		a := *honest
		a.path = auditorsPath(t)
		program := filepath.Join(a.path, c.tool)
		a.sh("rm " + program)
		if c.script != "" {
			a.sh(fmt.Sprintf("printf '#!/bin/sh\\n%s\\n' >%s; chmod +x %[2]s", c.script, program))
		}
		a.check(2, []string{"NOT CHECKED: " + c.want}, a.args()...)
	}
	honest.check(2, []string{"cannot be read as a certificate"}, honest.key+".pub", honest.key+".pub", honest.days)
}

// In each case, the operator writes the last statement by hand. An honest one could have the same
// lines, so the check passes. But its last line must have a warning.
var excuses = []struct{ name, want, script string }{
	{"old messages by the verdict", "stamped only days after", "sed -i '/^# verdict last/s/ 20[0-9][0-9]-/ 2020-/g' 000004.txt"},
	{"a line of a later version", "unknown kind were NOT READ", "sed -i '1a # witness last/E2E@1 1..5 x' 000004.txt"},
	{"a verdict without times", "stamped only days after", "sed -i '/^# verdict last/s/, .*//' 000004.txt"},
	{"one old message among new ones", "stamped only days after", "sed -i '500s/^../15/' last/E2E@1/1-1000.times"},
	{"a hole that is no longer named", "NOT IN THIS FOLDER", withoutRepair + "echo '# verdict second/E2E@1 1..1000 intact' >>000004.txt"},
	{"a shortened recording", "NOT IN THIS FOLDER", "sed -i '/^# stored last/i # verdict last/E2E@1 1..2000 incomplete' 000004.txt"},
	{"messages that are never listed", "NOT IN THIS FOLDER",
		`printf '# verdict last/E2E@1 1..2000 intact\n# unlisted last/E2E@1 1001..2000\n' >>000004.txt`},
	{"complete hours that are not all listed", "NOT IN THIS FOLDER",
		`printf '# verdict last/E2E@1 1..2000 intact\n# hours 2020-01-01 last complete, 0 to 0, last/E2E@1 900..1001\n' >>000004.txt`},
	{"complete hours within a longer recording", "only the past trading hours are whole",
		`printf '# verdict last/E2E@1 1..2000 intact\n# hours 2020-01-01 last complete, 0 to 0, last/E2E@1 900..1000, last/IDLE@1 none\n' >>000004.txt`},
	{"numbers beyond those of the shell", "NOT PROVED", "echo '# verdict last/E2E@1 1..18000000000000000000 complete' >>000004.txt"},
	{"a message after the end", "ADDED to a complete recording", `date +%s%N | tee last/E2E@1/1001-1001.bin >last/E2E@1/1001-1001.times
		{ echo '# stored last/E2E@1 1001..1001'; sha256sum last/E2E@1/1001-*; echo '# verdict last/E2E@1 1..1001 complete'; } >>000004.txt`},
}

const withoutRepair = "rm second/E2E@1/701-720.*; sed -i '/second/d' 000004.txt; "

const changeMessage = `printf '\377' | dd of=second/E2E@1/1-700.bin bs=1 seek=100 conv=notrunc`

func shell(script string) func(*audit) { return func(a *audit) { a.sh(script) } }

// signedAgain runs a script. Then the operator signs and stamps the statements since the second day.
func signedAgain(script string) func(*audit) {
	return func(a *audit) {
		a.sh(script)
		a.rewrite(2, a.key, a.authority, false)
	}
}

// inLastStatement is an operator who has run a script before the last statement was due.
func inLastStatement(script string) func(*audit) {
	return func(a *audit) {
		a.sh(script)
		a.rewrite(lastStatement, a.key, a.authority, true)
	}
}

var attacks = []struct {
	name, want string
	do         func(*audit)
}{
	{"a flipped bit", "a file of second/E2E@1 was changed", func(a *audit) {
		content := a.read("second/E2E@1/1-700.bin")
		content[100] ^= 1
		a.write("second/E2E@1/1-700.bin", content)
	}},
	{"a changed time", "a file of second/E2E@1 was changed", shell("sed -i '5s/^1/2/' second/E2E@1/1-700.times")},
	{"a cut file", "a file of last/E2E@1 was changed", shell("truncate -s -10 last/E2E@1/1-1000.bin")},
	{"a deleted recording", "second/E2E@1/1-700.bin is missing", shell("rm -r second")},
	{"the first statement deleted", "the statement before 000002.txt is missing", shell("rm 000001.*")},
	{"a middle statement deleted", "000004.txt does not follow 000002.txt", shell("rm 000003.*")},
	{"the newest statement deleted", "the statements after 000003.txt are missing", shell("rm 000004.*")},
	{"a message changed and signed again", "nothing was stamped between", signedAgain(changeMessage)},
	{"a recording left out and signed again", "nothing was stamped between", signedAgain("rm -r second; sed -i '/second/d' *.txt")},
	{"an own authority", "the timestamp of 000002.txt is for another file, or from another authority", func(a *audit) {
		a.sh(changeMessage)
		a.rewrite(2, a.key, tsatest.NewOpenSSL(a.t), true)
	}},
	{"another key", "000002.txt was changed, or it is not signed with your key", func(a *audit) {
		a.sh(changeMessage)
		a.rewrite(2, filepath.Join(filepath.Dir(a.key), "other"), a.authority, true)
	}},
	{"a swapped statement", "000002.txt does not follow 000001.txt",
		shell("for end in txt txt.sig txt.tsr audit; do mv 000002.$end x; mv 000003.$end 000002.$end; mv x 000003.$end; done")},
	{"a second hash for one range", "second/E2E@1 has a second hash for message 1",
		inLastStatement(changeMessage + "; sha256sum second/E2E@1/1-700.bin >>000004.txt")},

	// The design names the attacks above. These are of the same kinds.
	{"a second hash for a part of a range", "second/E2E@1 has a second hash for message 600",
		inLastStatement("echo x >second/E2E@1/600-610.bin; sha256sum second/E2E@1/600-610.bin >>000004.txt")},
	{"a verdict without the messages", "second/E2E@1 is called complete, but not all of it is listed",
		inLastStatement("rm second/E2E@1/701-720.*; sed -i '/701-720/d' 000004.txt")},
	{"a prune of a complete recording", "second/E2E@1/1-700.bin is missing",
		inLastStatement("rm second/E2E@1/1-700.*; echo '# pruned second/E2E@1 1..700' >>000004.txt")},
	{"a vanished range", "second/E2E@1/1-700.bin is missing",
		inLastStatement(`rm second/E2E@1/1-700.*; printf '# verdict second/E2E@1 1..1000 incomplete\n# vanished second/E2E@1 1..700\n' >>000004.txt`)},
	{"a line that a terminal hides", "000004.txt has characters", inLastStatement(`printf '# fault last/E2E@1 none \033[2J\n' >>000004.txt`)},
	{"a line that passes for an old timestamp", "000004.txt has a line that this script does not know",
		inLastStatement("echo '# statement 000001.txt, stamped 2020-01-01T00:00:00Z' >>000004.txt")},
	{"a misspelled verdict", "000004.txt has a line that this script does not know",
		inLastStatement("echo '# verdict last/E2E@1 1..2000 complete , x' >>000004.txt")},
	{"a stored range without hashes", "the hashes of last/E2E@1 are not those of its stored ranges",
		inLastStatement("echo '# stored last/E2E@1 1001..2000 captured' >>000004.txt")},
	{"an added recording", "no statement has last/E2E@2", shell("cp -r last/E2E@1 last/E2E@2")},
	{"an added recording that ls hides", "no statement has last/.E2E@1", shell("cp -r last/E2E@1 last/.E2E@1")},
	{"an added channel that ls hides", "no statement has .last/E2E@1", shell("cp -r last .last")},
	{"a statement that follows two others", "000004.txt does not follow 000003.txt", inLastStatement("sha256sum 000003.txt >>000004.txt")},
	{"an added file", "no statement lists last/E2E@1/1001-1010.bin", shell("echo x >last/E2E@1/1001-1010.bin")},
	{"a changed audit log", "000004.audit was changed", shell("sed -i '/\"prune\"/d' 000004.audit")},
	{"a deleted timestamp", "000003.txt has no timestamp", shell("rm 000003.txt.tsr")},
	{"an early time in the unsigned part of a timestamp", "nothing was stamped between", func(a *audit) {
		signedAgain(changeMessage)(a)
		for number := 2; number <= lastStatement; number++ {
			name := fmt.Sprintf("%06d.txt.tsr", number)
			a.write(name, withStatusText(a.t, a.read(name), "\nTime stamp: "+time.Now().UTC().Add(-ageOf(number)).Format("Jan _2 15:04:05 2006 GMT")))
		}
	}},
}

// withStatusText adds a text to the PKIStatusInfo of a timestamp; see RFC 3161, section 2.4.2.
func withStatusText(t *testing.T, answer []byte, text string) []byte {
	var response struct {
		Status struct {
			Code int
			Text []asn1.RawValue `asn1:"optional"`
		}
		Token asn1.RawValue
	}
	_, err := asn1.Unmarshal(answer, &response)
	response.Status.Text = []asn1.RawValue{{Tag: asn1.TagUTF8String, Bytes: []byte(text)}}
	changed, marshalErr := asn1.Marshal(response)
	if err != nil || marshalErr != nil {
		t.Fatal(err, marshalErr)
	}
	return changed
}

func TestKillAtAnyTimeLeavesAChainThatContinues(t *testing.T) {
	envtest.LongOnly(t)
	dir, key, authority := t.TempDir(), tsatest.NewKey(t), tsatest.New(t)
	sign := []string{"evidence", "sign", "--key", key, "--tsa", authority.URL}
	Run(t, dir, 0, ImportArgs(t, dir, 1, 101)...)
	began := time.Now()
	Run(t, dir, 0, sign...)
	whole, rounds := time.Since(began), envtest.Size(40, 3)
	for i := range moldcast.Seq(rounds) {
		Run(t, dir, 0, ImportArgs(t, dir, 101+100*i, 201+100*i)...)
		p := Start(t, dir, sign...)
		time.Sleep(whole * time.Duration(i+1) / time.Duration(rounds)) // Each point must pass, so this decides no result.
		_ = p.Cmd.Process.Signal(syscall.SIGKILL)                      // It may have ended.
		envtest.Eventually(t, "the end of the process", p.HasExited)
	}
	Run(t, dir, 0, sign...)
	report := Decoded[verify.Report](t, Run(t, dir, 0, "verify", "--json"))
	if report.Statements.Messages != report.Messages {
		t.Errorf("the statements list %d of %d messages", report.Statements.Messages, report.Messages)
	}
	Run(t, dir, 0, "evidence", "export", "E2E", "-o", "out")
}
