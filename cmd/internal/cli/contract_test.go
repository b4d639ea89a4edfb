package cli

import (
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

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// commandsOf returns c and all commands below it.
func commandsOf(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, commandsOf(sub)...)
	}
	return all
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
	for _, c := range commandsOf(newRoot(testEnv(t, "", io.Discard))) {
		examples := strings.Split(strings.ReplaceAll(c.Example, "\\\n", ""), "\n")
		if len(examples) != 2 {
			t.Errorf("%s has %d examples, want 2", c.CommandPath(), len(examples))
		}
		for _, example := range examples {
			wantValidUsage(t, example)
		}
	}
}

func TestCommandsOfTheManualAreValid(t *testing.T) {
	command := regexp.MustCompile(`(?m)^ {4,}(\$ )?moldtape .*`)
	expand := strings.NewReplacer("\\\n", "", "$(date +%F)", "2026-12-23")
	pages, _ := filepath.Glob("../../manual/*.md")
	for _, page := range pages {
		text, _ := os.ReadFile(page)
		for _, example := range command.FindAllString(expand.Replace(string(text)), -1) {
			wantValidUsage(t, example)
		}
	}
}

// wantValidUsage checks the flags and arguments of a command line, and does not run it.
func wantValidUsage(t *testing.T, example string) {
	line := regexp.MustCompile(`moldtape ([^>|]*)`).FindStringSubmatch(example)[1]
	var args []string
	for _, w := range regexp.MustCompile(`'[^']*'|\S+`).FindAllString(line, -1) {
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

func TestUnknownFeedIsRefusedWithAllNames(t *testing.T) {
	want := "want one of " + strings.Join(feed.Names(feed.All), ", ")
	_, list, _ := runCLI(t, "", "config", "feeds")
	wantMatch(t, list, `b3-umdf .* next=28:4`)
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

func TestAFileWithOnlyFramingsCanBeChecked(t *testing.T) {
	const framing = `feeds: [{name: acme, header: 8, count: "2:1", sequence: "4:4", order: `
	for text, want := range map[string]int{
		framing + "little}]":                       0,
		framing + "middle}]":                       exitUsage,
		framing + "little}]\nhttp: 127.0.0.1:8080": exitUsage, // This is a capture without channels.
	} {
		file := filepath.Join(t.TempDir(), "feeds.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if code, _, errs := runCLI(t, "", "config", "check", file); code != want {
			t.Errorf("%s: exit %d, want %d: %s", text, code, want, errs)
		}
	}
}
