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

// This file finds the definitions of CME's instruments. A definition gives the symbol of a security id, the depth of its
// book and the scale of its prices.
//
// CME's incremental feed sends the definitions only at the start of its week, so a recording that began later lacks them.
// They are then taken from a recorded definition loop, which is a separate feed that repeats all definitions in rounds, or
// else from the channel's previous recording. A security id is unique across all channels, so every loop may be searched.

const (
	maxDefinitions = 1 << 20 // bounds the memory; a further instrument gets a book without a definition
	maxLoopAge     = 7 * day // An older loop may be wrong, because the venue reuses the ids of expired instruments.
	keptLoopDays   = 8       // for how many days an Opener caches the definitions of the loops
)

// definitions are keyed by the security id.
type definitions map[int32]mdp.Definition

// A loopDay names the end of a day in UTC. All channels of an archive share the definitions of that day.
type loopDay struct {
	archive *store.Archive
	at      moldcast.Stamp
}

// loopDefinitions caches one round of each recorded definition loop near a day. It is safe for concurrent use.
type loopDefinitions struct {
	loopDay
	mu        sync.Mutex
	found     definitions // It is replaced as a whole and never changed, so callers may keep it.
	refreshAt time.Time
}

// current returns the definitions. It reads the loops again from time to time, because a capture may have just begun to
// record them. The pause grows with the duration of a read, so that reading takes at most 2 % of the time.
func (c *loopDefinitions) current(p *fields.Protocol) definitions {
	const leastPause, pausePerWork = 5 * time.Second, 50
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); began.After(c.refreshAt) {
		c.found = c.read(mdp.NewParser(p))
		c.refreshAt = began.Add(max(leastPause, pausePerWork*time.Since(began)))
	}
	return c.found
}

// read collects the definitions from the recordings of each loop, the nearest in time first, until it has a whole round of
// that loop. It skips what it cannot read; `moldtape verify` reports that.
func (c *loopDefinitions) read(parser *mdp.Parser) definitions {
	distance := func(i store.Info) moldcast.Stamp {
		return max(0, firstTime(i)-c.at, c.at-lastTime(i))
	}
	// This query lists the Info of all recordings, and loads as few of them as it can. Only the chosen loops are then loaded,
	// without the audit log (FilesOnly).
	all, _ := c.archive.Load(store.Query{NeedsView: store.NeedsNoView})
	loops := slices.DeleteFunc(all.Infos(), func(i store.Info) bool { return i.LoopOf != feed.CMEName || distance(i) > maxLoopAge })
	slices.SortStableFunc(loops, func(a, b store.Info) int { return cmp.Compare(distance(a), distance(b)) })
	found := definitions{}
	isRead := map[string]bool{} // the loops, by their channel, of which a whole round was found
	for _, i := range loops {
		if !isRead[i.BaseChannel()] && len(found) < maxDefinitions {
			loop, err := c.archive.LoadOne(i.Ref(), store.FilesOnly)
			if err != nil {
				continue
			}
			round, total := roundAt(loop, c.at, parser)
			isRead[i.BaseChannel()] = len(round) >= total
			maps.DeleteFunc(round, func(id int32, _ mdp.Definition) bool { return found[id].Message != nil }) // The nearer loop wins.
			maps.Copy(found, round)
		}
	}
	return found
}

// roundAt returns the definitions of a loop near a time, and how many the venue has.
func roundAt(loop *store.View, at moldcast.Stamp, parser *mdp.Parser) (round definitions, total int) {
	round = definitions{}
	near, _ := span.SeqAt(loop, 0, at) // the first packet at or after that time
	var m mdp.Message
	// read collects definitions from so many packets on both sides of near, until the round is complete.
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
	read(fields.SampleSize)       // Any definition says how many there are in total.
	read(2 * moldcast.Seq(total)) // A packet that one round has lost is in the next.
	return round, total
}

// A definitionFinder looks up the definitions that the messages of one recording lack.
type definitionFinder struct {
	sources   []func() definitions // in the order of preference; each is read once, and only if the earlier ones lack an instrument
	inherited func() definitions   // from the channel's earlier recordings; it is the last of the sources
	newest    func() definitions   // from the loops near the newest message; unlike sources, it sees what is recorded later
	lacking   map[int32]bool       // the ids that no source had
}

// newDefinitionFinder prefers the loops near the beginning of a recording, then those near its newest message, and then the
// channel's earlier recordings.
func (o *Opener) newDefinitionFinder(v *store.View, p *fields.Protocol) definitionFinder {
	first := firstTime(v.Info())
	oldest := func() definitions { return o.loopsAt(v.Archive(), first).current(p) }
	d := definitionFinder{lacking: map[int32]bool{}}
	d.newest = func() definitions { return o.loopsAt(v.Archive(), v.Activity().LastTime).current(p) }
	d.inherited = sync.OnceValue(func() definitions { return o.inherit(v) })
	d.sources = []func() definitions{sync.OnceValue(oldest), sync.OnceValue(d.newest), d.inherited}
	return d
}

// loopsAt returns the cache of definitions for the day of t.
func (o *Opener) loopsAt(a *store.Archive, t moldcast.Stamp) *loopDefinitions {
	endOfDay := (t/day + 1) * day
	fresh := &loopDefinitions{loopDay: loopDay{a, endOfDay}}
	known, _, _ := o.loops.PeekOrAdd(fresh.loopDay, fresh)
	return cmp.Or(known, fresh)
}

// inherit returns the definitions of the channel's earlier recordings in the same week. It builds the books of the previous
// recording, which inherits from its predecessor in turn. After an error it returns fewer definitions, and the books then
// report that they lack one.
func (o *Opener) inherit(v *store.View) definitions {
	const week, saturdayNoon = 7 * day, 2*day + day/2 // The year 1970 began on a Thursday.
	found := definitions{}
	began := firstTime(v.Info())
	weekBegan := began - (began-saturdayNoon)%week // CME's week begins after Saturday noon.
	// As in loopDefinitions.read, the query only needs to list the Info of all recordings.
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
	books, _, err := rec.booksAt(context.Background(), 0) // The time 0 means the end.
	if err != nil {
		return found
	}
	found = rec.definitions.inherited()
	for _, s := range books.Image(0, 0).Instruments { // The arguments only label the image with a number and a time.
		found[s.ID] = s.Definition
	}
	return found
}

// lookup returns the definition from the first source that has it, or else notes the id as lacking.
func (d definitionFinder) lookup(id int32) (mdp.Definition, bool) {
	for _, source := range d.sources {
		if found := source()[id]; found.Message != nil {
			return found, true
		}
	}
	d.lacking[id] = true
	return mdp.Definition{}, false
}

// isOutdated reports whether a definition that the books lack has been recorded since.
func (d definitionFinder) isOutdated() bool {
	for id := range d.lacking {
		if _, exists := d.newest()[id]; exists {
			return true
		}
	}
	return false
}
