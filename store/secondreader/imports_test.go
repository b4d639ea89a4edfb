package secondreader

import (
	"go/build"
	"strings"
	"testing"
)

func TestNothingOfMoldtapeIsImported(t *testing.T) {
	for _, name := range must(build.ImportDir(".", 0)).TestImports {
		if strings.Contains(name, "moldtape") {
			t.Errorf("the second reader imports %s", name)
		}
	}
}
