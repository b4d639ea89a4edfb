package cli

import (
	"strings"
	"testing"
)

func TestReasonsAndFileNamesForgeNoOutput(t *testing.T) {
	t.Parallel()
	const hostile = "x\x1b[1A\r\u009b\u202e\t\nFORGED"
	archive := archiveDir(t) + hostile
	file := captureFile(t, hostile+".pcap", wholeSession("DAY", "a")...)
	for _, args := range [][]string{
		{"import", file}, {"import", file + "absent"}, {"hold", "DAY", "--reason", hostile}, {"show", "DAY"}, {"sessions"},
		{"verify"}, {"diff", "DAY", "--with", importOf(t, wholeSession("DAY", "a")...)},
		{"release", "DAY", "--reason", hostile}, {"audit", "--all"}, {"config", "check", hostile},
	} {
		for _, format := range []string{"--json=false", "--json"} {
			_, stdout, stderr := runCLI(t, archive, append(args, format)...)
			if all := stdout + stderr; strings.ContainsAny(all, "\x1b\r\u009b\u202e\t") || strings.Contains(all, "\nFORGED") {
				t.Errorf("%s %s: %q", args[0], format, all)
			}
		}
	}
	if _, stdout, _ := runCLI(t, archive, "audit"); !strings.Contains(stdout, `x\x1b[1A\r\u009b\u202e\t\nFORGED`) {
		t.Errorf("the audit hides the reason: %s", stdout)
	}
}
