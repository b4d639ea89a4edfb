package bench

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/moldtape/moldtape/store"
)

// This file has the parts "store" and "seal" of the benchmark. Storing appends messages to the journal, and syncs it.
// Sealing later compresses the journal into segments. They are timed apart, because only storing must keep up with a burst
// of the feed.
//
// A Feed is the sample of packets, which f.Packet repeats endlessly with rising numbers. A run is one execution of the benchmark,
// and r.add puts a figure into its report.

// recording is the only recording in the archives of this package.
var recording = store.Ref{Channel: "bench", Session: Session, Take: 1}

// Stored is the result of Feed.Store.
type Stored struct {
	Messages, Bytes   int           // Bytes includes the length fields
	Time, CPU         time.Duration // until all messages were durable in the journal
	SealTime, SealCPU time.Duration // of the seal that followed
	Disk              int           // bytes of the sealed segments
}

// Store replaces dir by an archive. It appends at least n messages as fast as
// possible, repeating f if necessary, and then seals them.
func (f *Feed) Store(ctx context.Context, dir string, o store.Options, n int) (s Stored, err error) {
	if err := os.RemoveAll(dir); err != nil {
		return s, err
	}
	o.Batch = true // Append waits for the disk, instead of refusing messages when its buffer is full.
	a, err := store.OpenWriter(dir, o)
	if err != nil {
		return s, err
	}
	defer closeInto(&err, a)
	w, err := a.Record(recording)
	if err != nil {
		return s, err
	}
	start, startCPU := time.Now(), processCPU()
	for i := 0; s.Messages < n && err == nil; i++ {
		p := f.Packet(i)
		_, err = w.Append(p)
		if err == nil {
			err = ctx.Err()
		}
		s.Messages += p.Msgs.Len()
		s.Bytes += len(p.Msgs.Framed())
	}
	closeInto(&err, w)
	if err != nil {
		return s, err
	}
	s.Time = time.Since(start)
	s.CPU = processCPU() - startCPU
	err = a.Seal(ctx, nil)
	s.SealTime = time.Since(start) - s.Time
	s.SealCPU = processCPU() - startCPU - s.CPU
	s.Disk = int(w.View().Info().BytesDisk)
	return s, err
}

// closeInto closes c. It sets *err unless that has an earlier error.
func closeInto(err *error, c interface{ Close() error }) {
	closeErr := c.Close()
	if *err == nil {
		*err = closeErr
	}
}

// syncDelays appends rate messages per second to a new recording in a, for d.
// Once a millisecond, it samples how long a message needs to become durable.
func (f *Feed) syncDelays(ctx context.Context, a *store.Archive, rate float64, d time.Duration) (delays []time.Duration, err error) {
	w, err := a.Record(recording)
	if err != nil {
		return nil, err
	}
	defer closeInto(&err, w)

	// A sample is done when all packets that were appended until its time are durable.
	type sample struct {
		packet   int // the first one that was not appended yet
		appended time.Time
	}
	var pending []sample
	start := time.Now()
	next := 0
	for ; len(delays) == 0 || len(pending) > 0 || time.Since(start) < d; time.Sleep(time.Millisecond) {
		now, first := time.Now(), next
		_, durable, _ := w.Watermarks() // All messages below durable are synced.
		for ; len(pending) > 0 && f.Packet(pending[0].packet).First <= durable; pending = pending[1:] {
			delays = append(delays, now.Sub(pending[0].appended))
		}
		// The packets that are due by now are appended. After d, none is, and the loop only waits for the pending samples.
		for due := 1 + rate*min(now.Sub(start), d).Seconds(); float64(f.Packet(next).First) <= due; next++ {
			if _, err := w.Append(f.Packet(next)); err != nil {
				return nil, err
			}
		}
		if next > first {
			pending = append(pending, sample{next, now})
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if err := a.Err(); err != nil {
			return nil, err
		}
	}
	return delays, nil
}

// storeMany stores an amount that grows with Options.Time, but is too small to start a seal in the background.
func (r *run) storeMany(ctx context.Context) (Stored, error) {
	const usualBytesPerSecond = 200e6
	bytes := min(usualBytesPerSecond*r.Time.Seconds(), store.DefaultSegmentSize/4)
	return r.Feed.Store(ctx, r.archiveDir(), store.Options{}, 1+int(bytes/r.Feed.bytesPerMessage()))
}

// store measures how fast and how soon messages become durable.
func (r *run) store(ctx context.Context) error {
	s, err := r.storeMany(ctx)
	removeErr := os.RemoveAll(r.archiveDir())
	if err := cmp.Or(err, removeErr); err != nil {
		return err
	}
	r.add("top speed", float64(s.Messages)/s.Time.Seconds(), "messages/s")
	r.add("top speed", float64(s.Bytes)/1e6/s.Time.Seconds(), "MB/s")

	a, err := store.OpenWriter(r.archiveDir(), store.Options{})
	if err != nil {
		return err
	}
	delays, err := r.Feed.syncDelays(ctx, a, 20_000, r.Time)
	closeInto(&err, a)
	if err != nil {
		return err
	}
	r.add("time until durable at 20,000 messages/s, p50", Quantile(delays, 0.5).Seconds()*1e3, "ms")
	r.add("time until durable at 20,000 messages/s, p99", Quantile(delays, 0.99).Seconds()*1e3, "ms")
	return nil
}

// seal measures how fast a journal becomes a segment, and the size of the segment.
func (r *run) seal(ctx context.Context) error {
	s, err := r.storeMany(ctx)
	if err != nil {
		return err
	}
	r.add("speed", float64(s.Bytes)/1e6/s.SealCPU.Seconds(), "MB/s per core")
	// The size is that of a single copy, because repetitions could compress too well.
	s, err = r.Feed.Store(ctx, r.archiveDir(), store.Options{}, r.Feed.Messages)
	r.add("size", float64(s.Disk)/float64(s.Messages), "bytes per message")
	return err
}

// openSealed stores and seals the feed, and opens the archive for reading. A
// short feed is repeated until it fills several blocks.
func (r *run) openSealed(ctx context.Context) (a *store.Archive, messages int, err error) {
	n := max(r.Feed.Messages, int(4*store.DefaultBlockSize/r.Feed.bytesPerMessage()))
	s, err := r.Feed.Store(ctx, r.archiveDir(), store.Options{}, n)
	if err != nil {
		return nil, 0, err
	}
	a, err = store.Open(r.archiveDir(), store.Options{})
	if err != nil {
		return nil, 0, err
	}
	if _, err := a.Load(store.Query{Check: store.FilesOnly}); err != nil {
		a.Close()
		return nil, 0, err
	}
	return a, s.Messages, nil
}
