package e2e

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

func contentOf(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestGoldenArchiveKeepsItsMessagesAndVerdicts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	want := golden10.Unpack(t, dir)["archive"]
	WantGolden(t, dir, 1, want)
	wantGoldenDatagrams(t, dir, want)
	authority := tsatest.New(t)
	authority.SetAge(0)
	Run(t, dir, 0, "evidence", "sign", "--key", tsatest.NewKey(t), "--tsa", authority.URL)
	wantNoJournal(t, dir)
	WantGolden(t, dir, 1, want)
}

func wantNoJournal(t *testing.T, dir string) {
	t.Helper()
	if journals := Glob(t, dir, "archive/journal/0*"); len(journals) > 0 {
		t.Fatalf("%v are not sealed", journals)
	}
}

func wantGoldenDatagrams(t *testing.T, dir string, want []Golden) {
	t.Helper()
	for _, g := range want {
		if g.Datagrams != "" && hashOfDatagrams(t, dir, g.Recording) != g.Datagrams {
			t.Errorf("%s has other datagrams than its venue has sent", g.Recording)
		}
	}
}

func hashOfDatagrams(t *testing.T, dir, recording string) string {
	const udpAt, udpHeader = 34, 8
	Run(t, dir, 0, "export", recording, "--allow-holes", "-o", "out.pcap", "--force")
	r, err := pcapgo.NewReader(bytes.NewReader(contentOf(t, filepath.Join(dir, "out.pcap"))))
	if err != nil {
		t.Fatal(err)
	}
	var all []byte
	for {
		frame, info, err := r.ReadPacketData()
		if err != nil {
			return HashOf(all)
		}
		udp := frame[udpAt:]
		size := binary.BigEndian.Uint16(udp[4:])
		all = binary.BigEndian.AppendUint64(all, uint64(info.Timestamp.UnixNano()))
		all = binary.BigEndian.AppendUint16(all, size-udpHeader)
		all = append(all, udp[udpHeader:size]...)
	}
}

func TestGoldenScriptUsesEveryCommand(t *testing.T) {
	t.Parallel()
	needNoArchive := []string{"bench", "completion", "config", "demo", "help", "publish", "version"}
	script := string(contentOf(t, "testdata/long/golden.txtar"))
	for line := range strings.Lines(Run(t, t.TempDir(), 0, "__complete", "")) {
		name, _, isCommand := strings.Cut(line, "\t")
		if isCommand && !slices.Contains(needNoArchive, name) && !strings.Contains(script, "moldtape "+name) {
			t.Errorf("golden.txtar does not run %s", name)
		}
	}
}

func TestPythonOfTheGuideReadsTheGoldenArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	golden10.Unpack(t, dir)
	code := blocksOf(string(contentOf(t, "../manual/09-read-data.md")), "python")[0]
	python := exec.Command(cmp.Or(os.Getenv("MOLDTAPE_PYTHON"), "python3"), "-c", strings.Replace(code, `"latest"`, `"itch/DAY1"`, 1))
	python.Dir = dir
	out, err := python.CombinedOutput()
	if err != nil || !regexp.MustCompile(`(?s)\nZAA +\d+.*\n21 ZAZ 312.7300\n`).Match(out) {
		t.Errorf("%v\n%s", err, out)
	}
}
