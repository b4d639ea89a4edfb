package books

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/span"
)

const (
	// keptDays is how many days keep their checkpoints, besides the day of a channel's newest message. So Friday still has
	// them on Monday. The days are those of UTC.
	keptDays = 3
	day      = moldcast.Stamp(24 * time.Hour)

	keepEvery = 15 * time.Second
)

// A Keeper makes the first query of a recent day's books as fast as later ones. Such a query, called a look, needs
// checkpoints (saved books) and a scan of the venue's times, and building those means reading the whole recording. The
// Keeper stores both in advance for the last days, and deletes them for older ones.
//
// It has the books of one recording in memory, and only while it works on that. It only logs its failures, because they
// make looks slower but never wrong. It belongs to one goroutine.
type Keeper struct {
	// Interval is the least number of messages between two checkpoints. Progress is called now and then during the work.
	Interval uint64
	Progress func(done, total uint64)

	opener   *Opener
	archive  *store.Archive
	wants    func(store.Info) bool
	workers  int      // how many cores it may use
	horizons horizons // at the time of the last deletion
	jobs     map[*store.View]*job
}

// A job is the work of a Keeper on one recording.
type job struct {
	indexer          // Its method run opens the books of the recording for a function.
	done    jobState // at the last success
}

// A jobState sums up a recording and its cache. While it stays the same, there is no new work.
type jobState struct {
	steps       uint64 // how far the recording has no pending repairs, in tenths of Keeper.Interval
	fingerprint string // changes when those messages are repaired or replaced
	cached      uint64 // the bytes in the cache, which change if files are deleted
}

// horizons has for each channel the time at which its kept days begin.
type horizons map[string]moldcast.Stamp

// NewKeeper returns a Keeper for the channels whose recordings wants selects.
func NewKeeper(o *Opener, a *store.Archive, wants func(store.Info) bool) *Keeper {
	return &Keeper{Interval: defaultInterval, Progress: func(_, _ uint64) {}, opener: o, archive: a, wants: wants, workers: a.Workers()}
}

// Keep runs a Keeper on one core at a low priority, until ctx is done.
func Keep(ctx context.Context, o *Opener, a *store.Archive, wants func(store.Info) bool) {
	if _, err := a.Disk(); err != nil { // An archive in a bucket has no place for checkpoints.
		a.Options().Log.Warn("the key books has no effect", "err", err)
		return
	}
	k := NewKeeper(o, a, wants)
	k.workers = 1
	store.WithLowPriority(func() {
		for ctx.Err() == nil {
			k.Update(ctx, func(store.Ref) bool { return true })
			_ = mcast.Sleep(ctx, keepEvery) // The loop checks ctx.
		}
	})
}

// Update deletes what is too old, and then prepares the last days of the selected recordings, the newest first.
func (k *Keeper) Update(ctx context.Context, selects func(store.Ref) bool) {
	// NeedsNoView lists all recordings, but opens as few as possible. all.Views still has each one with stored checkpoints or
	// times (a cache). An error is ignored, because the other jobs of the process report it.
	all, _ := k.archive.Load(store.Query{NeedsView: store.NeedsNoView})
	infos := slices.DeleteFunc(all.Infos(), func(i store.Info) bool { return !k.wants(i) })
	k.expire(all.Views, k.horizonsOf(infos))

	infos = slices.DeleteFunc(infos, func(i store.Info) bool { return !selects(i.Ref()) })
	since := k.horizonsOf(infos)
	// A recording that is shorter than one interval needs no checkpoint.
	infos = slices.DeleteFunc(infos, func(i store.Info) bool { return i.Messages <= k.Interval || lastTime(i) < since[i.Channel] })
	slices.SortFunc(infos, func(a, b store.Info) int { return cmp.Compare(lastTime(b), lastTime(a)) })
	earlier := k.jobs
	k.jobs = map[*store.View]*job{}
	for _, i := range infos {
		v := all.View(i.Ref())
		if v == nil {
			v, _ = k.archive.LoadOne(i.Ref(), store.FilesOnly) // k.update reports a recording that cannot be read.
		}
		if v == nil {
			continue // It was deleted meanwhile.
		}
		j := earlier[v]
		if j == nil {
			j = &job{opener: k.opener, view: v}
		}
		k.jobs[v] = j
		err := k.update(ctx, j, since[i.Channel])
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, ErrNoBooks) {
			k.archive.Options().Log.Warn("checkpoints are missing, so order books open slowly", "recording", v.Ref().String(), "err", err)
		}
	}
}

func firstTime(i store.Info) moldcast.Stamp {
	return moldcast.StampOf(moldcast.TimeOrZero(i.FirstTime))
}
func lastTime(i store.Info) moldcast.Stamp { return moldcast.StampOf(moldcast.TimeOrZero(i.LastTime)) }

// horizonsOf counts keptDays back from the newest message of each channel.
func (k *Keeper) horizonsOf(infos []store.Info) horizons {
	now := moldcast.StampOf(k.archive.Now()) // A time in the future must not make today old.
	found := horizons{}
	for _, i := range infos {
		found[i.Channel] = max(found[i.Channel], (min(lastTime(i), now)/day-keptDays)*day)
	}
	return found
}

// expire deletes the cache of the days before the current horizons. It does so only when a channel's horizon has moved,
// which is once a day. Until then, what a look at an old day has stored stays available.
func (k *Keeper) expire(views []*store.View, current horizons) {
	for _, v := range views {
		channel := v.Ref().Channel
		if current[channel] > k.horizons[channel] {
			_ = cache.RemoveUpTo(v, lastExpired(v, current[channel])) // A user who may not delete cannot store either.
		}
	}
	k.horizons = current
}

// lastExpired returns the sequence up to which the cache can be deleted without slowing a look at since or later.
func lastExpired(v *store.View, since moldcast.Stamp) moldcast.Seq {
	if v.Activity().LastTime < since {
		return cache.All
	}
	return lastCheckpoint(v, Start{Seq: firstKept(v, since)}).Seq - 1 // A look at since begins at this checkpoint.
}

// firstKept returns the first message of the kept days, which begin at since.
func firstKept(v *store.View, since moldcast.Stamp) moldcast.Seq {
	q, _ := span.SeqAt(v, 0, since) // After an error, more is kept.
	return max(q, 1)
}

// update brings the cache of one recording up to date. It stops before a gap that the capture still requests, because the
// repair of that gap would invalidate all later checkpoints.
func (k *Keeper) update(ctx context.Context, j *job, since moldcast.Stamp) error {
	const stepsPerInterval = 10
	v := j.view
	if err := v.Refresh(); err != nil {
		return err
	}
	end := v.Settled() // No repair is pending below it.
	state := jobState{
		steps:       uint64(end) / (k.Interval / stepsPerInterval),
		fingerprint: fingerprintOf(v, end),
		cached:      cache.Size(v, cache.All),
	}
	if state == j.done {
		return nil
	}
	return j.run(ctx, func(rec *Recording) error {
		if err := k.prepare(ctx, rec, moldcast.Range{First: firstKept(v, since), Next: end}); err != nil {
			return err
		}
		state.cached = cache.Size(v, cache.All)
		j.done = state
		return nil
	})
}

// prepare stores the checkpoints and the scanned times that looks at the messages seqs need.
func (k *Keeper) prepare(ctx context.Context, rec *Recording, seqs moldcast.Range) error {
	rec.Interval = k.Interval
	rec.cfg.Workers = k.workers
	rec.Progress = func(done, total uint64) {
		_ = k.archive.AwaitRoom(ctx) // It yields to a capture whose write buffer is filling. The reader checks ctx.
		k.Progress(done, total)
	}
	if err := rec.index(ctx, Start{}, seqs); err != nil {
		return err
	}
	if err := rec.NotStored; err != nil {
		return err
	}
	// The times are scanned in stretches of a fixed length. A partial one at the end would not be stored, so it is left out.
	seqs.Next -= min(seqs.Next, moldcast.Seq(rec.stretchSize()-1))
	if _, err := rec.timesOfStretches(ctx, seqs); err != nil {
		return err
	}
	return rec.NotStored
}
