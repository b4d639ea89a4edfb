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

// A scope has the sessions that a reader of a bucket leaves out. Its keys have only the channel and the session (nameOf).
//
// Opening a bucket costs one request for the seal of each segment, and after years there are very many. A command that names
// its recordings (Options.Names) needs only a few of them. The scope hides the others before any seal is read. It may show more
// than the names select, but never less.
type scope map[store.Ref]bool

func (s scope) shows(r store.Ref) bool { return !s[nameOf(r)] }

// scopeOf returns the sessions that none of Options.Names can mean. The backend, which presents the bucket as an archive, calls
// it with the parts of a listing. A part is one node's copy of a recording, in the directory NODE/CHANNEL/SESSION@TAKE. The map
// void has the directories of the parts that belong to no date, such as deleted ones.
//
// For a date, scopeOf uses the times in the nodes' audit logs (part.times), so it reads no seal, which is the object that
// describes a segment. If a name selects nothing, it hides nothing, because that may be the name of a channel.
func (c *backend) scopeOf(parts map[string]*part, void map[string]bool) scope {
	times := map[store.Ref]store.Times{}
	hidden := scope{}
	names := c.client.opts.Names
	for _, p := range parts {
		if !void[p.dir] {
			times[p.onNode()] = p.times
		}
		hidden[nameOf(p.ref)] = len(names) > 0 // Without names, the caller wants everything.
	}
	// Nodes may have given one session different names, its aliases. All are shown together, or some legal holds would be
	// missed. aliases maps all names of a session to the same one.
	aliases := aliasesOf(slices.Collect(maps.Values(parts)))
	shown := map[store.Ref]bool{} // by alias
	for _, name := range names {
		isSelected := func(p *part) bool { return mayMean(name, p.ref) }
		if store.MeansTime(name) {
			// A name such as a date selects the recordings of its period, and their neighbours before and after it.
			near := store.Near(times, periodOf(name, c.archive.Now()))
			isSelected = func(p *part) bool { return near[p.onNode()] || void[p.dir] || mayMean(name, p.ref) }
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

// onNode names a part as if each node had its own channels. So the neighbours of a date are found for each node.
func (p *part) onNode() store.Ref {
	return store.Ref{Channel: path.Dir(p.dir), Session: p.ref.Session, Take: p.ref.Take}
}

// periodOf returns a period that encloses all times which a name such as a date may mean. It is generous, because the zone and
// the trading hours are not known yet: a zone shifts a date, and hours that pass midnight begin on the day before.
func periodOf(name string, now time.Time) store.Times {
	if _, word := store.SplitName(name); word == "latest" {
		return store.Times{To: store.Forever}
	}
	dates, _ := store.DatesIn(name, now) // The selection reports the error.
	if len(dates) == 0 {
		// A name such as "yesterday" means a recent trading day, and the market may have been closed since.
		const longestClosure = 14 // days
		return store.Times{From: moldcast.StampOf(now.AddDate(0, 0, -longestClosure)), To: store.Forever}
	}
	const (
		before = (24 + 14) * time.Hour // the day before, in the zone that is furthest ahead of UTC
		after  = (24 + 12) * time.Hour // the day itself, in the zone that is furthest behind
	)
	first, _ := time.Parse(time.DateOnly, dates[0])
	last, _ := time.Parse(time.DateOnly, dates[len(dates)-1])
	return store.Times{From: moldcast.StampOf(first.Add(-before)), To: moldcast.StampOf(last.Add(after))}
}

// mayMean reports whether a name may select a recording. It ignores the take, because that is known only after the parts are
// joined.
func mayMean(name string, r store.Ref) bool {
	named, ok := disk.ParseSession(r.Channel, strings.TrimPrefix(name, r.Channel+"/"))
	return ok && named.Session == r.Session
}
