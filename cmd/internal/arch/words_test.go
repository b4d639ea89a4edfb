package arch

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"
)

// otherWords finds the synonyms of the glossary's words. The value says what to write.
var otherWords = map[*regexp.Regexp]string{
	regexp.MustCompile(`(?i)\bmissed\b`): `"lost", "line loss" or "not recorded"`,
	regexp.MustCompile(`\bMISSING\b|(?i)\bmissing (messages?|ranges?|numbers?|packets?)\b|\b(messages?|packets?)( \S*[%\d]\S*)? (is |are |may be )?missing\b`): `"lost" or "still requested"`,
	regexp.MustCompile(`\bSOURCES?\b|(?i)\b(a|an?other|any|each|every|no|one|that|the|this|its) sources?\b[^=:]|\bsources\b`):                                  `"sender", "supplier" or "copy"`,
}

// frozenWords are the values of JSON and the texts of signed statements, which cannot change, and the words of others.
var frozenWords = strings.NewReplacer(
	`"missed messages"`, "", `'missed messages'`, "", "the source of a repair", "", // ours
	"source ID", "ID", "source code", "code", "source address", "address", // NYSE, and everybody
)

var scriptComment = regexp.MustCompile(`(?s:/\*.*?\*/)|(^|\s)// .*`)

// A reader who meets two words assumes two things. So the output and the guides use only the words of the glossary.
func TestOneWordForOneThing(t *testing.T) {
	check := func(place, text string) {
		for pattern, want := range otherWords {
			for _, found := range pattern.FindAllString(frozenWords.Replace(text), -1) {
				t.Errorf("%s has %q; write %s", place, found, want)
			}
		}
	}
	for _, f := range programFiles(t) {
		for n := range ast.Preorder(f.syntax) {
			if literal, ok := n.(*ast.BasicLit); ok {
				check(f.path, literal.Value)
			}
		}
	}
	check("README.md", contentOf(t, "README.md"))
	for _, name := range repositoryFiles(t, "") {
		isGuide := strings.HasPrefix(name, "cmd/manual/") && strings.HasSuffix(name, ".md")
		if isGuide || strings.HasPrefix(name, "cmd/moldtape/package/") || name == "store/evidence/auditor.txt" {
			check(name, contentOf(t, name))
		}
		if strings.HasPrefix(name, "cmd/internal/httpd/static/") {
			check(name, scriptComment.ReplaceAllString(contentOf(t, name), ""))
		}
	}
}
