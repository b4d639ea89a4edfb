package arch

import (
	"go/ast"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

func contentOf(t *testing.T, name string) string {
	t.Helper()
	content, err := fs.ReadFile(os.DirFS(repository), name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// The packages install these pages without the source code.
func TestManualLinksOnlyToInstalledFiles(t *testing.T) {
	installed := regexp.MustCompile(`^cmd/(manual/|CHANGELOG\.md|COMPATIBILITY\.md)`)
	for _, name := range repositoryFiles(t, ".md") {
		for _, m := range link.FindAllStringSubmatch(contentOf(t, name), -1) {
			isFile := !strings.HasPrefix(m[1], "#") && !strings.Contains(m[1], ":")
			if installed.MatchString(name) && isFile && !installed.MatchString(path.Join(path.Dir(name), m[1])) {
				t.Errorf("%s links to %s, which the packages lack", name, m[1])
			}
		}
	}
}

// An operator searches the page for what the program has printed.
func TestTroubleshootHasRealAlertsAndMessages(t *testing.T) {
	page := contentOf(t, "cmd/manual/05-troubleshoot.md")
	titles := strings.Join(heading.FindAllString(page, -1), "\n")
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(contentOf(t, "cmd/moldtape/package/alerts.yaml"), -1) {
		if !strings.Contains(titles, m[1]) {
			t.Errorf("the alert %s has no entry", m[1])
		}
	}
	texts := literalsOf(programFiles(t))
	for _, m := range regexp.MustCompile(`"(.*?)"`).FindAllStringSubmatch(page, -1) {
		if !strings.Contains(texts, m[1]) {
			t.Errorf("the program never prints %s", m[0])
		}
	}
	endsWithCommand := regexp.MustCompile(`\n    \S.*\n*$`)
	for entry := range strings.SplitSeq(page, "\n##") {
		if strings.HasPrefix(entry, "# ") && !strings.HasPrefix(page, entry) && !endsWithCommand.MatchString(entry) {
			t.Errorf("this entry does not end with a command: %s", entry)
		}
	}
}

func literalsOf(files []sourceFile) string {
	var all strings.Builder
	for _, f := range files {
		for n := range ast.Preorder(f.syntax) {
			if literal, ok := n.(*ast.BasicLit); ok {
				all.WriteString(literal.Value)
			}
		}
	}
	return all.String()
}
