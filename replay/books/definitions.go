package books

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// CME's incremental feed has the definitions only at the start of its week. After a late join or a reset,
// they come from the definition loops in the archive, or from the previous recording.
// A security id is unique across all channels.

const (
	maxDefinitions = 1 << 20 // bounds the memory; the books of further ones note that they have none
	maxLoopAge     = 7 * day // The venue uses the ids of expired instruments again.
	keptCatalogues = 8
)

type definitions map[int32]mdp.Definition

// A catalogueKey names the end of a day in UTC, so that the channels of a plant share a catalogue.
type catalogueKey struct {
	archive *store.Archive
	at      moldcast.Stamp
}

// A catalogue has one round of each definition loop. It is safe for concurrent use.
type catalogue struct {
	catalogueKey
	mu        sync.Mutex
	found     definitions // is replaced, and never changed
	refreshAt time.Time
}

// current reads the loops again from time to time, because a capture may have just begun to record them.
func (c *catalogue) current(p *fields.Protocol) definitions {
	const leastPause, pausePerWork = 5 * time.Second, 50
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); began.After(c.refreshAt) {
		c.found = c.read(mdp.NewParser(p))
		c.refreshAt = began.Add(max(leastPause, pausePerWork*time.Since(began)))
	}
	return c.found
}

// read uses the nearest recording of each loop. It skips what it cannot read; `moldtape verify` reports that.
func (c *catalogue) read(parser *mdp.Parser) definitions {
	distance := func(i store.Info) moldcast.Stamp {
		return max(0, firstTime(i)-c.at, c.at-lastTime(i))
	}
	all, _ := c.archive.Load(store.Query{NeedsView: store.NeedsNoView})
	loops := slices.DeleteFunc(all.Infos(), func(i store.Info) bool { return i.LoopOf != feed.CMEName || distance(i) > maxLoopAge })
	slices.SortStableFunc(loops, func(a, b store.Info) int { return cmp.Compare(distance(a), distance(b)) })
	found := definitions{}
	isRead := map[string]bool{}
	for _, i := range loops {
		if !isRead[i.BaseChannel()] && len(found) < maxDefinitions {
			loop, err := c.archive.LoadOne(i.Ref(), store.FilesOnly)
			if err != nil {
				continue
			}
			round, total := roundAt(loop, c.at, parser)
			isRead[i.BaseChannel()] = len(round) >= total
			maps.DeleteFunc(round, func(id int32, _ mdp.Definition) bool { return found[id].Message != nil }) // The nearer one holds.
			maps.Copy(found, round)
		}
	}
	return found
}

// roundAt returns the definitions of a loop near a time, and how many the venue has.
func roundAt(loop *store.View, at moldcast.Stamp, parser *mdp.Parser) (round definitions, total int) {
	round = definitions{}
	near, _ := span.SeqAt(loop, 0, at)
	var m mdp.Message
	read := func(packets moldcast.Seq) {
		for pieces := range loop.Scan(near-min(near, packets)).HeldBelow(context.Background(), near+packets) {
			for _, p := range pieces {
				for parser.Begin(p.Msgs.Next()); parser.HasMore(); {
					parser.Next(&m)
					if m.IsDefinition() {
						d := m.Definition()
						round[d.ID] = d
						total = min(m.Total(), mdp.MaxInstruments)
					}
				}
			}
			if len(round) >= max(total, 1) {
				return
			}
		}
	}
	read(fields.SampleSize)       // That shows the total.
	read(2 * moldcast.Seq(total)) // A packet that one round has lost is in the next.
	return round, total
}

// A directory has the definitions that the books of one recording use.
type directory struct {
	sources   []func() definitions // each is read once, and only if the earlier ones lack an instrument
	inherited func() definitions   // the last of them
	newest    func() definitions   // of the loops, as they are now
	lacking   map[int32]bool
}

func (o *Opener) directoryOf(v *store.View, p *fields.Protocol) directory {
	first := firstTime(v.Info())
	oldest := func() definitions { return o.catalogueAt(v.Archive(), first).current(p) }
	d := directory{lacking: map[int32]bool{}}
	d.newest = func() definitions { return o.catalogueAt(v.Archive(), v.Activity().LastTime).current(p) }
	d.inherited = sync.OnceValue(func() definitions { return o.inherit(v) })
	d.sources = []func() definitions{sync.OnceValue(oldest), sync.OnceValue(d.newest), d.inherited}
	return d
}

func (o *Opener) catalogueAt(a *store.Archive, t moldcast.Stamp) *catalogue {
	fresh := &catalogue{catalogueKey: catalogueKey{a, (t/day + 1) * day}}
	known, _, _ := o.catalogues.PeekOrAdd(fresh.catalogueKey, fresh)
	return cmp.Or(known, fresh)
}

// inherit returns the definitions of the channel's earlier recordings in the same week. After an error,
// it returns fewer, and the books note that.
func (o *Opener) inherit(v *store.View) definitions {
	const week, saturdayNoon = 7 * day, 2*day + day/2 // The year 1970 began on a Thursday.
	found := definitions{}
	began := firstTime(v.Info())
	weekBegan := began - (began-saturdayNoon)%week
	all, _ := v.Archive().Load(store.Query{NeedsView: store.NeedsNoView})
	earlier := slices.DeleteFunc(all.Infos(), func(i store.Info) bool {
		return i.Channel != v.Ref().Channel || firstTime(i) < weekBegan || firstTime(i) >= began
	})
	if len(earlier) == 0 {
		return found
	}
	previous, err := v.Archive().LoadOne(earlier[len(earlier)-1].Ref(), store.FilesOnly)
	if err != nil {
		return found
	}
	rec, err := o.Open(previous)
	if err != nil || !rec.cfg.IsCME() {
		return found
	}
	books, _, err := rec.booksAt(context.Background(), 0)
	if err != nil {
		return found
	}
	found = rec.directory.inherited()
	for _, s := range books.Image(0, 0).Instruments {
		found[s.ID] = s.Definition
	}
	return found
}

func (d directory) lookup(id int32) (mdp.Definition, bool) {
	for _, source := range d.sources {
		if found := source()[id]; found.Message != nil {
			return found, true
		}
	}
	d.lacking[id] = true
	return mdp.Definition{}, false
}

// isOutdated reports whether a definition that the books lack has been recorded since.
func (d directory) isOutdated() bool {
	for id := range d.lacking {
		if _, exists := d.newest()[id]; exists {
			return true
		}
	}
	return false
}
