package e2e

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// schemaWith returns an SBE schema whose only message has one field.
func schemaWith(field string) []byte {
	return []byte(`<?xml version="1.0" encoding="UTF-8"?>
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="test" id="1" version="9" byteOrder="littleEndian">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/><type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/><type name="version" primitiveType="uint16"/>
    </composite>
  </types>
  <sbe:message name="Harvest" id="77" blockLength="4"><field name="` + field + `" id="1" type="uint32"/></sbe:message>
</sbe:messageSchema>
`)
}

// harvest returns a packet of CME with that message, whose value is 4711.
func harvest(seq uint32, at time.Time) []byte {
	packet, _ := binary.Append(nil, binary.LittleEndian, struct {
		Seq                                    uint32
		Sent                                   int64
		Size, Block, Template, Schema, Version uint16
		Value                                  uint32
	}{seq, at.UnixNano(), 14, 4, 77, 1, 9, 4711})
	return packet
}

// writeHarvest writes day.pcap, apples.xml and pears.xml.
func writeHarvest(t *testing.T, dir string) {
	var day []flowtest.Datagram
	for seq := range uint32(20) {
		at := time.Date(2026, 3, 10, 15, 0, int(seq), 0, time.UTC)
		day = append(day, flowtest.Datagram{Time: at, Payload: harvest(seq+1, at)})
	}
	writeDatagrams(t, filepath.Join(dir, "day.pcap"), day)
	writeFile(t, filepath.Join(dir, "apples.xml"), schemaWith("apples"))
	writeFile(t, filepath.Join(dir, "pears.xml"), schemaWith("pears"))
}

// outputs runs the binary to its end.
func outputs(t *testing.T, dir string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out strings.Builder
	p := Prepare(t, dir, args...)
	p.Cmd.Stdout = &out
	if err := p.Cmd.Run(); p.Cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), p.Stderr.String(), p.Cmd.ProcessState.ExitCode()
}

// wantField checks which name `cat` gives to the field. With "", it must not be decoded.
func wantField(t *testing.T, dir, want string, args ...string) (stderr string) {
	t.Helper()
	stdout, stderr, code := outputs(t, dir, append([]string{"cat", "latest", "--json"}, args...)...)
	for _, field := range []string{"apples", "pears"} {
		if code != 0 || stdout == "" || strings.Contains(stdout, `"`+field+`":4711`) != (field == want) {
			t.Fatalf("cat %v exits with %d, want the field %q:\n%.300s\n%s", args, code, want, stdout, stderr)
		}
	}
	return stderr
}

func runShell(t *testing.T, dir, script string) string {
	t.Helper()
	c := exec.Command("sh", "-ec", script)
	c.Dir = dir
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func TestSchemaIsStoredByImportAndOnlyUsedByReaders(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	writeHarvest(t, dir)
	for _, wrong := range []string{"day.pcap", "missing.xml"} {
		// A capture runs without the schema, until its end_timeout.
		capture := []string{"capture", "--line", "127.0.0.1:0", "--archive", t.TempDir(), "--set", "end_timeout=50ms"}
		for want, command := range map[int][]string{2: {"import", "day.pcap"}, 1: capture} {
			_, stderr, code := outputs(t, dir, append(command, "--schema", "apples.xml", "--schema", wrong)...)
			if code != want || !strings.Contains(stderr, "--schema") || !strings.Contains(stderr, wrong) {
				t.Errorf("%v with the schema %s exits with %d: %s", command, wrong, code, stderr)
			}
		}
	}
	Run(t, dir, 0, "import", "day.pcap", "--schema", "apples.xml", "--dry-run")
	if left := Glob(t, dir, "archive"); len(left) > 0 {
		t.Fatalf("%v exists", left)
	}

	Run(t, dir, 0, "import", "day.pcap")
	before := Run(t, dir, 0, "verify", "--hash")
	wantField(t, dir, "pears", "--schema", "pears.xml")
	wantField(t, dir, "")
	Run(t, dir, 0, "import", "day.pcap", "--schema", "apples.xml")
	wantField(t, dir, "pears", "--schema", "pears.xml")
	wantField(t, dir, "apples")
	if after := Run(t, dir, 0, "verify", "--hash"); after != before {
		t.Errorf("the schema has changed\n%s to\n%s", before, after)
	}
	if shown := Run(t, dir, 0, "show", "latest"); !strings.Contains(shown, "apples.xml") {
		t.Errorf("show does not name the schema:\n%s", shown)
	}
	for field, flags := range map[string][]string{"apples": nil, "pears": {"--schema", "pears.xml"}} {
		rows := exportedTable(t, dir, append(flags, "--what", "messages", "--type", "harvest")...)
		if len(rows) != 20 || rows[0][field] != "4711" {
			t.Errorf("the table is %v, want 20 rows with %s", rows, field)
		}
	}
}

func TestSchemaOfAChannelSurvivesAKillAndARestartWithoutIt(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	writeHarvest(t, dir)
	const channel = "channels:\n  - name: cme\n    feed: cme-mdp3\n    lines: [127.0.0.1:0]\n"
	writeFile(t, filepath.Join(dir, "with.yaml"), []byte(channel+"    schema: [apples.xml]\n"))
	writeFile(t, filepath.Join(dir, "without.yaml"), []byte(channel))
	killed := Start(t, dir, "capture", "--config", "with.yaml")
	killed.Event("ready")
	killed.Signal(syscall.SIGKILL)
	killed.Exit(-1)

	capture := Start(t, dir, "capture", "--config", "without.yaml")
	line, seq := DialLines(t, capture.Event("ready"))[0], uint32(0)
	envtest.Eventually(t, "a message is stored", func() bool {
		seq++
		_, err := line.Write(harvest(seq, time.Now()))
		mustSucceed(t, err)
		stdout, _, _ := outputs(t, dir, "cat", "latest")
		return stdout != ""
	})
	wantField(t, dir, "apples")
	capture.Signal(syscall.SIGINT)
	capture.Exit(0)
	wantField(t, dir, "apples")

	// It outlasts the recording for which it was given, and serves another channel of the feed.
	first := Recordings(t, dir, "cme", 1)[0].Ref().String()
	Run(t, dir, 0, "prune", first, "--reason", "test")
	Run(t, dir, 0, "import", "day.pcap")
	wantField(t, dir, "apples")

	// An import takes the key of its channel too.
	Run(t, dir, 0, "import", "day.pcap", "--config", "with.yaml", "--channel", "cme", "--archive", "imported")
	wantField(t, dir, "apples", "--archive", "imported")
}

func TestSchemaGoesWhereTheRecordingGoes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	dir, key := machine(t, s), tsatest.NewKey(t)
	writeHarvest(t, dir)
	firstDay := time.Now().UTC().Format(time.DateOnly)
	Run(t, dir, 0, "import", "day.pcap")
	Run(t, dir, 0, "evidence", "sign", "--key", key)
	Run(t, dir, 0, "import", "day.pcap", "--schema", "apples.xml", "--set", "bucket="+plainURL)
	Run(t, dir, 0, "evidence", "sign", "--key", key)
	Run(t, dir, 0, "verify")
	wantField(t, onBucket(t, s, plainURL), "apples")

	Run(t, dir, 0, "import", "day.pcap", "--archive", "second")
	Run(t, dir, 0, "repair", "latest", "--archive", "second", "--from", plainURL)
	wantField(t, dir, "apples", "--archive", "second")

	// The auditor checks the folder, and gets the file with the command of its README.txt.
	Run(t, dir, 0, "evidence", "export", "20260310", "-o", "out")
	runShell(t, dir, fmt.Sprintf(`ssh-keygen -y -f %s >key.pub; cd out; sh check.sh ../key.pub none %s`, key, firstDay))
	runShell(t, dir, `cd out; grep 'gzip -d' README.txt | sed s/NAME.xml/apples.xml/g | sh; cmp apples.xml ../apples.xml`)
}

func TestDamagedSchemaGivesANoteUntilItIsRestored(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	writeHarvest(t, dir)
	Run(t, dir, 0, "import", "day.pcap", "--schema", "apples.xml")
	mustSucceed(t, os.CopyFS(filepath.Join(dir, "backup"), os.DirFS(filepath.Join(dir, "archive"))))
	runShell(t, dir, `sed -i 's/"schema":"H4sIA/"schema":"H4sIB/' archive/audit.log`)
	if note := wantField(t, dir, ""); !strings.Contains(note, "audit.log has damaged lines") {
		t.Errorf("the note is %q", note)
	}
	Run(t, dir, 1, "verify")
	Run(t, dir, 0, "repair", "latest", "--from", "backup")
	if note := wantField(t, dir, "apples"); strings.Contains(note, "schema") {
		t.Errorf("after the repair, the note is %q", note)
	}
	Run(t, dir, 0, "verify")
}
