package bucket

import (
	"path"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A scope limits a catalog to Options.Names. The zero value includes everything.
type scope struct {
	names   []string
	skipped map[string]bool // the directories of the parts whose seals are not read
}

func (s scope) shows(r store.Ref) bool {
	return s.names == nil || slices.ContainsFunc(s.names, func(name string) bool { return mayMean(name, r) })
}

// scopeOf returns the scope for the keys of all segments.
func (c *catalog) scopeOf(keys []string) scope {
	names := c.client.opts.Names
	if len(names) == 0 {
		return scope{}
	}
	refs := map[string]store.Ref{} // by directory
	skipped := map[string]bool{}
	for _, key := range keys {
		k, _ := parseKey(key)
		refs[path.Dir(key)] = k.ref
		skipped[path.Dir(key)] = true
	}
	for _, name := range names {
		isFound := false
		for dir, ref := range refs {
			if mayMean(name, ref) {
				isFound = true
				delete(skipped, dir)
			}
		}
		if !isFound {
			return scope{} // The error then lists what the bucket has.
		}
	}
	return scope{names, skipped}
}

// mayMean ignores the take, because that is known only after the parts are joined.
func mayMean(name string, r store.Ref) bool {
	named, ok := disk.ParseSession(r.Channel, strings.TrimPrefix(name, r.Channel+"/"))
	return ok && named.Session == r.Session
}
