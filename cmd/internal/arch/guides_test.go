package arch

import (
	"os"
	"path"
	"strings"
	"testing"
)

const maxGuideWords = 22_000

// mainGuides are the folders whose README.md counts. Pages on a single subject, such as
// the format or the glossary, do not.
var mainGuides = []string{
	".", "capture", "cmd", "cmd/moldtape/package", "moldcast", "replay", "replay/books",
	"replay/books/live", "retransmit", "store", "store/bucket",
}

func TestMainGuidesStayShort(t *testing.T) {
	words := 0
	for _, folder := range mainGuides {
		text, err := os.ReadFile(path.Join(repository, folder, "README.md"))
		if err != nil {
			t.Fatal(err)
		}
		words += len(strings.Fields(string(text)))
	}
	if words > maxGuideWords {
		t.Errorf("the main guides have %d words, want at most %d; cut what no user asks", words, maxGuideWords)
	}
}
