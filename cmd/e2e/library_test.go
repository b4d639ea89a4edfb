package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// The example of package listener is in the manual, and works as a program of another module.
func TestAnotherModuleGetsEachMessageOrEachLoss(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := filepath.Abs("../..")
	check(err)
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		check(err)
		return string(text)
	}
	example := read("moldcast/listener/example_test.go")
	program := strings.NewReplacer("listener_test", "main", "Example", "main").Replace(example)
	if !strings.Contains(read("cmd/manual/09-read-data.md"), program) {
		t.Error("the manual lacks the example as a whole program")
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.work": fmt.Sprintf("go 1.27.0\nuse .\nuse %q\n", root),
		"go.mod":  "module example.org/handler\ngo 1.27.0\n",
		"main.go": strings.ReplaceAll(program, ":26400", ":0"),
	} {
		check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	if out, err := exec.Command("go", "build", "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	handler := exec.CommandContext(t.Context(), filepath.Join(dir, "handler"))
	pipe, err := handler.StdoutPipe()
	check(err)
	check(handler.Start())
	out := bufio.NewReader(pipe)
	var group string
	_, err = fmt.Fscanf(out, "listening on %s\n", &group)
	check(err)
	Run(t, dir, 0, "publish", "--group", group, "--interface", "lo", "--generate", "2000", "--impair", "drop=500..600", "--linger", "0s")
	got, err := io.ReadAll(out)
	check(err)
	check(handler.Wait())

	var want strings.Builder
	messages := itchgen.NewGenerator(2000, 1)
	for seq := 1; seq <= 2000; seq++ {
		if m, _ := messages.Next(); seq < 500 || seq > 600 {
			fmt.Fprintln(&want, seq, len(m))
		} else if seq == 500 {
			fmt.Fprintln(&want, "lost 500 600")
		}
	}
	if string(got) != want.String()+"ended: <nil>\n" {
		t.Errorf("the program has printed:\n%s", got)
	}
}
