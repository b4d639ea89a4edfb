package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Exported returns a recording of the archive in dir as a BinaryFILE.
func Exported(t *testing.T, dir, name string, args ...string) []byte {
	t.Helper()
	file := filepath.Join(dir, "out.bin")
	Run(t, dir, 0, append([]string{"export", name, "-o", file, "--force", "--format", "binaryfile"}, args...)...)
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Recordings returns the recordings of a channel, oldest first. It checks their number.
func Recordings(t *testing.T, dir, channel string, want int) []store.Info {
	t.Helper()
	out := Run(t, dir, 0, "sessions", "--all", "--json")
	all := slices.DeleteFunc(Decoded[[]store.Info](t, out), func(i store.Info) bool { return i.Channel != channel })
	if len(all) != want || slices.ContainsFunc(all, func(i store.Info) bool { return i.FirstTime == nil }) {
		t.Fatalf("want %d recordings with messages in %s, got %s", want, channel, out)
	}
	slices.SortFunc(all, func(a, b store.Info) int { return a.FirstTime.Compare(*b.FirstTime) })
	return all
}

// ImportArgs writes the messages [first, next) to a file in dir, and returns the arguments
// that import it.
func ImportArgs(t *testing.T, dir string, first, next moldcast.Seq) []string {
	t.Helper()
	file := filepath.Join(dir, fmt.Sprintf("%d-%d.bin", first, next))
	if err := os.WriteFile(file, AppendMessages(nil, BigMessage, first, next), 0o644); err != nil {
		t.Fatal(err)
	}
	return []string{"import", file, "--session", "E2E", "--first-seq", fmt.Sprint(first)}
}

// Glob returns the files in dir that match the pattern.
func Glob(t *testing.T, dir, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// SegmentFiles returns the sealed files of the archive in dir.
func SegmentFiles(t *testing.T, dir string) []string {
	return Glob(t, dir, "archive/recordings/*/*/*.sst")
}

// Recorder is a capture of one line without a request server.
type Recorder struct {
	*Process
	Dir, HTTP string
	Ready     map[string]any
	Line      *net.UDPConn
	stored    int
}

// StartRecorder starts a capture in dir with more arguments, and waits until it is ready.
func StartRecorder(t *testing.T, dir string, more ...string) *Recorder {
	t.Helper()
	p := Start(t, dir, Override([]string{"capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "1h"}, more...)...)
	ready := p.Event("ready")
	return &Recorder{Process: p, Dir: dir, HTTP: ready["http"].(string), Ready: ready, Line: DialLines(t, ready)[0]}
}

// Store sends [first, next) and waits until it is stored. Up to 1,000 messages
// fit into the smallest socket buffer.
func (c *Recorder) Store(first, next moldcast.Seq) {
	c.T.Helper()
	for q := first; q < next; q += 20 {
		if _, err := c.Line.Write(Packet(q, min(q+20, next))); err != nil {
			c.T.Fatal(err)
		}
	}
	c.stored += int(next - first)
	WaitStatus(c.T, c.HTTP, func(s map[string]any) bool { return Number(c.T, s, "messages") == c.stored })
}

// WantComplete checks that the archive holds exactly [1, next).
func WantComplete(t *testing.T, dir string, next moldcast.Seq) {
	t.Helper()
	if !bytes.Equal(Exported(t, dir, "E2E"), BinaryFile(1, next)) {
		t.Error("the export differs from what was published")
	}
	Run(t, dir, 0, "verify")
}

// WantTakes checks that the session has one take for each packet, with its messages.
func WantTakes(t *testing.T, dir string, want ...[]byte) {
	t.Helper()
	if got := strings.Count(Run(t, dir, 0, "sessions", "--all", "--json"), `"session":"E2E"`); got != len(want) {
		t.Fatalf("%d takes, want %d", got, len(want))
	}
	for i, whole := range want {
		// A take may be in doubt. A hole would show in the comparison.
		if !bytes.Equal(Exported(t, dir, fmt.Sprint("E2E@", i+1), "--allow-holes"), whole[moldcast.HeaderSize:]) {
			t.Errorf("take %d differs from what was sent", i+1)
		}
	}
}
