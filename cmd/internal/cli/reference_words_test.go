package cli

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/manualtest"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/retransmit"
)

// statusWords names each block of constants that users see, by its file and its first constant.
// The comment after a constant is its meaning.
var statusWords = []struct {
	title, file, first string
	numbered           []string // the words of constants that are numbers
}{
	{"Verdicts", "store/internal/verdict/verdict.go", "Complete", nil},
	{"States of a recording", "store/view_info_types.go", "Live", nil},
	{"Reasons of a hole", "moldcast/hole.go", "NotCaptured", nil},
	{"Reasons of a possible restart", "moldcast/doubt.go", "Skipped", nil},
	{"Reasons of a loss of unknown size", "moldcast/doubt.go", "Dropped", nil},
	{"Reasons that concern strays", "moldcast/doubt.go", "Strays", nil},
	{"States of a doubt", "moldcast/doubt.go", "Open", nil},
	{"Days without a recording", "store/internal/judge/facts.go", "Closed", nil},
	{"Causes of an unproved time", "store/internal/judge/facts.go", "Down", nil},
	{"States of a channel", "capture/health.go", "StateOK", nil},
	{"Why a channel is degraded", "capture/health.go", "ReasonGap", nil},
	{"Kinds of problems", "capture/health/kinds.go", "Unreadable", nil},
	{"Severities", "capture/health/kinds.go", "Critical", nil},
	{"States of a line", "capture/status.go", "LineLive", nil},
	{"States of the storage", "capture/storage.go", "storageOK", nil},
	{"States of the clock", "store/internal/ledger/clock.go", "Synchronized", nil},
	{"States of a venue's server", "moldcast/receiver/sources.go", "VenueOK", nil},
	{"Why a request is refused", "retransmit/stats.go", "Empty", namesBelow(retransmit.Reasons)},
	{"States of a recovery stream", "retransmit/stats.go", "ReaderLogin", nil},
	{"Why a recovery stream ends", "retransmit/stats.go", "StreamNotAllowed", namesBelow(retransmit.StreamEnds)},
	{"States of a replay", "replay/status.go", "stateStarting", nil},
	{"Results of a scenario", "replay/conformance/report.go", "Pass", nil},
	{"States of a book", "moldcast/venue/book/book.go", "OK", nil},
	{"States of live books", "replay/books/live/frame.go", "Loading", nil},
	{"Results of diff", "store/compare/report.go", "Same", nil},
	{"Why a side of diff lacks a range", "store/compare/report.go", "BeforeJoin", nil},
	{"States of an archive in a quorum", "moldcast/publisher/quorum/quorum.go", "ArchiveWhole", namesBelow(quorum.ArchiveUnproven + 1)},
}

func namesBelow[N ~uint8](limit N) (names []string) {
	for n := range limit {
		names = append(names, fmt.Sprint(n))
	}
	return names
}

func TestReferenceListsEveryStatusWord(t *testing.T) {
	var text string
	for _, set := range statusWords {
		text += "### " + set.title + "\n\n"
		constants, words := constantsFrom(t, set.file, set.first), set.numbered
		if words == nil {
			for _, c := range constants {
				value := strings.Trim(c.Values[0].(*ast.BasicLit).Value, `"`)
				words = append(words, cmp.Or(value, strings.ToLower(c.Names[0].Name)))
			}
		}
		for i, word := range words {
			meaning := constants[i].Comment.Text()
			if !strings.HasSuffix(meaning, ".\n") {
				t.Errorf("%s: want a sentence after the constant for %q", set.file, word)
			}
			text += "- `" + word + "`: " + meaning
		}
		text += "\n"
	}
	manualtest.Check(t, "words", text)
}

// constantsFrom returns the block of constants that begins with first.
func constantsFrom(t *testing.T, file, first string) (constants []*ast.ValueSpec) {
	syntax, err := parser.ParseFile(token.NewFileSet(), "../../../"+file, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range syntax.Decls {
		block, ok := decl.(*ast.GenDecl)
		if ok && block.Tok == token.CONST && block.Specs[0].(*ast.ValueSpec).Names[0].Name == first {
			for _, spec := range block.Specs {
				constants = append(constants, spec.(*ast.ValueSpec))
			}
			return constants
		}
	}
	t.Fatalf("%s has no block of constants that begins with %s", file, first)
	return nil
}
