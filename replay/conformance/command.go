package conformance

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// A parameter is passed to the handler as a placeholder and as a variable.
type parameter string

const (
	groupName           parameter = "group"
	groupBName          parameter = "group_b"
	requestsName        parameter = "requests"
	answersName         parameter = "answers"
	snapshotName        parameter = "snapshot"
	snapshotGroupName   parameter = "snapshot_group"
	definitionGroupName parameter = "definition_group"
	sessionName         parameter = "session"
	firstName           parameter = "first"
	outputName          parameter = "output"
)

func (p parameter) placeholder() string { return "{" + string(p) + "}" }
func (p parameter) variable() string    { return "MOLDTAPE_" + strings.ToUpper(string(p)) }

// command is the handler's command line.
type command []string

// names reports whether c has the placeholder or the variable of a parameter.
func (c command) names(p parameter) bool {
	name := regexp.MustCompile(regexp.QuoteMeta(p.placeholder()) + "|" + p.variable() + `\b`) // One may begin with another.
	return slices.ContainsFunc(c, name.MatchString)
}

// readsVariables reports whether the handler must read the variables itself, because c does not name the group.
func (c command) readsVariables() bool { return !c.names(groupName) }

// mayUse reports whether the handler can know a parameter.
func (c command) mayUse(p parameter) bool { return c.names(p) || c.readsVariables() }

func (c command) expand(values map[parameter]string) (args, variables []string) {
	var pairs []string
	for p, value := range values {
		ofShell := "$" + p.placeholder()
		pairs = append(pairs, ofShell, ofShell, p.placeholder(), value)
		variables = append(variables, p.variable()+"="+value)
	}
	replacer := strings.NewReplacer(pairs...)
	for _, arg := range c {
		args = append(args, replacer.Replace(arg))
	}
	return args, variables
}

var plainWord = regexp.MustCompile(`^[\w%.:+-]+$`)

// checkSession keeps a name from the network out of a script, where it could run as code.
func (c command) checkSession(s moldcast.Session) error {
	inScript := slices.ContainsFunc(c, func(arg string) bool {
		return strings.Contains(arg, sessionName.placeholder()) && strings.ContainsAny(arg, " \t\n")
	})
	if inScript && !plainWord.MatchString(s.String()) {
		return fmt.Errorf(`%w: the session name %s is not safe in a script; use "$%s" for {session}`, ErrConfig, s, sessionName.variable())
	}
	return nil
}
