package cli

import (
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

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
		return usagef("the argument %q is not expected; want `%s`", args[most], usage)
	case len(args) < least:
		return usagef("an argument is missing; want `%s`", usage)
	}
	for ; len(words) > 0; words = words[2:] {
		flag := c.Flags().Lookup(strings.TrimPrefix(words[0], "--"))
		if flag == nil {
			flag = c.Flags().ShorthandLookup(words[0][1:])
		}
		if !flag.Changed {
			return usagef("%s is required; want `%s`", words[0], usage)
		}
	}
	return nil
}

// A singleValue is the value of a flag that cannot be repeated. Set refuses nothing,
// because shell completion parses each flag twice.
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
