package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/config"
)

// The help lists the commands in the order of jobs.
func init() { cobra.EnableCommandSorting = false }

// Commands returns the tree of all commands for the man pages. They cannot be run.
func Commands() *cobra.Command { return new(env).root() }

// A job is a group of commands in the help.
type job struct {
	title    string
	commands []command
}

const otherJobs = "Try and set up"

// jobs returns the three main jobs first.
func (e *env) jobs() []job {
	return []job{
		{"Record", []command{e.captureCommand(), e.statusCommand(), e.importCommand(), e.repairCommand()}},
		{"Answer requests", []command{e.retransmitCommand(), e.snapshotCommand()}},
		{"Replay", []command{e.replayCommand(), e.conformanceCommand()}},
		{"Read", []command{e.sessionsCommand(), e.showCommand(), e.catCommand(), e.bookCommand(), e.exportCommand()}},
		{"Prove and retain", []command{
			e.verifyCommand(), e.diffCommand(), e.evidenceCommand(), e.auditCommand(), e.holdCommand(), e.releaseCommand(), e.pruneCommand(),
		}},
		{otherJobs, []command{e.demoCommand(), e.publishCommand(), e.listenCommand(), e.benchCommand(), e.configCommand()}},
	}
}

// root returns the tree of all commands, with the flags that they share.
func (e *env) root() *cobra.Command {
	root := e.build(command{
		use:     "moldtape",
		short:   "Record, repair, serve and replay multicast market data feeds.",
		example: "moldtape demo\nmoldtape capture --help",
	})
	for _, job := range e.jobs() {
		root.AddGroup(&cobra.Group{ID: job.title, Title: job.title})
		for _, spec := range job.commands {
			c := e.build(spec)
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
	e.addCommonFlags(root)
	return root
}

func (e *env) addCommonFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.SortFlags = false
	for _, name := range []string{"archive", "interface", "tz", "log-level", "log-format"} {
		e.addFlag(root, flags, name, nil)
	}
	flags.BoolVar(&e.json, "json", false, "Print the result as JSON.")
	flags.StringVar(&e.configFile, "config", "", "Read keys from this YAML `FILE`.")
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

func flagError(c *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	if errors.As(err, &invalid) {
		return usagef("--%s %q: %v", invalid.GetFlag().Name, invalid.GetValue(), invalid.Unwrap())
	}
	if errors.As(err, &unknown) {
		if key, ok := config.New().Key(strings.ReplaceAll(unknown.GetSpecifiedName(), "-", "_")); ok && key.UsedBy(c.Name()) {
			return usagef("%v; it is a key, so use --set %s=VALUE", err, key.Name)
		}
	}
	return usagef("%v; see `%s --help`", err, c.CommandPath())
}
