package books

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/store"
)

// CME's incremental feed has the definitions only at the start of its week. After a late join,
// they come from the definition loops in the archive. A security id is unique across all channels.

const (
	maxDefinitions = 1 << 20 // A book notes if it has none.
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
	all, _ := store.Survey(c.archive, store.NoOutline)
	loops := slices.DeleteFunc(all.Infos(), func(i store.Info) bool { return i.LoopOf != feed.CMEName || distance(i) > maxLoopAge })
	slices.SortStableFunc(loops, func(a, b store.Info) int { return cmp.Compare(distance(a), distance(b)) })
	found := definitions{}
	isRead := map[string]bool{}
	for _, i := range loops {
		if !isRead[i.BaseChannel()] && len(found) < maxDefinitions {
			round, total := roundAt(c.archive.Loaded(i.Ref()), c.at, parser)
			isRead[i.BaseChannel()] = len(round) >= total
			maps.Copy(found, round)
		}
	}
	return found
}

// roundAt returns the definitions of a loop near a time, and how many the venue has.
func roundAt(loop *store.View, at moldcast.Stamp, parser *mdp.Parser) (round definitions, total int) {
	round = definitions{}
	near, _ := store.SeqAt(loop, 0, at)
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
	current func() definitions
	used    func() definitions // the result of the first call of current
	lacking map[int32]bool
}

func newDirectory(c *catalogue, p *fields.Protocol) directory {
	current := func() definitions { return c.current(p) }
	return directory{current, sync.OnceValue(current), map[int32]bool{}}
}

func (d directory) lookup(id int32) (mdp.Definition, bool) {
	found, exists := d.used()[id]
	if !exists {
		d.lacking[id] = true
	}
	return found, exists
}

// isOutdated reports whether a definition that the books lack has been recorded since.
func (d directory) isOutdated() bool {
	for id := range d.lacking {
		if _, exists := d.current()[id]; exists {
			return true
		}
	}
	return false
}

// idOf returns the security id of a symbol, or "".
func (d directory) idOf(symbol string) string {
	for id, definition := range d.used() {
		if definition.Symbol == symbol {
			return strconv.Itoa(int(id))
		}
	}
	return ""
}
