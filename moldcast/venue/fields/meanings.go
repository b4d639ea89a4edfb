package fields

import "cmp"

// A meaning is what a Selector has learned about one key. Most messages name no symbol, but only a key: a number such as a
// locate code or an order id, which an earlier message has tied to a symbol. A meaning is replaced and never modified,
// because messages that wait to be printed still point to it.
type meaning struct {
	symbol      string
	decimals    int // of the symbol's prices, if hasDecimals
	hasDecimals bool
	selected    bool // The user has selected the symbol.
}

// noMeaning is the meaning of an unknown key.
var noMeaning = &meaning{}

const (
	// maxKeys bounds the memory of one meanings to about 150 MB. When it is full, its map is emptied. One sequence of Cboe's
	// feed has far fewer open orders and trades.
	maxKeys    = 1 << 21
	recentKeys = 1 << 14 // the size of the cache
)

// meanings maps the keys of one kind, such as order ids, to their meanings.
type meanings struct {
	all map[uint64]*meaning
	// recent is a direct-mapped cache, because lookups in the map would take a third of the time of a search in ITCH. It
	// is nil until the first set, because the detection of a protocol creates dozens of selectors.
	recent *[recentKeys]cachedMeaning
}

type cachedMeaning struct {
	id      uint64
	meaning *meaning
}

func (ms *meanings) get(id uint64) *meaning {
	if ms.recent == nil {
		return noMeaning
	}
	b := &ms.recent[id%recentKeys]
	if b.id != id {
		*b = cachedMeaning{id, ms.all[id]}
	}
	return cmp.Or(b.meaning, noMeaning)
}

func (ms *meanings) set(id uint64, m *meaning) {
	if ms.recent == nil {
		ms.recent = new([recentKeys]cachedMeaning)
	}
	if len(ms.all) >= maxKeys {
		clear(ms.all)
	}
	ms.all[id] = m
	ms.recent[id%recentKeys] = cachedMeaning{id, m}
}

func (ms *meanings) forget(id uint64) {
	delete(ms.all, id)
	if ms.recent != nil {
		ms.recent[id%recentKeys] = cachedMeaning{id, nil}
	}
}
