package capture

import (
	"context"
	"time"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

const (
	straysEvery = 5 * time.Second // between two looks at the counters of the channels

	// After a new stray, each of the first straysRounds looks compares the strays. Later, only one in straysRounds does.
	straysRounds = 6
)

// SettleStrays ends the doubts about strays as soon as takes hold the same bytes, until ctx is done. It reads the archive only at
// its start, after a new stray, and while a doubt of the last day remains.
func (cs Channels) SettleStrays(ctx context.Context, archive *store.Archive, dial remote.Dialer) {
	var counted uint64
	remains := true
	for rounds := 0; len(cs) > 0 && mcast.Sleep(ctx, straysEvery) == nil; rounds++ {
		if total := cs.countStrays(); total != counted {
			counted = total
			remains = true
			rounds = 0
		}
		if remains && (rounds < straysRounds || rounds%straysRounds == 0) {
			// After an error, the doubt stays open, and so fails its date. The next round tries again.
			remains, _ = repair.SettleStrays(ctx, archive, dial, store.Query{From: cs[0].clock.Wall() - oneDay})
		}
	}
}

func (cs Channels) countStrays() (total uint64) {
	for _, c := range cs {
		total += c.strays.Load()
	}
	return total
}
