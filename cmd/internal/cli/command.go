package cli

import (
	"context"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/store"
)

// A command is the declaration of one command: its usage line, help, flags and function. buildCommand turns it into a
// cobra.Command. The help, the check of the arguments and the shell completion are all derived from it, so they cannot
// disagree.
type command struct {
	// use is the name and the arguments, and may end with the required flags:
	// "export RECORDING -o FILE". [X] is optional, and X... can be repeated.
	use string

	short, long string // one sentence, and a few lines that follow it
	example     string // two command lines

	// groups lists the flags in the order of the help, as "Title: flag flag".
	// A flag is a field of the struct that flags points to; see config.Field.
	// Any other flag sets the configuration key of its name, or is written flag=key.
	groups []string
	flags  any

	// realTime is set if the command receives, answers or sends packets, and so must never wait for stderr. It drops log lines
	// when stderr is full. Other commands wait, such as for a pager.
	realTime bool

	// reloads is set if SIGHUP applies the file of --config again.
	reloads bool

	// isNode is set if the command keeps an archive open until it is stopped, so that its advice is read in another shell.
	isNode bool

	// writes is set if the command changes the archive.
	writes bool

	// loadsItself is set if the command loads the configuration itself or needs none. It then gets no configuration and no log.
	loadsItself bool

	run func(ctx context.Context, args []string) error
	sub []command
}

// If command.flags implements checkedFlags, its method check runs before the command. It may come from an embedded struct,
// such as RangeFlags.
type checkedFlags interface{ check() error }

// groupsAnnotation is the key under which a cobra.Command carries command.groups to printHelp.
const groupsAnnotation = "groups"

// buildCommand returns the cobra.Command for spec and its subcommands. e is the state of this run of the program, which all
// commands share: the flags leave their overrides of the configuration there, and prepare the loaded configuration and the log.
func buildCommand(e *env, spec command) *cobra.Command {
	c := &cobra.Command{
		Use: spec.use, Short: spec.short, Long: spec.long, Example: spec.example,
		Args: checkArgs, ValidArgsFunction: completeArgs(e),
		Annotations: map[string]string{groupsAnnotation: strings.Join(spec.groups, "\n")},
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if spec.run == nil { // The command only groups its subcommands.
			return c.Help()
		}
		e.args, e.afterDash = splitAtDash(c, args)
		if err := prepare(e, c, spec); err != nil {
			return err
		}
		if flags, ok := spec.flags.(checkedFlags); ok {
			if err := flags.check(); err != nil {
				return err
			}
		}
		e.typedTimes = typedTimesOf(spec.flags)
		return e.explainArguments(c, e.args, spec.run(c.Context(), e.args))
	}
	own := slices.Concat(config.Fields(&e.forceFlag), config.Fields(&e.holesFlag))
	if spec.flags != nil {
		own = append(config.Fields(spec.flags), own...)
		config.SetDefaults(own)
	}
	if slices.Contains(spec.groups, fileGroup) { // The command accepts capture files in place of recordings.
		own = append(own, config.Fields(&e.fileFlags)...)
	}
	for _, group := range spec.groups {
		_, names, _ := strings.Cut(group, ":")
		for name := range strings.FieldsSeq(names) {
			addFlag(e, c, c.Flags(), name, own)
		}
	}
	for _, sub := range spec.sub {
		c.AddCommand(buildCommand(e, sub))
	}
	return c
}

// addFlag adds one entry of command.groups: "flag" or "flag=key". If own, which has the fields of command.flags, lacks that
// name, the flag sets a configuration key.
func addFlag(e *env, c *cobra.Command, flags *pflag.FlagSet, entry string, own []config.Field) {
	name, key, _ := strings.Cut(entry, "=")
	field, isOwn := config.Find(own, name)
	var value pflag.Value = field
	if !isOwn {
		if key == "" {
			key = strings.ReplaceAll(name, "-", "_")
		}
		field, _ = config.Find(config.DefaultKeys(), key)
		value = keyFlag{field, e, name}
	}
	shorthand := ""
	if name == "output" {
		shorthand = "o"
	}
	flag := flags.VarPF(value, name, shorthand, field.Help)
	if field.IsList() {
		flag.Usage += " (repeat)"
	} else {
		allowOnce(flag)
	}
	if field.Type() == "bool" {
		flag.NoOptDefVal = "true"
	}
	// Cobra keeps each completion function in a global table, and with it the whole env. That would leak memory in a process
	// that runs many commands, so one is registered only when a shell asks for completions.
	if e.isCompleting {
		_ = c.RegisterFlagCompletionFunc(name, completeFlag(e, name, field)) // It fails only for an unknown flag.
	}
}

// A keyFlag is a flag that sets a configuration key. It only records the value, because the file must be read first.
type keyFlag struct {
	config.Field
	env  *env
	flag string
}

func (f keyFlag) Set(value string) error {
	f.env.overrides = append(f.env.overrides, config.Override{Key: f.Name, Value: value, Flag: "--" + f.flag})
	return nil
}

// prepare runs before a command. It sets up stderr and SIGHUP as the declaration demands, loads the configuration, and
// checks that a command that writes runs as the archive's owner.
func prepare(e *env, c *cobra.Command, spec command) error {
	if !spec.realTime {
		e.stderr.WaitUntil = c.Context()
		e.mayBlock.Store(true) // After SIGTERM, the process may be ended while it hangs in a pipe.
	}
	e.isNode = spec.isNode
	if spec.reloads && e.configFile != "" {
		e.reloadOnHangup()
	}
	if spec.loadsItself {
		return nil
	}
	if err := e.setUp(c.Name()); err != nil {
		return err
	}
	if !spec.isNode {
		if err := e.guardStdout(); err != nil {
			return err
		}
	}
	if !spec.writes {
		return nil
	}
	return store.CheckOwner(e.cfg.ArchiveName())
}

// dashUse ends the usage line of a command that runs another program.
const dashUse = " -- COMMAND..."

// splitAtDash separates that program from the command's own arguments.
func splitAtDash(c *cobra.Command, args []string) (own, program []string) {
	if i := c.ArgsLenAtDash(); i >= 0 && strings.HasSuffix(c.Use, dashUse) {
		return args[:i], args[i:]
	}
	return args, nil
}

// checkArgs compares the arguments and the required flags with the usage line.
func checkArgs(c *cobra.Command, args []string) error {
	if err := checkRepeats(c); err != nil {
		return err
	}
	args, _ = splitAtDash(c, args)
	least, most := 0, 0
	words := strings.Fields(strings.TrimSuffix(c.Use, dashUse))[1:]
	// The words up to the first flag are the arguments.
	for ; len(words) > 0 && !strings.HasPrefix(words[0], "-"); words = words[1:] {
		most++
		if !strings.HasPrefix(words[0], "[") {
			least++
		}
		if strings.Contains(words[0], "...") {
			most = math.MaxInt
		}
	}
	usage := usageLine(c)
	switch {
	case len(args) > 0 && c.HasSubCommands():
		return usagef("there is no command %q; `%s --help` lists the commands", args[0], c.CommandPath())
	case len(args) > most:
		return usagef("the argument %q is not expected; want `%s`", config.Shown(args[most]), usage)
	case len(args) < least:
		return usagef("an argument is missing; want `%s`", usage)
	}
	// The remaining words are the required flags, each with its placeholder, as in "-o FILE".
	for ; len(words) > 0; words = words[2:] {
		flag := c.Flags().Lookup(strings.TrimPrefix(words[0], "--"))
		if flag == nil {
			flag = c.Flags().ShorthandLookup(words[0][1:])
		}
		single, isSingle := flag.Value.(*singleValue)
		isBlank := isSingle && strings.TrimSpace(strings.Join(single.given, "")) == ""
		if !flag.Changed || isBlank {
			return usagef("%s is required; want `%s`", words[0], usage)
		}
	}
	return nil
}

// A singleValue is the value of a flag that cannot be repeated. Set only records a repetition, and checkRepeats refuses it
// later. Set cannot do that, because shell completion parses each flag twice.
type singleValue struct {
	pflag.Value
	given []string
}

func (v *singleValue) Set(text string) error {
	repeatsSwitch := v.Type() == "bool" && slices.Contains(v.given, text)
	if repeatsSwitch {
		return nil
	}
	v.given = append(v.given, text)
	return v.Value.Set(text)
}

func allowOnce(f *pflag.Flag) { f.Value = &singleValue{Value: f.Value} }

// checkRepeats refuses a second value, which would silently replace the first.
func checkRepeats(c *cobra.Command) (err error) {
	c.Flags().Visit(func(f *pflag.Flag) {
		if v, ok := f.Value.(*singleValue); ok && len(v.given) > 1 {
			err = usagef("--%s is given twice; want it once", f.Name)
		}
	})
	return err
}

// splitNames returns the names of a repeated flag whose values are lists such as a,b.
func splitNames(lists []string) (names []string) {
	for _, list := range lists {
		names = append(names, strings.Split(list, ",")...)
	}
	return names
}

// symbolInList matches one name between commas, without the spaces around it.
var symbolInList = regexp.MustCompile(`[^,\s]+( +[^,\s]+)*`)

// parseSymbols returns the names of --symbol in upper case. A name may contain spaces, as NYSE's BRK A does.
func parseSymbols(lists []string) ([]string, error) {
	names := symbolInList.FindAllString(strings.ToUpper(strings.Join(lists, ",")), -1)
	if len(lists) > 0 && len(names) == 0 {
		return nil, usagef("--symbol: want a name, such as AAPL")
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}
