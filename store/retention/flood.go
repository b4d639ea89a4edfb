package retention

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file notices a flood. A test sender on the feed's group can fill MaxBytes within minutes, and retention would then
// delete the venue's days to make room for it.

// floodFactor is how many times larger than the largest earlier date a flood is.
const floodFactor = 5

// growth describes the size of an archive, and how it has come about. Apart from the total, it includes pruned segments.
type growth struct {
	total       uint64 // what MaxBytes limits
	recent      uint64 // of the files whose messages begin between some time and now
	largestDate uint64 // of the other files, by the UTC dates of their messages

	suspect string // the recording with the most recent bytes

	// isNew says that the archive has nothing to compare with: no earlier file, and no second recording of a channel.
	isNew bool
}

// findFlood describes a flood that makes an archive exceed maxBytes, or returns "". It counts what has arrived within a day,
// and after the last wait, so that growth which has been confirmed or waited for does not count again.
func (g *Guard) findFlood(a *store.Archive, maxBytes uint64, log limitsLog) (string, error) {
	since := max(moldcast.StampOf(a.Now().Add(-Patience)), log.waited)
	isRecent := func(x *store.CachedInfo) bool { return moldcast.TimeOrZero(x.LastTime).After(since.Time()) }
	size, err := measureGrowth(a, since, isRecent)
	if err != nil || size.total <= maxBytes {
		return "", err
	}
	// While the limits in force wait, the flood's first hours become an earlier date. That must not end the wait.
	if log.isWaiting(log.inForce) {
		return "a flood has filled the archive, most of all in " + size.suspect, nil
	}
	if size.recent <= maxBytes/2 || size.recent <= floodFactor*g.largestDate {
		return "", nil
	}
	// Only now are the earlier dates needed, for which all recordings must be loaded.
	size, err = measureGrowth(a, since, func(*store.CachedInfo) bool { return true })
	g.largestDate = size.largestDate
	if err != nil || size.isNew || size.recent <= floodFactor*size.largestDate {
		return "", err
	}
	return fmt.Sprintf("a flood has added %s within a day, most of all to %s, and the largest earlier date has %s",
		humanize.IBytes(size.recent), size.suspect, humanize.IBytes(size.largestDate)), nil
}

// measureGrowth measures the recordings that isWanted selects. The others count only for the total.
func measureGrowth(a *store.Archive, since moldcast.Stamp, isWanted func(*store.CachedInfo) bool) (size growth, err error) {
	all, err := a.Load(store.Query{NeedsView: isWanted})
	if err != nil {
		return size, err
	}
	for _, x := range all.Cached {
		size.total += x.OnDisk.Bytes
	}
	var most uint64
	size.suspect = "recordings of an earlier day"
	now := moldcast.StampOf(a.Now())
	dates, channels := map[time.Time]uint64{}, map[string]bool{}
	for _, v := range all.Views {
		channels[v.Ref().Channel] = true
		files := slices.DeleteFunc(slices.Clone(v.Segments()), func(f store.File) bool { return f.State != store.Pruned })
		if v.Activity().Deleted { // A user has deleted it, as one does with a flood.
			files = nil
		}
		for f := range v.Files() {
			size.total += f.Occupied()
			files = append(files, f)
		}
		var recent uint64
		for _, f := range files {
			if first := f.Bounds.From; since <= first && first <= now {
				recent += uint64(f.Size)
			} else if f.Messages > 0 {
				dates[first.Time().Truncate(24*time.Hour)] += uint64(f.Size)
			}
		}
		size.recent += recent
		if recent > most {
			most = recent
			size.suspect = v.Ref().String()
		}
	}
	size.largestDate = slices.Max(slices.AppendSeq([]uint64{0}, maps.Values(dates)))
	size.isNew = len(dates) == 0 && len(channels) == len(all.Views)
	return size, nil
}
