package arch

import (
	"go/ast"
	"path"
	"regexp"
	"strings"
	"testing"
)

const cliPackage = "cmd/internal/cli"

var (
	commandConstructor = regexp.MustCompile(`^new(\w+)Command$`)
	capitalLetter      = regexp.MustCompile(`\B[A-Z]`)
	commandFile        = regexp.MustCompile(`^` + cliPackage + `/cmd_([a-z0-9]+)`)
)

// A reader finds a command by its name: newEvidenceSignCommand is in cmd_evidence_sign.go.
func TestEachCommandIsInTheFileOfItsName(t *testing.T) {
	commands := map[string]bool{}
	for _, f := range programFiles(t) {
		if f.pkg() != cliPackage {
			continue
		}
		for _, name := range commandsIn(f) {
			commands[name] = true
			if want := "cmd_" + name + ".go"; path.Base(f.path) != want {
				t.Errorf("%s: move the command %s to %s", f.path, name, want)
			}
		}
	}
	for _, file := range repositoryFiles(t, ".go") {
		if match := commandFile.FindStringSubmatch(file); match != nil && !commands[match[1]] {
			t.Errorf("%s: there is no command %s; a file that several commands share has no prefix cmd_", file, match[1])
		}
	}
}

// commandsIn returns the commands whose constructors are in f, with names such as evidence_sign.
func commandsIn(f sourceFile) (names []string) {
	for _, decl := range f.syntax.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if !ok {
			continue
		}
		if match := commandConstructor.FindStringSubmatch(function.Name.Name); match != nil {
			names = append(names, strings.ToLower(capitalLetter.ReplaceAllString(match[1], "_$0")))
		}
	}
	return names
}
