package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

// exportArchive holds 3000 messages, and a hole at 2001..2010.
func exportArchive(t testing.TB) string {
	var ds []dgram
	for i := 1; i <= 3000; i += 10 {
		if i != 2001 {
			ds = append(ds, dataTo(lineA, moldcast.Stamp(i), i, 10))
		}
	}
	ar := archiveDir(t)
	importJSON(t, ar, 0, captureFile(t, "x.pcap", ds...))
	return ar
}

func TestExportClipsPackets(t *testing.T) {
	t.Parallel()
	ar := exportArchive(t)
	out := filepath.Join(t.TempDir(), "x.pcap")
	if code, _, errs := runCLI(t, ar, "export", "S", "-o", out, "--from-seq", "19", "--to-seq", "32"); code != 0 {
		t.Fatal(errs)
	}
	var got []moldcast.Range
	for _, p := range readPackets(t, out) {
		m, err := moldcast.Parse(p.Payload)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, m.Range())
		if want := t0 + moldcast.Stamp(m.First-1)/10*10 + 1; p.Stamp != want {
			t.Errorf("%v at %d, want %d", m.Range(), p.Stamp, want)
		}
	}
	want := []moldcast.Range{{First: 19, Next: 21}, {First: 21, Next: 31}, {First: 31, Next: 33}}
	if len(got) != 3 || got[0] != want[0] || got[1] != want[1] || got[2] != want[2] {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestExportPutsBothLinesOnOneGroup(t *testing.T) {
	t.Parallel()
	ar, out := archiveDir(t), filepath.Join(t.TempDir(), "x.pcap")
	ten := func(to netip.AddrPort, at moldcast.Stamp, first int) dgram {
		return dataOf("S", to, at*1e6, first, 10, "a")
	}
	importJSON(t, ar, 0, captureFile(t, "x.pcap",
		ten(lineA, 0, 1), ten(lineB, 0, 1), ten(lineB, 1, 11), ten(lineA, 2, 21), ten(lineB, 3, 31),
		control(lineA, 4e6, 41, moldcast.EndCount), control(lineB, 4e6+1, 41, moldcast.EndCount)))
	for want, args := range map[string][]string{lineA.String(): nil, "239.9.9.9:9": {"--group", "239.9.9.9:9"}} {
		mustExit(t, 0, ar, append([]string{"export", "latest", "-o", out, "--force"}, args...)...)
		s, _ := importJSON(t, archiveDir(t), 0, out)
		if len(s.Streams) != 1 || s.Streams[0].Group != want || s.Messages != 40 || !s.Sessions[0].Ended {
			t.Errorf("%v: %+v", args, s)
		}
	}
}

// Messages that are missing before End of Session are a hole.
func TestExportTreatsAMissingTailAsAHole(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	importJSON(t, ar, 0, captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 1), dataTo(lineA, 2, 2, 1), control(lineA, 3, 7, moldcast.EndCount)))
	args := []string{"export", "S", "-o", "-", "--format", "raw"}
	if _, stderr := mustExit(t, exitFault, ar, args...); !strings.Contains(stderr, "hole 3..6") {
		t.Error(stderr)
	}
	if stdout, stderr := mustExit(t, 0, ar, append(args, "--allow-holes")...); stdout != "m1m2" || !strings.Contains(stderr, "3..6") {
		t.Error(stdout, stderr)
	}
}

func TestInterruptedExportKeepsTheEarlierFile(t *testing.T) {
	t.Parallel()
	ar := exportArchive(t)
	dir := t.TempDir()
	out := filepath.Join(dir, "x.pcap")
	if err := os.WriteFile(out, []byte("before"), 0o644); err != nil {
		t.Fatal(err)
	}
	c := newExportCommand(testEnv(t, ar, io.Discard))
	flags := c.flags.(*exportCommand)
	flags.Output, flags.AllowHoles, flags.Force = out, true, true
	if err := c.run(&countdown{t.Context(), 2}, []string{"S"}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(out); err != nil || string(b) != "before" {
		t.Errorf("%q, %v", b, err)
	}
	if l, err := os.ReadDir(dir); err != nil || len(l) != 1 {
		t.Errorf("%v, %v", l, err)
	}
}

func TestExportDoesNotReplaceLinksOrDevices(t *testing.T) {
	t.Parallel()
	ar := exportArchive(t)
	args := []string{"export", "S", "--format", "raw", "--to-seq", "100"}
	code, want, errs := runCLI(t, ar, append(args, "-o", "-")...)
	if code != 0 || len(want) == 0 {
		t.Fatal(code, errs)
	}
	// A link stays a link.
	dir := t.TempDir()
	if err := os.Symlink("target", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "target"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, errs := runCLI(t, ar, append(args, "-o", filepath.Join(dir, "link"), "--force")...); code != 0 {
		t.Fatal(errs)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "target")); err != nil || !bytes.Equal(b, []byte(want)) {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	// A device is written directly.
	if code, _, errs := runCLI(t, ar, append(args, "-o", os.DevNull)...); code != 0 {
		t.Error(errs)
	}
	if st, err := os.Stat(os.DevNull); err != nil || st.Mode().IsRegular() {
		t.Fatal("the device was replaced")
	}
	for name, text := range map[string]string{filepath.Join(dir, "none", "x"): "no such file"} {
		if code, _, errs := runCLI(t, ar, append(args, "-o", name)...); code != 1 || !strings.Contains(errs, text) {
			t.Errorf("%s: exit %d, %s", name, code, errs)
		}
	}
}
