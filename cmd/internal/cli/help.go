package cli

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file has the help and the shell completion. The help replaces cobra's, so that the flags of a command appear in the
// titled groups of its declaration.

// usageLine returns a text such as "moldtape export RECORDING -o FILE".
func usageLine(c *cobra.Command) string {
	if c.HasSubCommands() {
		return c.CommandPath() + " COMMAND"
	}
	return c.CommandPath() + strings.TrimPrefix(c.Use, c.Name())
}

// printHelp writes the help of c. The flags that all commands share are listed only in the help of the root command.
func printHelp(c *cobra.Command, _ []string) {
	w := c.OutOrStdout()
	// "[flags]" goes at the end of the usage line, but before a final " -- COMMAND...".
	usage := strings.Replace(usageLine(c)+" [flags]", dashUse+" [flags]", " [flags]"+dashUse, 1)
	fmt.Fprintf(w, "%s\n\nUsage: %s\n", strings.TrimSpace(c.Short+"\n"+c.Long), usage)
	if c.Example != "" {
		fmt.Fprintf(w, "\nExamples:\n  %s\n", strings.ReplaceAll(c.Example, "\n", "\n  "))
	}
	t := term.NewTable(w)
	defer t.Flush()
	printCommands(w, c)
	addRow := func(f *pflag.Flag) {
		name, help := DescribeFlag(f)
		t.Row("  "+name, help)
	}
	// Each group is a line such as "Title: flag flag=key".
	for group := range strings.Lines(c.Annotations[groupsAnnotation]) {
		title, entries, _ := strings.Cut(group, ":")
		fmt.Fprintf(t, "\n%s:\n", title)
		for entry := range strings.FieldsSeq(entries) {
			name, _, _ := strings.Cut(entry, "=")
			addRow(c.Flags().Lookup(name))
		}
	}
	if c.HasParent() {
		fmt.Fprintln(t, "\n`moldtape --help` lists the flags of all commands, such as --archive, --interface, --tz, --json and --set.")
		return
	}
	fmt.Fprintln(t, "\nFlags of all commands:")
	c.PersistentFlags().VisitAll(addRow)
	fmt.Fprintln(t, "A RECORDING is CHANNEL/SESSION[@TAKE], SESSION, CHANNEL, latest, yesterday or CHANNEL/2026-12-23. See also --version.")
}

// printCommands lists the subcommands of c under the titles of their groups, such as "Record". It pads the names itself,
// because a table would give each group another width.
func printCommands(w io.Writer, c *cobra.Command) {
	if c.HasSubCommands() {
		fmt.Fprintln(w)
	}
	title := ""
	for _, sub := range c.Commands() {
		if !sub.IsAvailableCommand() {
			continue
		}
		if own := cmp.Or(sub.GroupID, "Commands"); own != title {
			title = own
			fmt.Fprintf(w, "%s:\n", title)
		}
		fmt.Fprintf(w, "  %-*s  %s\n", sub.NamePadding(), sub.Name(), sub.Short)
	}
}

// DescribeFlag returns the two cells of a flag in the help, the manual and the man pages.
func DescribeFlag(f *pflag.Flag) (name, help string) {
	placeholder, help := pflag.UnquoteUsage(f)
	name = strings.TrimSpace("--" + f.Name + " " + placeholder)
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	if f.DefValue != "" && f.DefValue != "false" {
		help += " (default: " + f.DefValue + ")"
	}
	return name, help
}

// completeArgs offers recordings where the usage line has one, and files for a FILE.
func completeArgs(e *env) cobra.CompletionFunc {
	return func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		words := strings.Fields(c.Use)
		word := words[min(1+len(args), len(words)-1)] // the placeholder of the next argument, or else the last word
		switch {
		case strings.Contains(c.Use, "RECORDING...") || strings.Trim(word, "[]") == "RECORDING" && len(args) == 0:
			return append(completeRefs(e, store.Ref.String), "latest", "yesterday"), cobra.ShellCompDirectiveNoFileComp
		case strings.Contains(word, "FILE"):
			return nil, cobra.ShellCompDirectiveDefault
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlag offers channels, interfaces and the words of a choice.
func completeFlag(e *env, name string, field config.Field) cobra.CompletionFunc {
	return func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		words := field.Choices()
		switch {
		case name == "channel":
			words = slices.Compact(completeRefs(e, func(r store.Ref) string { return r.Channel }))
		case name == "feed":
			words = feed.Names(feed.All)
		case name == "interface":
			interfaces, _ := net.Interfaces()
			for _, i := range interfaces {
				words = append(words, i.Name)
			}
		case len(words) == 0:
			return nil, cobra.ShellCompDirectiveDefault
		}
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeRefs returns a word for each recording. Completion has no place for errors.
func completeRefs(e *env, word func(store.Ref) string) (words []string) {
	// The command line is unfinished, and a wrong key would fail setUp. So of the flags that set keys, only --archive is kept.
	e.overrides = slices.DeleteFunc(e.overrides, func(o config.Override) bool { return o.Key != "archive" })
	e.overrides = slices.Compact(e.overrides) // Completion parses each flag twice.
	if e.setUp("completion") != nil {
		return nil
	}
	_ = e.withArchive(func(a *store.Archive) error {
		refs, err := a.Refs("")
		for _, ref := range refs {
			words = append(words, word(ref))
		}
		return err
	})
	return words
}
