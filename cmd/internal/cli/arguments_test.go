package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// thingsThatAreNoRecording fills the current folder, and returns what the error must say about each argument.
func thingsThatAreNoRecording(t *testing.T) map[string]string {
	pcap, err := os.ReadFile(captureFile(t, "day.pcap", iexDay()...))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{
		"my days/a/1.pcap": string(pcap), "my days/a/SHA256SUMS": "none", "notes/todo": "nothing", "day.pcap": string(pcap),
		"day.zip": "PK\x03\x04 and so on", "page.pcap": "<html>Not found</html>", "empty": "",
		"messages": string(binaryFile([]byte("one"), []byte("two"))),
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	importJSON(t, "tape", 0, "day.pcap")
	return map[string]string{
		"my days": "is a folder", "notes": "is a folder, but no archive", "tape": "is an archive", "tape/recordings": "is a part of the archive",
		"day.zip": "unpack it", "page.pcap": "unknown format", "messages": "unknown format", "empty": "is an empty file",
		"nope.pcap": "no such file", "nope.zip": "no such file", "./nope": "no such file", "*.pcapng": "no such file", "s3://b/p": "is a bucket",
	}
}

func TestEachCommandSaysWhatAWrongArgumentIs(t *testing.T) {
	envtest.LongOnly(t)
	things := thingsThatAreNoRecording(t)
	rest := map[string]string{
		"replay": "--group 239.255.0.1:9 --interface lo", "conformance": "--archive ARCHIVE --log-level error -- true", "export": "-o out.pcap",
		"diff": "--with tape", "evidence export": "-o out", "hold": "--reason r", "release": "--reason r", "prune": "--reason r",
		"snapshot put": "messages --seq 1", "snapshot get": "-o out", "snapshot rm": "--seq 1",
	}
	for _, c := range commandsOf(Commands()) {
		name := strings.TrimPrefix(c.CommandPath(), "moldtape ")
		if !strings.Contains(c.Use, "RECORDING") && name != "console" {
			continue
		}
		for thing, want := range things {
			for _, archive := range []string{"tape", "none"} {
				args := slices.Concat(strings.Fields(name), []string{thing}, strings.Fields(strings.ReplaceAll(rest[name], "ARCHIVE", archive)))
				code, out, errs := runCLI(t, archive, args...)
				isOneLine := out == "" && strings.Count(errs, "\n") == 1 // So the console has printed no address.
				if code == 0 || !isOneLine || !strings.Contains(errs, thing) || !strings.Contains(errs, want) || strings.Contains(errs, "check --archive") {
					t.Errorf("%q with the archive %s: exit code %d, want %q\n%s%s", args, archive, code, want, out, errs)
				}
			}
		}
	}
}

func TestTheAdviceOnAWrongArgumentWorks(t *testing.T) {
	thingsThatAreNoRecording(t)
	// follow runs what a pattern finds in the error of a command, after it has split the words and expanded * as a shell does.
	follow := func(archive string, args []string, pattern string, before ...string) string {
		t.Helper()
		_, _, errs := runCLI(t, archive, args...)
		found := regexp.MustCompile(pattern).FindStringSubmatch(errs)
		if found == nil {
			t.Fatalf("%q: %s", args, errs)
		}
		for _, word := range regexp.MustCompile(`('[^']*'|\S)+`).FindAllString(found[1], -1) {
			words := []string{strings.ReplaceAll(word, "'", "")}
			if strings.Contains(word, "*") {
				words, _ = filepath.Glob(words[0])
			}
			before = append(before, words...)
		}
		code, out, errs := runCLI(t, "none", before...)
		if code != 0 {
			t.Errorf("%q: exit code %d\n%s%s", before, code, out, errs)
		}
		return out
	}
	const command = "`moldtape ([^`]*)`"
	follow("none", []string{"verify", "my days"}, `as in (.*), or`, "verify")
	follow("none", []string{"verify", "tape"}, `name it with (.*), whose`, "verify")
	follow("none", []string{"cat", "tape/recordings"}, command)
	follow("day.pcap", []string{"sessions"}, command)
	for archive, args := range map[string][]string{"a": {"verify", "my days"}, "b": {"show", "messages"}, "c": {"hold", "day.pcap", "--reason", "r"}} {
		follow(archive, args, command)
		if code, out, errs := runCLI(t, archive, "show", "latest"); code != 0 {
			t.Errorf("after the advice of %q: %s%s", args, out, errs)
		}
	}
}

func TestAWrongSourceDoesNotBlameTheArchive(t *testing.T) {
	thingsThatAreNoRecording(t)
	for _, command := range []string{"diff latest --with", "repair latest --from", "restore new --from"} {
		for _, source := range []string{"notes", "day.zip", "nope"} {
			code, _, errs := runCLI(t, "tape", append(strings.Fields(command), source)...)
			if code == 0 || !strings.Contains(errs, "directory of an archive") || strings.Contains(errs, "--archive") {
				t.Errorf("%s %s: exit code %d, %s", command, source, code, errs)
			}
		}
	}
}

func TestAdviceNamesTheArchiveOfTheCommand(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t) + " with a space"
	mustExit(t, 0, archive, "import", tradesOfDay(t, "AAA", 1, 3), "--channel", "a")
	for _, command := range []string{"cat a", "export a --what trades -o -", "book a --symbol AAA", "verify a"} {
		_, out, errs := runCLI(t, archive, strings.Fields(command)...)
		advised := regexp.MustCompile("(`|next: )moldtape [^`\n]*").FindAllString(out+errs, -1)
		if len(advised) == 0 {
			t.Errorf("%s recommends no command: %s%s", command, out, errs)
		}
		for _, line := range advised {
			if !strings.Contains(line, " --archive '"+archive+"'") {
				t.Errorf("%s recommends %s", command, line)
			}
		}
	}
}
