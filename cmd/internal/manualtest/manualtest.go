// Package manualtest keeps the generated parts of the manual's reference current. The tests of
// its sibling packages produce those parts.
package manualtest

import (
	"flag"
	"os"
	"strings"
	"testing"
)

const (
	reference      = "../../manual/14-reference.md"
	rewriteCommand = "go test -p 1 ./cmd/internal/cli ./cmd/internal/httpd -run Reference -rewrite"
)

var rewrite = flag.Bool("rewrite", false, "write the generated parts of the reference")

// Check compares want with the text between the comments <!-- PART --> and <!-- end -->.
// With -rewrite, it replaces that text.
func Check(t *testing.T, part, want string) {
	t.Helper()
	page, err := os.ReadFile(reference)
	if err != nil {
		t.Fatal(err)
	}
	begin, end := "<!-- "+part+" -->\n", "<!-- end -->"
	before, rest, _ := strings.Cut(string(page), begin)
	got, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Fatalf("%s has no part %q", reference, part)
	case *rewrite:
		if err := os.WriteFile(reference, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	case got != want:
		t.Errorf("the part %q of %s is out of date; run: %s", part, reference, rewriteCommand)
	}
}
