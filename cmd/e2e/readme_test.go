package e2e

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// On a terminal, the README's sessions print the lines that it shows. Only measured numbers may differ.
func TestReadmeShowsRealOutput(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	command := regexp.MustCompile(`(?m)^\$ ((?:.*\\\n)*.*)\n`)
	var commands []string
	var shown string
	for _, session := range blocksOf(string(contentOf(t, "../../README.md")), "console") {
		for _, m := range command.FindAllStringSubmatch(session, -1) {
			commands = append(commands, strings.Replace(m[1], "CGO_ENABLED=0 go run ./cmd/moldtape", "moldtape", 1))
		}
		shown += command.ReplaceAllString(session, "")
	}
	terminal, screen := openTerminal(t)
	toTerminal := "exec >" + terminal.Name()
	runBlocks(t, t.TempDir(), []string{toTerminal, strings.Join(commands, "\n"), "wait"})
	terminal.Close()
	printed, _ := io.ReadAll(screen) // A closed terminal ends with an error.
	t.Logf("%s", printed)
	for line := range strings.SplitSeq(strings.TrimSpace(shown), "\n") {
		if !patternOf(line).Match(printed) {
			t.Errorf("no command has printed %q", line)
		}
	}
}

// patternOf accepts any value for the numbers in a line, except for all messages and none.
func patternOf(line string) *regexp.Regexp {
	const number = `\d[\d,.\\]*(?:[nµm]?s)?`
	return regexp.MustCompile(regexp.MustCompile(number).ReplaceAllStringFunc(regexp.QuoteMeta(line), func(value string) string {
		if value == "50,000" || value == "0" {
			return value
		}
		return number
	}))
}
