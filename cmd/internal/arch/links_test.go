package arch

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	link        = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\pL\pN_ -]`)
)

func TestLinksInGuidesResolve(t *testing.T) {
	hidden := []string{".github/CONTRIBUTING.md", ".github/SECURITY.md"}
	for _, name := range append(repositoryFiles(t, ".md"), hidden...) {
		for _, err := range brokenLinks(os.DirFS(repository), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	files := fstest.MapFS{"b/README.md": {Data: []byte("# What's `new`?\n## Keys\n## Keys\n```sh\n# comment\n```\n")}}
	for target, want := range map[string]int{
		"../b":                     0,
		"../b/README.md#whats-new": 0,
		"../b/README.md#keys-1":    0,
		"#own":                     0,
		"https://example.org/a#b":  0,
		"../c":                     1,
		"../../b":                  1,
		"../b/README.md#comment":   1,
		"#keys":                    1,
	} {
		files["a/README.md"] = &fstest.MapFile{Data: []byte("# Own\nSee [this](" + target + ").\n")}
		if got := brokenLinks(files, "a/README.md"); len(got) != want {
			t.Errorf("%s: got %v, want %d errors", target, got, want)
		}
	}
}

// brokenLinks returns an error for each relative link of a Markdown file that leads nowhere.
func brokenLinks(files fs.FS, name string) (broken []error) {
	text, err := readProse(files, name)
	if err != nil {
		return []error{err}
	}
	for _, match := range link.FindAllStringSubmatch(text, -1) {
		if err := follow(files, name, match[1]); err != nil {
			broken = append(broken, fmt.Errorf("the link to %s leads nowhere: %w", match[1], err))
		}
	}
	return broken
}

// follow checks that a link in the file from leads to a file, and to a heading if it names one.
func follow(files fs.FS, from, target string) error {
	if strings.Contains(target, ":") {
		return nil // It leaves the repository.
	}
	relative, anchor, hasAnchor := strings.Cut(target, "#")
	name := from
	if relative != "" {
		name = path.Join(path.Dir(from), relative)
	}
	if !hasAnchor {
		_, err := fs.Stat(files, name)
		return err
	}
	text, err := readProse(files, name)
	if err != nil {
		return err
	}
	if !slices.Contains(anchorsOf(text), anchor) {
		return fmt.Errorf("%s has no such heading", name)
	}
	return nil
}

// readProse returns a Markdown file without its blocks of code.
func readProse(files fs.FS, name string) (string, error) {
	text, err := fs.ReadFile(files, name)
	return codeBlock.ReplaceAllString(string(text), ""), err
}

// anchorsOf returns the anchors of all headings. Repeated headings are numbered.
func anchorsOf(text string) (anchors []string) {
	seen := map[string]int{}
	for _, match := range heading.FindAllStringSubmatch(text, -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(match[1]), "")
		anchor := strings.ReplaceAll(words, " ", "-")
		if n := seen[anchor]; n > 0 {
			anchors = append(anchors, fmt.Sprint(anchor, "-", n))
		} else {
			anchors = append(anchors, anchor)
		}
		seen[anchor]++
	}
	return anchors
}
