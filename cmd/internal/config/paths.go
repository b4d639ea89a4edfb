package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// isPath reports whether the field names a file or a folder.
func (f Field) isPath() bool { return f.Type() == "FILE" || f.Type() == "DIR" }

// expandHome reads ~ as a shell does, because none has seen a path in a file, in a variable of a service, or after --flag=.
// It refuses the other forms that only a shell knows. Each would else create a folder with that odd name.
func expandHome(path string) (string, error) {
	first, rest, hasFolder := strings.Cut(path, "/")
	isForShell := hasFolder && (strings.HasPrefix(first, "$") || strings.HasPrefix(first, "~"))
	if first != "~" && isForShell {
		return "", errors.New("only ~/ is expanded; want the whole path, or ./ before a folder that has such a name")
	}
	if first != "~" {
		return path, nil
	}
	if _, err := os.Lstat(path); err == nil {
		return "", errors.New("that also exists below a folder with the name ~; want the whole path of the one that you mean")
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("%w; want the whole path", err)
	}
	return home + string(filepath.Separator) + rest, nil
}

// InputFiles returns the files that the keys name for reading.
func (c *Config) InputFiles() (files []string) {
	keys := c.AllKeys()
	for i := range c.Listed {
		keys = append(keys, c.Listed[i].Keys()...)
	}
	for _, f := range slices.DeleteFunc(keys, func(f Field) bool { return f.Type() != "FILE" || f.Name == "impair_log" }) {
		switch v := f.Value().(type) {
		case string:
			files = append(files, v)
		case []string:
			files = append(files, v...)
		}
	}
	return files
}
