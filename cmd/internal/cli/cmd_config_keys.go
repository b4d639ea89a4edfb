package cli

import (
	"cmp"
	"io"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// keyInfo is an element of "config keys --json".
type keyInfo struct {
	Key      string   `json:"key"`
	Type     string   `json:"type"`
	Default  string   `json:"default"`
	Help     string   `json:"help"`
	Section  string   `json:"section"`
	Commands []string `json:"commands"` // empty for all
}

func listKeys() (keys []keyInfo) {
	for _, f := range config.New().AllKeys() {
		kind := f.Type()
		if f.IsList() {
			kind = "list of " + kind
		}
		keys = append(keys, keyInfo{f.Name, kind, f.Default, f.Help, f.Section, append([]string{}, f.Commands...)})
	}
	return keys
}

// configKeys is "moldtape config keys". The list comes from the tags of config.Config, so it cannot miss a key.
func configKeys(e *env) error {
	keys := listKeys()
	return e.printResult(keys, func(w io.Writer) {
		for i, k := range keys {
			if i == 0 || k.Section != keys[i-1].Section {
				term.Fprintf(w, "\n%s\n", strings.Replace(k.Section, "Channel", "Channel (in a file: below defaults or channels)", 1))
			}
			term.Fprintf(w, "  %-18s  %s; for %s\n      %s\n",
				k.Key, strings.TrimSuffix(k.Type+", default "+k.Default, ", default "), cmp.Or(strings.Join(k.Commands, ", "), "all commands"), k.Help)
		}
	})
}
