package cli

import (
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/mcast"
)

var rewrite = flag.Bool("rewrite", false, "write the tables of flags and keys into the guides")

// commandsOf returns c and all commands below it.
func commandsOf(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, commandsOf(sub)...)
	}
	return all
}

func ownFlags(c *cobra.Command) (flags []*pflag.Flag) {
	for group := range strings.Lines(c.Annotations[groupsAnnotation]) {
		_, entries, _ := strings.Cut(group, ":")
		for entry := range strings.FieldsSeq(entries) {
			name, _, _ := strings.Cut(entry, "=")
			flags = append(flags, c.Flags().Lookup(name))
		}
	}
	return flags
}

func TestHelpFitsTheWidthOfATerminal(t *testing.T) {
	for _, c := range commandsOf(newRoot(testEnv(t, "", io.Discard))) {
		_, help, _ := runCLI(t, "", append(strings.Fields(c.CommandPath())[1:], "--help")...)
		for line := range strings.Lines(help) {
			if len(line) > 121 {
				t.Errorf("the help of %s has a line of more than 120 columns: %s", c.CommandPath(), line)
			}
		}
	}
}

// Each command has two examples, and the program accepts their flags and arguments.
func TestExamplesAreValid(t *testing.T) {
	word := regexp.MustCompile(`'[^']*'|\S+`)
	for _, c := range commandsOf(newRoot(testEnv(t, "", io.Discard))) {
		examples := strings.Split(strings.ReplaceAll(c.Example, "\\\n", ""), "\n")
		if len(examples) != 2 {
			t.Errorf("%s has %d examples, want 2", c.CommandPath(), len(examples))
		}
		for _, example := range examples {
			line := regexp.MustCompile(`moldtape ([^>|]*)`).FindStringSubmatch(example)[1]
			var args []string
			for _, w := range word.FindAllString(line, -1) {
				args = append(args, strings.Trim(w, "'"))
			}
			e := testEnv(t, "", io.Discard)
			e.overrides = nil
			root := newRoot(e)
			for _, sub := range commandsOf(root) {
				sub.RunE = func(c *cobra.Command, _ []string) error {
					if e.configFile != "" {
						return nil
					}
					return e.setUp(c.Name())
				}
			}
			root.SetArgs(args)
			if err := root.Execute(); err != nil {
				t.Errorf("%s: %v", example, err)
			}
		}
	}
}

// generatedTables returns the Markdown for each marker: "commands", "flags COMMAND" and "keys SECTION".
func generatedTables(root *cobra.Command) map[string]string {
	tables := map[string]string{}
	add := func(marker, header string, cells ...string) {
		if tables[marker] == "" {
			tables[marker] = header + "\n" + strings.Repeat("|---", len(cells)) + "|\n"
		}
		for _, cell := range cells {
			tables[marker] += "| " + strings.ReplaceAll(cell, "|", `\|`) + " "
		}
		tables[marker] += "|\n"
	}
	addFlag := func(marker string, f *pflag.Flag) {
		name, help := DescribeFlag(f)
		add(marker, "| flag | meaning |", "`"+name+"`", help)
	}
	for _, c := range root.Commands() {
		add("commands", "| command | job |", "`"+strings.TrimPrefix(usageLine(c), "moldtape ")+"`", c.Short)
		for _, f := range ownFlags(c) {
			addFlag("flags "+c.Name(), f)
		}
	}
	for _, k := range listKeys() {
		if k.Section == "Common" || k.Section == "Node" {
			k.Section = "Common Node"
		}
		add("keys "+k.Section, "| key | type | default | meaning |", "`"+k.Key+"`", k.Type, k.Default, k.Help)
	}
	return tables
}

// After a change to a flag or key, run: go test ./cmd/internal/cli -run Guides -rewrite
func TestGuidesAreCurrent(t *testing.T) {
	tables, used := generatedTables(newRoot(testEnv(t, "", io.Discard))), map[string]bool{}
	section := regexp.MustCompile(`(?ms)^<!-- ((?:commands|flags|keys)[ \w]*?) -->\n.*?^<!-- end -->`)
	for _, folder := range []string{"capture", "cmd", "cmd/internal/httpd", "cmd/moldtape/package", "moldcast", "replay", "retransmit", "store", "replay/books", "replay/conformance", "replay/inspect", "store/bucket", "store/compare", "store/evidence"} {
		name := filepath.Join("..", "..", "..", folder, "README.md")
		old, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := section.ReplaceAllStringFunc(string(old), func(s string) string {
			marker := section.FindStringSubmatch(s)[1]
			if used[marker] = true; tables[marker] == "" {
				t.Errorf("%s: there is no table %q", name, marker)
			}
			return fmt.Sprintf("<!-- %s -->\n%s<!-- end -->", marker, tables[marker])
		})
		if *rewrite {
			if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		} else if text != string(old) {
			t.Errorf("%s is out of date; run: go test ./cmd/internal/cli -run Guides -rewrite", name)
		}
	}
	for marker := range tables {
		if strings.HasPrefix(marker, "keys") && !used[marker] {
			t.Errorf("no guide has the table %q", marker)
		}
	}
}

func TestUnknownFeedIsRefusedWithAllNames(t *testing.T) {
	want := "want one of " + strings.Join(feed.Names(feed.All), ", ")
	_, list, _ := runCLI(t, "", "config", "feeds")
	for _, args := range [][]string{{"capture"}, {"import", "x.pcap"}} {
		if code, _, errs := runCLI(t, "", append(args, "--feed", "acme")...); code != exitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s exits with %d, and says %s", args[0], code, errs)
		}
	}
	for _, name := range feed.Names(feed.All) {
		if !strings.Contains(list, "\n"+name+" ") {
			t.Errorf("config feeds lacks %s", name)
		}
	}
}

func TestNoFlagSilentlyReplacesItsValue(t *testing.T) {
	for _, c := range commandsOf(Commands()) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if strings.HasSuffix(f.Usage, "(repeat)") {
				return
			}
			samples := []string{f.DefValue, "1", "1s", "1GiB", "09:30", "2026-12-23", "127.0.0.1:1", "239.255.0.1:1", "loss=0.1"}
			samples = append(samples, strings.Split(f.Value.Type(), "|")...)
			samples = append(samples, "moldudp64", "pcap", "trades")
			i := slices.IndexFunc(samples, func(s string) bool { return f.Value.Set(s) == nil })
			if i < 0 {
				t.Errorf("%s --%s accepts no sample", c.CommandPath(), f.Name)
				return
			}
			first, second := samples[i], samples[i]
			if f.Value.Type() == "bool" {
				first, second = "true", "false"
			}
			args := append(strings.Fields(c.CommandPath())[1:], "--"+f.Name+"="+first, "--"+f.Name+"="+second)
			if code, _, errs := runCLI(t, "", args...); code != exitUsage || !strings.Contains(errs, "--"+f.Name+" is given twice") {
				t.Errorf("%v: exit %d: %s", args, code, errs)
			}
		})
	}
}

func TestAllTextsAdviseOneSocketLimit(t *testing.T) {
	advice := regexp.MustCompile(`(?:rmem_max ?= ?|limit\)" -lt )(\d+)`)
	for _, pattern := range []string{"*.md", "*/*.md", "*/*/*.md", "cmd/moldtape/package/*.*", "cmd/moldtape/package/scripts/*"} {
		names, _ := filepath.Glob("../../../" + pattern)
		for _, name := range names {
			text, _ := os.ReadFile(name)
			for _, m := range advice.FindAllStringSubmatch(string(text), -1) {
				if m[1] != fmt.Sprint(mcast.AdvisedRmemMax) {
					t.Errorf("%s has %s, but the log advises %d", name, m[0], mcast.AdvisedRmemMax)
				}
			}
		}
	}
}

// Files and scripts that were written for version 1.0 use these names.
func TestFormerNamesOfKeysStillWork(t *testing.T) {
	file := filepath.Join(t.TempDir(), "node.yaml")
	text := "channels: [{name: a, lines: [239.1.1.1:5], rerequest: [10.1.2.3:4], nak_budget: 3s}]"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	code, out, errs := runCLI(t, "", "config", "check", file, "--set", "nak_rate=7", "--json")
	for _, want := range []string{
		`"request_server":["10.1.2.3:4"]`, `"gap_timeout":3`, `"request_rate":7`,
		`"rerequest":["10.1.2.3:4"]`, `"nak_budget":3`, `"nak_rate":7`,
	} {
		if code != 0 || errs != "" || !strings.Contains(out, want) {
			t.Errorf("exit %d, want %s in %s%s", code, want, out, errs)
		}
	}
	for former, name := range map[string]string{"--rerequest": "--request-server", "--nak-budget": "--gap-timeout"} {
		for _, command := range [][]string{{"capture"}, {"listen", "--group", "239.1.1.1:5"}} {
			if _, _, errs := runCLI(t, "", append(command, former, "?")...); !strings.Contains(errs, name+` "?": want`) {
				t.Errorf("%s %s: %s", command[0], former, errs)
			}
		}
	}
}
