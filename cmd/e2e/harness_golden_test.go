package e2e

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// A GoldenZip stands for the archives of our users. If a test of it fails, change the program,
// and never the file or its hash. A release that adds to the format gets a new file.
type GoldenZip struct{ name, hash string }

// The versions 1.0.0, 1.1.0, 1.2.0 and 1.3.0 have written these files.
var (
	golden10 = GoldenZip{"format4.zip", "16ea786fdf5144d1d143e4adf9b679f59991789b433912d0147b4c220274212f"}
	golden11 = GoldenZip{"format4-1.1.zip", "01ec3c5d9eaf22ff0d560e5bcc7a44720856559e09b8075644701ac16fecf869"}
	golden12 = GoldenZip{"format4-1.2.zip", "35a31b20d43c931d4790333fd56a5fe6b863c4bdc0d7c2d2336fd89e9a71aeea"}
	golden13 = GoldenZip{"format4-1.3.zip", "cead8d83de06cac2e5495dec06a4b08ad519329891fb5d6e064f98b176e14738"}
)

// Golden describes a recording of a golden archive. Its README.txt explains the fields.
type Golden struct {
	Recording                    string
	Verdict                      store.Verdict
	Held                         bool
	Messages, Details, Datagrams string
}

// Unpack writes the golden files into dir. It returns the lists of expected.json.
func (z GoldenZip) Unpack(t *testing.T, dir string) map[string][]Golden {
	t.Helper()
	packed, err := os.ReadFile("../../store/testdata/" + z.name)
	if err != nil || HashOf(packed) != z.hash {
		t.Fatalf("%s was changed (%v); restore it", z.name, err)
	}
	files, _ := zip.NewReader(bytes.NewReader(packed), int64(len(packed))) // The hash is right.
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	expected, _ := os.ReadFile(filepath.Join(dir, "expected.json")) // Decoded fails without it.
	return Decoded[map[string][]Golden](t, string(expected))
}

// HashOf returns a SHA-256 in hexadecimal.
func HashOf(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// WantGolden verifies and exports all recordings. The code is the exit code of verify.
func WantGolden(t *testing.T, dir string, code int, want []Golden) {
	t.Helper()
	report := Decoded[verify.Report](t, Run(t, dir, code, "verify", "--json"))
	if len(report.Recordings) != len(want) || len(report.Faults) > 0 {
		t.Fatalf("got %d recordings with the faults %v, want %d without", len(report.Recordings), report.Faults, len(want))
	}
	for i, r := range report.Recordings {
		got := Golden{Recording: r.Ref().String(), Verdict: r.Verdict, Held: r.Hold != nil, Datagrams: want[i].Datagrams}
		got.hash(t, Run(t, dir, 0, "export", got.Recording, "--allow-holes", "--format", "ndjson", "-o", "-"))
		if got != want[i] {
			t.Errorf("got  %+v\nwant %+v", got, want[i])
		}
	}
}

func (g *Golden) hash(t *testing.T, exported string) {
	var messages, details []byte
	lines := capfile.NewNDJSONReader(strings.NewReader(exported))
	for {
		m, err := lines.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		messages = moldcast.AppendMessage(messages, m.Data)
		details = fmt.Appendf(details, "%d %d %d %d %t %t\n", m.Seq, m.Time, m.Arrival, m.Line, m.Flags&moldcast.Repaired != 0, m.More)
	}
	g.Messages = HashOf(messages)
	g.Details = HashOf(details)
}
