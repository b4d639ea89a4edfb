package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/advicetest"
)

var advice = advicetest.Checker{NewRoot: Commands}

// These commands share some code.
const (
	readers    = "book cat conformance console diff export replay show verify" // of capture files
	decoders   = "book cat conformance console export replay show capture import retransmit"
	servers    = "capture retransmit replay"
	webServers = servers + " console demo"
)

// printers names, for a file or a folder, the commands that print its texts. Each of them must accept each flag and key that
// such a text recommends. In "a|b", one of the two is enough. The longest entry applies. A file that is not listed may be printed
// by any command, so it may recommend only the common flags, or a whole `moldtape COMMAND --flag`.
var printers = map[string]string{
	"capture":          "capture",
	"capture/importer": "import", // A reading command adds whoseFlags.
	"capture/repair":   "repair",

	"cmd/internal/bench":                "bench",
	"cmd/internal/cli/capture_files":    readers + " import",
	"cmd/internal/cli/cmd_status":       "status|capture", // It describes a node.
	"cmd/internal/cli/days":             "verify repair",
	"cmd/internal/cli/help":             "|",
	"cmd/internal/cli/inputs":           "book cat conformance console diff export replay show",
	"cmd/internal/cli/ranges":           "export",
	"cmd/internal/cli/source":           readers,
	"cmd/internal/config":               "capture|retransmit|replay|publish|listen", // A fault names the key that the user has set.
	"cmd/internal/config/generate":      "config|capture",                           // It writes the file of a capture.
	"cmd/internal/config/http":          webServers,
	"cmd/internal/config/requests":      "capture",
	"cmd/internal/config/schema":        decoders,
	"cmd/internal/config/service_check": servers,
	"cmd/internal/explain":              "verify repair show console capture",
	"cmd/internal/httpd":                webServers,
	"cmd/internal/httpd/console":        "capture",
	"cmd/internal/httpd/metrics":        "capture",
	"cmd/internal/httpd/moment":         "capture retransmit console demo",
	"cmd/internal/httpd/days":           "capture console",
	"cmd/internal/node":                 servers,
	"cmd/internal/node/listen":          "capture retransmit",
	"cmd/internal/node/replay":          "replay",
	"cmd/internal/node/serve":           "retransmit",

	"moldcast/listener":                     "listen",
	"moldcast/publisher":                    "publish",
	"moldcast/transport/capfile/binaryfile": "export listen",
	"moldcast/transport/capfile/framings":   readers + " import bench config",
	"moldcast/transport/dissect":            "import",
	"moldcast/venue/fields":                 decoders,

	"replay":                       "replay",
	"replay/books":                 "book export show console replay conformance retransmit capture import",
	"replay/books/indexer":         "capture",
	"replay/books/keeper":          "capture retransmit import",
	"replay/books/live":            "retransmit",
	"replay/conformance":           "conformance",
	"replay/export":                "export",
	"replay/inspect":               "cat show export replay conformance",
	"replay/moment":                "show console",
	"retransmit":                   servers,
	"store/backup/restore":         "restore",
	"store/backup/restore_log":     "restore",
	"store/backup/restore_sources": "restore",
	"store/bucket/restore":         "restore repair",
	"store/evidence":               "evidence",
	"store/internal/history":       "capture", // The audit log describes it.
	"store/report/forecast":        "capture",
	"store/span":                   "cat show export replay conformance verify",
	"store/retention/release":      "release",
	"store/retention/retention":    "prune",
	"store/userfile":               "export listen snapshot", // The other commands replace their reports.
	"store/userfile/snapshot":      "listen",
}

// printersOf returns the commands that print the texts of a Go file.
func printersOf(file string) []string {
	for name := strings.TrimSuffix(file, ".go"); name != "."; name = path.Dir(name) {
		if list, isListed := printers[name]; isListed {
			return strings.Fields(list)
		}
	}
	if m := regexp.MustCompile(`^cmd/internal/cli/cmd_([a-z]+)`).FindStringSubmatch(file); m != nil {
		return m[1:]
	}
	return []string{"version"} // It has only the common flags and keys.
}

// eachShippedFile visits the files of the repository whose names match, except for tests and their tools.
func eachShippedFile(t *testing.T, pattern string, visit func(name, content string)) {
	repository := os.DirFS("../../..")
	wanted, forTests := regexp.MustCompile(pattern), regexp.MustCompile(`^\.\w|test(data)?$|_test\.|^cmd/internal/(bench/peers|genman)$`)
	visited := 0
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && forTests.MatchString(name):
			return fs.SkipDir
		case entry.IsDir() || forTests.MatchString(name) || !wanted.MatchString(name):
			return nil
		}
		content, err := fs.ReadFile(repository, name)
		visit(name, string(content))
		visited++
		return err
	})
	if err != nil || visited == 0 {
		t.Fatalf("%d files match %s: %v", visited, pattern, err)
	}
}

// textOf returns a string literal, or a sum of strings with X in place of each part that is no literal.
func textOf(n ast.Node) (text string, isText bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, n.Kind == token.STRING && err == nil
	case *ast.BinaryExpr:
		left, isLeftText := textOf(n.X)
		right, isRightText := textOf(n.Y)
		if n.Op == token.ADD && (isLeftText || isRightText) {
			return left + right, true
		}
	}
	return "X", false
}

func TestEachAdviceInTheGoSourceIsAccepted(t *testing.T) {
	help := regexp.MustCompile(`^name:.* help:(".*")$`)
	eachShippedFile(t, `\.go$`, func(name, content string) {
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, name, content, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			text, isText := textOf(n)
			if m := help.FindStringSubmatch(text); m != nil {
				text, _ = strconv.Unquote(m[1])
			}
			if !isText || !advicetest.MayAdvise(text) {
				return true
			}
			for _, commands := range printersOf(name) {
				for _, fault := range advice.Text(text, strings.Split(commands, "|")...) {
					t.Errorf("%v: %s", positions.Position(n.Pos()), fault)
				}
			}
			return false
		})
	})
}

func TestEachAdviceOfTheConsoleAndThePackagesIsAccepted(t *testing.T) {
	comment := regexp.MustCompile(`(?m)^\s*(//|/?\*).*`)
	call := regexp.MustCompile(`\bcommand\('(\w+)'([^)]*)\)`) // The console builds a command line with this function.
	literal := regexp.MustCompile("'[^'\n]*'|`[^`\n]*`")
	styleVariable := regexp.MustCompile(`var\(--|--[a-z-]+: `)
	check := func(name, text string) {
		for line := range strings.Lines(text) {
			if !advicetest.MayAdvise(line) {
				continue
			}
			for _, fault := range advice.Text(line, "capture", "status") {
				t.Errorf("%s: %s", name, fault)
			}
		}
	}
	eachShippedFile(t, `^cmd/internal/httpd/static/.*\.js$`, func(name, content string) {
		content = comment.ReplaceAllString(content, "")
		for _, m := range call.FindAllStringSubmatch(content, -1) {
			check(name, "moldtape "+m[1]+strings.NewReplacer("'", "", ",", "").Replace(m[2]))
		}
		for _, text := range literal.FindAllString(call.ReplaceAllString(content, ""), -1) {
			if !styleVariable.MatchString(text) {
				check(name, text[1:len(text)-1])
			}
		}
	})
	eachShippedFile(t, `^cmd/moldtape/package/(scripts/|.*\.(yaml|json|service)$)|^cmd/internal/config/example.yaml`, func(name, content string) {
		check(name, content)
	})
}

func TestWrongAdviceIsFound(t *testing.T) {
	for text, isWrong := range map[string]bool{
		"give the capture --bucket":                    true,
		"check --line":                                 true,
		"add it to http_hosts":                         true,
		"set the key http_host":                        true,
		"add --set mtu=9000":                           true,
		"run `moldtape mend`":                          true,
		"run `moldtape evidence seal`":                 true,
		"run `moldtape prune --keep soon`":             true,
		"next: moldtape repair DAY --source SOURCE":    true,
		"run `moldtape console --set mtu=9000`":        true,
		"run `moldtape capture --set mtu=jumbo`":       true,
		"check --archive, and add --strict":            false,
		"run `moldtape prune --keep 30d`, or --before": false,
		"set the key hours; use `ssh --version`":       false,
	} {
		if faults := advice.Text(text, "verify"); !advicetest.MayAdvise(text) || (len(faults) > 0) != isWrong {
			t.Errorf("%q has the faults %q", text, faults)
		}
	}
}
