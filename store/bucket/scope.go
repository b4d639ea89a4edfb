package bucket

import (
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A scope has the recordings that a catalog hides, with the take 0; see Options.Names.
type scope map[store.Ref]bool

func (s scope) shows(r store.Ref) bool { return !s[nameOf(r)] }

// scopeOf finds dates with the times in the audit logs, so it reads no seal. It hides
// nothing if a name selects nothing, because that may be the name of a channel.
func (c *backend) scopeOf(parts map[string]*part, void map[string]bool) scope {
	times := map[store.Ref]store.Times{}
	hidden := scope{}
	names := c.client.opts.Names
	for _, p := range parts {
		if !void[p.dir] {
			times[p.onNode()] = p.times
		}
		hidden[nameOf(p.ref)] = len(names) > 0
	}
	aliases := aliasesOf(slices.Collect(maps.Values(parts))) // Half of a recording would hide the holds of the other half.
	shown := map[store.Ref]bool{}                            // by alias
	for _, name := range names {
		isSelected := func(p *part) bool { return mayMean(name, p.ref) }
		if store.MeansTime(name) {
			near := store.Near(times, periodOf(name, c.archive.Now()))
			isSelected = func(p *part) bool { return near[p.onNode()] || void[p.dir] }
		}
		selected := slices.DeleteFunc(slices.Collect(maps.Values(parts)), func(p *part) bool { return !isSelected(p) })
		if len(selected) == 0 {
			return nil
		}
		for _, p := range selected {
			shown[aliases[nameOf(p.ref)]] = true
		}
	}
	maps.DeleteFunc(hidden, func(name store.Ref, isHidden bool) bool { return !isHidden || shown[aliases[name]] })
	return hidden
}

// onNode names a part as if each node had its own channels.
func (p *part) onNode() store.Ref {
	return store.Ref{Channel: path.Dir(p.dir), Session: p.ref.Session, Take: p.ref.Take}
}

// periodOf encloses the time that a name may mean. The zone moves a date, and hours that pass midnight begin on the day before.
func periodOf(name string, now time.Time) store.Times {
	if _, word := store.SplitName(name); word == "latest" {
		return store.Times{To: store.Forever}
	}
	date, err := time.Parse(time.DateOnly, store.DateIn(name))
	if err != nil {
		const longestClosure = 14 // days
		return store.Times{From: moldcast.StampOf(now.AddDate(0, 0, -longestClosure)), To: store.Forever}
	}
	return store.Times{From: moldcast.StampOf(date.Add(-38 * time.Hour)), To: moldcast.StampOf(date.Add(36 * time.Hour))}
}

// mayMean ignores the take, because that is known only after the parts are joined.
func mayMean(name string, r store.Ref) bool {
	named, ok := disk.ParseSession(r.Channel, strings.TrimPrefix(name, r.Channel+"/"))
	return ok && named.Session == r.Session
}
