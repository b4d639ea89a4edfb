package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/config"
)

// The help lists the commands in the order of the function jobs, and not by name.
func init() { cobra.EnableCommandSorting = false }

// Commands returns the tree of all commands for the man pages. They cannot be run.
func Commands() *cobra.Command { return newRoot(new(env)) }

// A job is a group of commands in the help.
type job struct {
	title    string
	commands []command
}

// otherJobs is the title of the last group, which also gets cobra's command completion.
const otherJobs = "Try and set up"

// jobs returns all commands in their groups. The three main jobs of moldtape come first.
func jobs(e *env) []job {
	return []job{
		{"Record", []command{newCaptureCommand(e), newStatusCommand(e), newImportCommand(e), newRepairCommand(e)}},
		{"Answer requests", []command{newRetransmitCommand(e), newSnapshotCommand(e)}},
		{"Replay", []command{newReplayCommand(e), newConformanceCommand(e)}},
		{"Read", []command{newConsoleCommand(e), newSessionsCommand(e), newShowCommand(e), newCatCommand(e), newBookCommand(e), newExportCommand(e)}},
		{"Prove and retain", []command{
			newVerifyCommand(e), newHoursCommand(e), newDiffCommand(e), newEvidenceCommand(e), newAuditCommand(e),
			newBackupCommand(e), newRestoreCommand(e), newHoldCommand(e), newReleaseCommand(e), newPruneCommand(e),
		}},
		{otherJobs, []command{newDemoCommand(e), newPublishCommand(e), newListenCommand(e), newBenchCommand(e), newConfigCommand(e), newVersionCommand(e)}},
	}
}

// newRoot returns the tree of all commands, with the flags that they share.
func newRoot(e *env) *cobra.Command {
	root := buildCommand(e, command{
		use:     "moldtape",
		short:   "Record, repair, serve and replay multicast market data feeds.",
		example: "moldtape console day.pcap\nmoldtape capture --help",
	})
	for _, job := range jobs(e) {
		root.AddGroup(&cobra.Group{ID: job.title, Title: job.title})
		for _, spec := range job.commands {
			c := buildCommand(e, spec)
			c.GroupID = job.title
			root.AddCommand(c)
		}
	}
	root.SetCompletionCommandGroupID(otherJobs)
	root.Version = version()
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.SetIn(e.stdin)
	root.SetOut(e.stdout)
	root.SetErr(e.stderr)
	root.SetHelpFunc(printHelp)
	root.SetFlagErrorFunc(flagError)
	addCommonFlags(e, root)
	root.SetGlobalNormalizationFunc(withHyphens)
	return root
}

// withHyphens lets a flag be spelled like its configuration key, such as --gap_timeout.
func withHyphens(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	return pflag.NormalizedName(strings.ReplaceAll(name, "_", "-"))
}

func addCommonFlags(e *env, root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.SortFlags = false
	for _, name := range []string{"archive", "interface", "tz", "log-level", "log-format"} {
		addFlag(e, root, flags, name, nil)
	}
	flags.BoolVar(&e.json, "json", false, "Print the result as JSON.")
	flags.Func("config", "Read keys from this YAML `FILE`.", func(name string) error {
		// --config "$UNSET" must fail. Running without the file would silently drop the passwords that it sets.
		if name == "" {
			return errors.New("want the name of a file")
		}
		e.configFile = name
		return nil
	})
	allowOnce(flags.Lookup("json"))
	allowOnce(flags.Lookup("config"))
	flags.Func("set", "Set a `KEY=VALUE`; \"moldtape config keys\" lists the keys. (repeat)", func(s string) error {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return errors.New("want KEY=VALUE, such as mtu=9000")
		}
		e.overrides = append(e.overrides, config.Override{Key: strings.ReplaceAll(key, "-", "_"), Value: value, Flag: "--set " + key})
		return nil
	})
}

// flagError turns an error of the flag parser into one of usage, with advice. config.Shown hides a value that may be a secret.
func flagError(c *cobra.Command, err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return usagef("--%s %q: %v", invalid.GetFlag().Name, config.Shown(invalid.GetValue()), invalid.Unwrap())
	}
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if key, ok := config.New().Key(strings.ReplaceAll(unknown.GetSpecifiedName(), "-", "_")); ok && key.UsedBy(c.Name()) {
			return usagef("%v; it is a key, so use --set %s=VALUE", err, key.Name)
		}
	}
	return usagef("%v; see `%s --help`", err, c.CommandPath())
}
