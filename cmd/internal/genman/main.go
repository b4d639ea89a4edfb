//go:build genman

// Command genman writes a man page for each command of moldtape into a folder. It is
// a program of its own, so that moldtape does not contain a Markdown converter.
//
// The tag keeps it out of `go install ./...`. With the tag ignore, `go mod tidy` would drop that converter.
package main

import (
	"log"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/cli"
)

// overview is the description on the page moldtape(1). It is Markdown.
const overview = `A RECORDING is CHANNEL/SESSION[@TAKE], SESSION, latest, yesterday or CHANNEL/2026-12-23.

# EXIT STATUS
The status is 0 for success, 1 for a failure or a fault that was found, 2 for wrong usage, and 130 for interrupted work.

# FILES
The service reads /etc/moldtape/moldtape.yaml and records into /var/lib/moldtape.
The manual is in /usr/share/doc/moldtape/manual.

# COMMANDS
`

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: genman FOLDER")
	}
	root := cli.Commands()
	root.Long = overview
	for _, c := range root.Commands() {
		root.Long += definition(c.Name(), c.Short)
	}
	root.Use += " COMMAND"
	root.InitDefaultVersionFlag()
	adapt(root)
	header := &doc.GenManHeader{Source: "moldtape", Manual: "moldtape manual"}
	if err := doc.GenManTree(root, header, os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

// adapt makes the pages of c and its subcommands read like their help. It lists the
// flags itself, because package doc would print --sync=50ms instead of --sync DUR.
func adapt(c *cobra.Command) {
	c.DisableAutoGenTag = true
	c.Use += " [flags]"
	c.Long = c.Short + "\n\n" + strings.ReplaceAll(c.Long, ".\n", ".\n\n") + "\n\n# OPTIONS\n"
	c.Flags().SortFlags = false
	c.InitDefaultHelpFlag()
	c.Flags().Lookup("help").Usage = "Print the help."
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		c.Long += definition(cli.DescribeFlag(f))
		f.Hidden = true
	})
	if c.HasParent() {
		c.Long += "**moldtape**(1) lists the flags of all commands, such as --archive, --config and --json.\n"
	}
	for _, sub := range c.Commands() {
		adapt(sub)
	}
}

// definition returns Markdown for a bold term, with an indented text below it.
func definition(term, text string) string { return "**" + term + "**\n: " + text + "\n\n" }
