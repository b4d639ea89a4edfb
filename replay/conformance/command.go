package conformance

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// A parameter is a value that the handler under test needs, such as the address of its multicast group. It is passed both
// ways: the placeholder {group} in the command line is replaced, and the environment variable MOLDTAPE_GROUP is set.
type parameter string

const (
	groupName           parameter = "group"
	groupBName          parameter = "group_b"
	requestsName        parameter = "requests"
	answersName         parameter = "answers"
	snapshotName        parameter = "snapshot"
	snapshotGroupName   parameter = "snapshot_group"
	ordersGroupName     parameter = "orders_group"
	definitionGroupName parameter = "definition_group"
	sessionName         parameter = "session"
	firstName           parameter = "first"
	outputName          parameter = "output"
)

func (p parameter) placeholder() string { return "{" + string(p) + "}" }
func (p parameter) variable() string    { return "MOLDTAPE_" + strings.ToUpper(string(p)) }

// command is the handler's command line, with its placeholders. It also shows which features the handler has: a scenario is
// skipped if it needs a parameter that the handler cannot know.
type command []string

// mentions reports whether c has the placeholder or the variable of a parameter.
func (c command) mentions(p parameter) bool {
	// The \b keeps MOLDTAPE_GROUP from matching MOLDTAPE_GROUP_B.
	name := regexp.MustCompile(regexp.QuoteMeta(p.placeholder()) + "|" + p.variable() + `\b`)
	return slices.ContainsFunc(c, name.MatchString)
}

// readsVariables reports whether the handler must read the environment itself, because c does not even mention the group.
// Such a handler may know every parameter.
func (c command) readsVariables() bool { return !c.mentions(groupName) }

// mayUse reports whether the handler can know a parameter.
func (c command) mayUse(p parameter) bool { return c.mentions(p) || c.readsVariables() }

// expand replaces the placeholders, and returns the variables as NAME=VALUE.
func (c command) expand(values map[parameter]string) (args, variables []string) {
	var pairs []string
	for p, value := range values {
		ofShell := "$" + p.placeholder()
		pairs = append(pairs, ofShell, ofShell, p.placeholder(), value) // ${group} is a shell's own variable, and stays as it is.
		variables = append(variables, p.variable()+"="+value)
	}
	replacer := strings.NewReplacer(pairs...)
	for _, arg := range c {
		args = append(args, replacer.Replace(arg))
	}
	return args, variables
}

// plainWord matches a text in which no character has a meaning for a shell.
var plainWord = regexp.MustCompile(`^[\w%.:+-]+$`)

// checkSession refuses to put an unusual session name into a shell script. The name comes from the network, and could run
// as code there. An argument with white space is taken for a script.
func (c command) checkSession(s moldcast.Session) error {
	inScript := slices.ContainsFunc(c, func(arg string) bool {
		return strings.Contains(arg, sessionName.placeholder()) && strings.ContainsAny(arg, " \t\n")
	})
	if inScript && !plainWord.MatchString(s.String()) {
		return fmt.Errorf(`%w: the session name %s is not safe in a script; use "$%s" for {session}`, ErrConfig, s, sessionName.variable())
	}
	return nil
}
