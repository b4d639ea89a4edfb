// Package advicetest finds the commands, flags and configuration keys that a text recommends, and checks them against the real
// commands and keys. Tests apply it to the texts in the source, and to what a command has printed.
//
// A flag that follows "moldtape COMMAND" belongs to that command. Any other flag or key must be accepted by the command that
// prints the text, or by a command that the same line names.
package advicetest

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/config"
)

var (
	// A commandLine is in backticks, or else it ends with its clause.
	commandLine  = regexp.MustCompile("`moldtape ([^`]*)`|\\bmoldtape ([a-z][^`;|<>'\"()]*?)(?:[,.:](?: |$)|[`;|<>'\"()]|$)")
	otherProgram = regexp.MustCompile("`[a-z][\\w-]* [^`]*`|\\b(systemctl|systemd-sysctl) .*")
	piped        = regexp.MustCompile(`^\w+ --\w+ \| | -- \./.*`) // a program before or behind moldtape
	subject      = regexp.MustCompile(`^--[^:;]*: `)              // the flags that an error is about
	flagName     = regexp.MustCompile(`(?:^|[\s("'` + "`" + `])--([a-z][a-z0-9-]*)`)

	// A key follows --set or the word "key", or it is known by its underscore. A name in JSON or in a log's NAME=VALUE is none.
	keyAfterSet  = regexp.MustCompile(`--set '?([a-z_]+)=`)
	keyAfterWord = regexp.MustCompile(`\b(?:[Tt]he|its|no) keys? ([a-z_]+)\b`)
	snakeCase    = regexp.MustCompile(`(?:^|[ (` + "`" + `])([a-z]+(?:_[a-z]+)+)(?:[,;:.)` + "`" + `]?(?: |$))`)

	placeholder = regexp.MustCompile(`[A-Z%$…]`)
)

// prose are the words that follow "moldtape" in a sentence or in one of its formats. In backticks, none of them may.
var prose = strings.Fields(`and are as at can cannot does has in is needs node of on or process records restarts that uses was which with
	list packets quota signed statement times`)

// foreignKeys are those of Prometheus' web configuration.
var foreignKeys = strings.Fields("tls_server_config client_allowed_sans client_auth_type")

// A Checker knows the commands.
type Checker struct {
	NewRoot func() *cobra.Command // returns a new tree of all commands
}

// Output returns the faults of the advice that moldtape has printed when it was run with args.
func (c Checker) Output(args []string, output string) (faults []string) {
	lines := slices.DeleteFunc(strings.Split(output, "\n"), isOnlyData)
	if len(lines) == 0 {
		return nil
	}
	printer, _, err := c.NewRoot().Find(args)
	describesOthers := slices.Contains([]string{"moldtape", "status", "check", "keys", "generate"}, printer.Name())
	if err != nil || describesOthers || slices.Contains(args, "--help") {
		return nil
	}
	typed := strings.Join(args, " ")
	for _, line := range lines {
		faults = append(faults, c.line(strings.TrimSpace(line), []*cobra.Command{printer}, typed)...)
	}
	return faults
}

// isOnlyData reports whether a line names no command, flag or key. It uses no regular expression, because an output may be long.
func isOnlyData(line string) bool {
	if strings.Contains(line, "--") || strings.Contains(line, "moldtape ") || strings.Contains(line, " key") {
		return false
	}
	for word := range strings.FieldsSeq(line) {
		if strings.Contains(word, "_") && !strings.ContainsAny(word, `"=`) {
			return false
		}
	}
	return true
}

// Text returns the faults of the advice in a text that one of some commands prints. These are named as in "evidence sign", and
// include their subcommands. The name "" means any command.
func (c Checker) Text(text string, commands ...string) (faults []string) {
	root := c.NewRoot()
	var printers []*cobra.Command
	for _, name := range commands {
		command, _, _ := root.Find(strings.Fields(name))
		printers = append(printers, withSubcommands(command)...)
	}
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", "")) {
		faults = append(faults, c.line(strings.TrimSpace(line), printers, "")...)
	}
	return faults
}

// MayAdvise reports whether a text has anything that Text would check.
func MayAdvise(text string) bool {
	isWord := !strings.Contains(text, " ")
	return !isWord && (commandLine.MatchString(text) || flagName.MatchString(text) || len(keysIn(text)) > 0)
}

func withSubcommands(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, withSubcommands(sub)...)
	}
	return all
}

// line checks one line. It skips the flags and keys that the user has typed, because an error repeats a wrong one.
func (c Checker) line(line string, commands []*cobra.Command, typed string) (faults []string) {
	rest := commandLine.ReplaceAllStringFunc(piped.ReplaceAllString(line, ""), func(found string) string {
		m := commandLine.FindStringSubmatch(found)
		if first, _, _ := strings.Cut(m[2], " "); slices.Contains(prose, first) {
			return found
		}
		named, err := c.parse(strings.Fields(m[1] + m[2]))
		if err != nil {
			faults = append(faults, fmt.Sprintf("%v: %s", err, line))
		}
		if named == nil {
			return found
		}
		commands = append(slices.Clip(commands), named)
		return " "
	})
	rest = otherProgram.ReplaceAllString(rest, " ")
	checkFlags := func(text string, among []*cobra.Command) {
		for _, m := range flagName.FindAllStringSubmatch(text, -1) {
			hasFlag := func(c *cobra.Command) bool { return flagOf(c, m[1]) != nil }
			if !slices.ContainsFunc(among, hasFlag) && !strings.Contains(typed, "--"+m[1]) {
				faults = append(faults, fmt.Sprintf("%s has no flag --%s: %s", among[0].CommandPath(), m[1], line))
			}
		}
	}
	checkFlags(subject.FindString(rest), withSubcommands(commands[0].Root())) // It is no advice, but the flags must exist.
	checkFlags(subject.ReplaceAllString(rest, ""), commands)
	for _, key := range keysIn(rest) {
		hasKey := func(c *cobra.Command) bool { return usesKey(c, key) }
		if !slices.ContainsFunc(commands, hasKey) && !strings.Contains(typed, key) {
			faults = append(faults, fmt.Sprintf("%s has no key %s: %s", commands[0].CommandPath(), key, line))
		}
	}
	return faults
}

func keysIn(text string) (keys []string) {
	for _, pattern := range []*regexp.Regexp{keyAfterSet, keyAfterWord, snakeCase} {
		for _, m := range pattern.FindAllStringSubmatch(text, -1) {
			_, isKey := config.Find(config.DefaultKeys(), m[1])
			isSetting := pattern == keyAfterSet || pattern == keyAfterWord && strings.Contains(m[1], "_") && !slices.Contains(foreignKeys, m[1])
			if isKey || isSetting {
				keys = append(keys, m[1])
			}
		}
	}
	return slices.Compact(keys)
}

func usesKey(c *cobra.Command, name string) bool {
	return slices.ContainsFunc(config.DefaultKeys(), func(f config.Field) bool { return f.Name == name && f.UsedBy(c.Name()) })
}

func flagOf(c *cobra.Command, name string) *pflag.Flag {
	c.InitDefaultHelpFlag()
	c.InitDefaultVersionFlag()
	return c.Flag(name)
}

// parse checks the words that follow "moldtape". Arguments and values may be left out, or be placeholders. It returns nil if the
// command is a placeholder too.
func (c Checker) parse(words []string) (*cobra.Command, error) {
	if len(words) == 0 {
		return nil, nil
	}
	command := c.NewRoot()
	for ; len(words) > 0 && command.HasSubCommands() && !strings.HasPrefix(words[0], "-"); words = words[1:] {
		i := slices.IndexFunc(command.Commands(), func(sub *cobra.Command) bool { return sub.Name() == words[0] })
		if placeholder.MatchString(words[0]) {
			return nil, nil
		}
		if i < 0 {
			return nil, fmt.Errorf("%s has no command %s", command.CommandPath(), words[0])
		}
		command = command.Commands()[i]
	}
	for i, word := range words {
		if word == "--" {
			break
		}
		name, isFlag := strings.CutPrefix(word, "--")
		if !isFlag {
			continue
		}
		name, value, _ := strings.Cut(name, "=")
		if value == "" && i+1 < len(words) && !strings.HasPrefix(words[i+1], "--") {
			value = words[i+1]
		}
		if err := setFlag(command, name, value); err != nil {
			return command, fmt.Errorf("%s --%s: %w", command.CommandPath(), name, err)
		}
	}
	return command, nil
}

func setFlag(c *cobra.Command, name, value string) error {
	flag := flagOf(c, name)
	if flag == nil {
		return errors.New("there is no such flag")
	}
	set := flag.Value.Set
	keys := config.New().AllKeys()
	// A flag that sets a key has the help of that key, and leaves the check of its value to it.
	if i := slices.IndexFunc(keys, func(f config.Field) bool { return strings.HasPrefix(flag.Usage, f.Help) }); i >= 0 {
		set = keys[i].Set
	}
	if key, keyValue, isPair := strings.Cut(strings.Trim(value, "'"), "="); name == "set" && isPair && !placeholder.MatchString(key) {
		if !usesKey(c, key) {
			return fmt.Errorf("the command has no key %s", key)
		}
		field, _ := config.Find(keys, key)
		set = field.Set
		value = keyValue
	}
	if value == "" || flag.NoOptDefVal != "" || placeholder.MatchString(value) || strings.ContainsAny(value, `'"`) {
		return nil
	}
	return set(value)
}
