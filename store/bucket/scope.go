package bucket

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A scope limits a catalog to some names; see Options.Names. Without any, it includes everything.
type scope []string

func (s scope) shows(r store.Ref) bool {
	return len(s) == 0 || slices.ContainsFunc(s, func(name string) bool { return mayMean(name, r) })
}

// scopeOf includes everything unless each name has a segment. Such a name may be a date, or
// else its error lists what the bucket has.
func scopeOf(names []string, segments map[string]parsedKey) scope {
	all := slices.Collect(maps.Values(segments))
	for _, name := range names {
		if !slices.ContainsFunc(all, func(k parsedKey) bool { return mayMean(name, k.ref) }) {
			return nil
		}
	}
	return names
}

// mayMean ignores the take, because that is known only after the parts are joined.
func mayMean(name string, r store.Ref) bool {
	named, ok := disk.ParseSession(r.Channel, strings.TrimPrefix(name, r.Channel+"/"))
	return ok && named.Session == r.Session
}
