package fields

import "cmp"

// A meaning is what a key stands for. It never changes, because printers share it.
type meaning struct {
	symbol                string
	decimals              int
	hasDecimals, selected bool
}

var noMeaning = &meaning{}

const (
	// maxKeys bounds the memory of a space to about 150 MB. When it is full, all its keys become
	// unknown. A unit of Cboe has far fewer open orders and trades.
	maxKeys    = 1 << 21
	recentKeys = 1 << 14
)

// meanings are those of the keys of one space.
type meanings struct {
	all map[uint64]*meaning
	// recent is a cache, because a look into the map would take a third of the time of a search in ITCH.
	// It is nil until the first set, because the detection of a protocol creates dozens of selectors.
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
