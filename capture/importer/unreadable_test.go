package importer_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// An oddEntry is something on a disk besides the captures.
type oddEntry struct {
	name   string
	create func(path string) error
	want   string // "skipped", a part of its fault, or "" if it needs no mention
}

func linkTo(target string) func(string) error {
	return func(path string) error { return os.Symlink(target, path) }
}

func fileWith(content []byte, mode fs.FileMode) func(string) error {
	return func(path string) error { return os.WriteFile(path, content, mode) }
}

func packedEntries() []oddEntry {
	content := fstest.MapFS{"day.pcap": {Data: []byte("x")}}
	var zipped, tarred, gzipped bytes.Buffer
	z, g := zip.NewWriter(&zipped), gzip.NewWriter(&gzipped)
	w := tar.NewWriter(io.MultiWriter(&tarred, g))
	must(0, errors.Join(z.AddFS(content), z.Close(), w.AddFS(content), w.Close(), g.Close()))
	return []oddEntry{
		{"x.zip", fileWith(zipped.Bytes(), 0o644), "unpack"},
		{"zip.pcap", fileWith(zipped.Bytes(), 0o644), "unpack"},
		{"x.tar", fileWith(tarred.Bytes(), 0o644), "unpack"},
		{"x.tar.gz", fileWith(gzipped.Bytes(), 0o644), "unpack"},
		{"x.7z", fileWith([]byte("7z\xbc\xaf\x27\x1c\x00\x04"), 0o644), "unpack"},
		{"x.rar", fileWith([]byte("Rar!\x1a\x07\x01\x00"), 0o644), "unpack"},
	}
}

func oddEntries() []oddEntry {
	lockedFile := fileWith([]byte("x"), 0)
	lockedFolder := func(path string) error { return os.Mkdir(path, 0) }
	if os.Geteuid() == 0 { // No mode stops root, but a path through a file does.
		lockedFile = linkTo("/dev/null/x")
		lockedFolder = lockedFile
	}
	return append(packedEntries(), []oddEntry{
		{"lost+found", lockedFolder, "skipped"},
		{"README", lockedFile, "skipped"},
		{"day1.pcap.sha256", lockedFile, "skipped"},
		{"notes.txt", linkTo("nowhere"), "skipped"},
		{"latest", linkTo("nowhere"), "skipped"},
		{"day2.pcap", linkTo("nowhere"), "no such file"},
		{"S013020-v50.txt", linkTo("nowhere"), "no such file"},
		{"day3.pcap", lockedFile, "not imported"},
		{"tuesday", lockedFolder, "not imported"},
		{"loop", linkTo("loop"), "too many levels"},
		{"self", linkTo("."), ""},
	}...)
}

func TestNoEntryOfADiskStopsTheImport(t *testing.T) {
	t.Parallel()
	elsewhere := filepath.Dir(captureFile(t, "x.pcap", dataTo(lineA, 2, 2, 1)))
	must(0, os.Symlink("..", filepath.Join(elsewhere, "up")))
	for seed := range uint64(envtest.Size(500, 40)) {
		random := envtest.Rand(seed, 32)
		disk := filepath.Dir(captureFile(t, "day1.pcap", dataTo(lineA, 1, 1, 1)))
		must(0, os.Symlink(elsewhere, filepath.Join(disk, "more")))
		entries := slices.DeleteFunc(oddEntries(), func(oddEntry) bool { return random.IntN(4) > 0 })
		for _, e := range entries {
			must(0, e.create(filepath.Join(disk, e.name)))
		}
		names := [][]string{{disk}, must(filepath.Glob(disk + "/*"))}[seed%2]
		r := tryImport(t, "", config{DryRun: true}, names...)
		if c := r.Contents[0]; c.FirstSeq != 1 || c.LastSeq != 2 || len(r.Files) > 3 {
			t.Errorf("seed %d: %d files hold %+v", seed, len(r.Files), c)
		}
		got := map[string]string{}
		for _, name := range r.Skipped {
			got[name] = "skipped"
		}
		for _, f := range r.FaultList {
			got[f.File] = f.Reason
		}
		for _, e := range entries {
			if is := got[filepath.Join(disk, e.name)]; !strings.Contains(is, e.want) || e.want == "" && is != "" {
				t.Errorf("seed %d: %s: %q, want %q", seed, e.name, is, e.want)
			}
		}
	}
}

func TestAnArchiveOfFilesAloneMustBeUnpacked(t *testing.T) {
	for _, e := range packedEntries() {
		path := filepath.Join(t.TempDir(), e.name)
		must(0, e.create(path))
		if _, err := importer.Import(t.Context(), config{}, []string{path}); err == nil || !strings.Contains(err.Error(), e.want) {
			t.Errorf("%s: %v", e.name, err)
		}
	}
}

func TestAnUnreadablePartShiftsNoNumbers(t *testing.T) {
	dir := filepath.Dir(tempFile(t, "2.bin", binaryFile([]byte("second"))))
	must(0, os.Symlink("nowhere", filepath.Join(dir, "1.bin")))
	if r, err := importer.Import(t.Context(), config{Session: session("S")}, []string{dir}); r != nil || err == nil {
		t.Error(r, err)
	}
}

// The second file becomes a folder, which can be opened but not read, before either pass reaches it.
func TestAReadErrorIsAFaultOfOneFile(t *testing.T) {
	for _, filesRead := range []uint64{1, 3} {
		var files []string
		for q := 1; q <= 3; q++ {
			files = append(files, captureFile(t, "x.pcap", dataTo(lineA, 0, q, 1)))
		}
		cfg := config{DryRun: true, Progress: func(done, total uint64) {
			if done == filesRead*total/6 {
				must(0, errors.Join(os.Remove(files[1]), os.Mkdir(files[1], 0o755)))
			}
		}}
		r := must(importer.Import(t.Context(), cfg, files))
		if r.Faults != 1 || r.FaultList[0].File != files[1] || r.Contents[0].Packets != 2 {
			t.Errorf("%+v, faults: %s", r.Contents[0], faultsOf(r))
		}
	}
}
