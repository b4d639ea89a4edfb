package cli

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// receive is datagrams by each back end, beside recvmmsg alone.
func (r *benchRun) receive(ctx context.Context) error {
	for _, size := range []int{200, 1400} {
		var arms []func(context.Context, time.Duration) (float64, error)
		var names []string
		lost := make([]int, len(bench.ReceiveBy))
		came := make([]int, len(bench.ReceiveBy))
		for _, how := range bench.ReceiveBy {
			if how == "ring" && r.rep.RXReason != "" {
				if size == 200 {
					r.skip("ring", errors.New(r.rep.RXReason))
				}
				continue
			}
			i := len(arms)
			names = append(names, how)
			arms = append(arms, func(ctx context.Context, d time.Duration) (float64, error) {
				group, err := freeGroup()
				if err != nil {
					return 0, err
				}
				got, err := bench.MeasureReceive(ctx, how, group, size, d)
				lost[i] += got.Lost
				came[i] += got.Datagrams
				return got.Each().Seconds() * 1e6, err
			})
		}
		v, err := r.turns(ctx, arms...)
		if err != nil {
			return err
		}
		for i, name := range names[1:] {
			r.beside(fmt.Sprintf("%s, %d bytes", name, size), "µs CPU a datagram", v[i+1], "recvmmsg(64) alone", v[0])
		}
		for i, name := range names {
			if lost[i] > 0 {
				r.add(fmt.Sprintf("%s, %d bytes, lost", name, size), "% of datagrams", 100*float64(lost[i])/float64(lost[i]+came[i]))
			}
		}
	}
	return nil
}

// fresh is a directory that does not exist yet.
func (r *benchRun) fresh() (string, error) {
	dir, err := os.MkdirTemp(r.tmp, "")
	return filepath.Join(dir, "archive"), err
}

// storing returns an arm that stores f in a new archive and computes a figure.
func (r *benchRun) storing(f *bench.Feed, figure func(bench.Stored) float64) func(context.Context, time.Duration) (float64, error) {
	return func(ctx context.Context, d time.Duration) (float64, error) {
		dir, err := r.fresh()
		if err != nil {
			return 0, err
		}
		s, err := bench.MeasureStore(ctx, dir, store.Options{}, f, d, 0)
		return figure(s), errors.Join(err, os.RemoveAll(dir))
	}
}

// seal measures how fast a journal becomes a segment, and the segment's size.
// It stores the feed once, because repetitions would compress too well.
func (r *benchRun) seal(ctx context.Context) error {
	var s bench.Stored
	v, err := r.turns(ctx, func(ctx context.Context, _ time.Duration) (float64, error) {
		dir, err := r.fresh()
		if err != nil {
			return 0, err
		}
		s, err = bench.MeasureStore(ctx, dir, store.Options{}, r.feed, 0, r.feed.Count)
		return float64(s.Raw) / s.SealCPU.Seconds() / 1e6, err
	})
	if err != nil {
		return err
	}
	r.add("encode, write and read back", "MB/s a core", v[0])
	r.beside("size", "bytes a message", float64(s.Disk)/float64(s.Messages), "messages alone", r.rep.MessageLen)
	return nil
}

// store measures how fast and how soon messages become durable in the journal.
func (r *benchRun) store(ctx context.Context) error {
	v, err := r.turns(ctx,
		r.storing(bench.NoiseFeed(4096, 1400), func(s bench.Stored) float64 { return float64(s.Raw) / s.Took.Seconds() / 1e6 }),
		func(ctx context.Context, d time.Duration) (float64, error) {
			n, err := bench.AppendSynced(ctx, r.tmp, d)
			return n / 1e6, err
		},
		r.storing(r.feed, func(s bench.Stored) float64 { return float64(s.Messages) / s.Took.Seconds() }))
	if err != nil {
		return err
	}
	r.beside("full packets", "MB/s durable", v[0], "append + fdatasync of 4 MiB", v[1])
	r.add("as fast as it goes", "messages/s durable", v[2])
	dir, err := r.fresh()
	if err != nil {
		return err
	}
	lags, err := bench.MeasureLag(ctx, dir, store.Options{}, r.feed, 20_000, r.time)
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}
	if len(lags) > 0 {
		slices.Sort(lags)
		sync := store.DefaultSync.Seconds() * 1e3
		r.beside("20000 messages/s: durable after, p50", "ms", lags[len(lags)/2].Seconds()*1e3, "--sync", sync)
		r.beside("20000 messages/s: durable after, p99", "ms", lags[len(lags)*99/100].Seconds()*1e3, "--sync", sync)
	}
	return nil
}

// archive is the feed, over and over, so that there is enough to ask for and to
// replay; made once.
func (r *benchRun) archive(ctx context.Context) (string, int, error) {
	n := max(r.feed.Count, 20_000, r.feed.Count*(2<<20)/len(r.feed.Rows))
	if r.made != "" {
		return r.made, n, nil
	}
	dir, err := r.fresh()
	if err != nil {
		return "", 0, err
	}
	s, err := bench.MeasureStore(ctx, dir, store.Options{}, r.feed, 0, n)
	r.made = dir
	return dir, s.Messages, err
}

// served is an archive, opened as a request server does.
type served struct {
	archive *store.Archive
	server  *retransmit.Server
	end     func() error
}

func (r *benchRun) serve(dir string) (*served, error) {
	s := &served{}
	var err error
	if s.archive, err = store.Open(dir, store.Options{}); err != nil {
		return nil, err
	}
	fail := func(err error) (*served, error) { return nil, errors.Join(err, s.archive.Close()) }
	if err := s.archive.Refresh(); err != nil {
		return fail(err)
	}
	conn, err := retransmit.Listen(netip.MustParseAddrPort("127.0.0.1:0"), r.log)
	if err != nil {
		return fail(err)
	}
	const none = admit.Unlimited
	if s.server, err = retransmit.New(retransmit.Config{Conn: conn, Source: retransmit.NewCatalog(s.archive, nil, r.log), Log: r.log, Admit: admit.Config{Client: none, Loopback: none, Total: none}}); err != nil {
		return fail(errors.Join(err, conn.Close()))
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.server.Run(ctx) }()
	s.end = func() error {
		cancel()
		return errors.Join(<-done, s.archive.Close())
	}
	return s, nil
}

// onlyView is the only recording of the archive that was made.
func onlyView(a *store.Archive) (*store.View, store.Ref, error) {
	infos, err := a.Sessions()
	if err != nil {
		return nil, store.Ref{}, err
	}
	if len(infos) != 1 {
		return nil, store.Ref{}, fmt.Errorf("%d recordings in the archive that was made, want 1", len(infos))
	}
	v, err := a.View(infos[0].Ref())
	return v, infos[0].Ref(), err
}

// Requests are for as much as fits a datagram.
const (
	benchInFlight = 64
	benchCount    = 100
	benchAnswer   = 1500 - 28 - moldcast.HeaderSize
)

func (r *benchRun) retransmit(ctx context.Context) error {
	dir, n, err := r.archive(ctx)
	if err != nil {
		return err
	}
	if err := r.hot(ctx, dir, n); err != nil {
		return err
	}
	return r.cold(ctx, dir, n)
}

func (r *benchRun) hot(ctx context.Context, dir string, n int) (err error) {
	s, err := r.serve(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.end()) }()
	view, ref, err := onlyView(s.archive)
	if err != nil {
		return err
	}
	var messages []float64
	firsts := rand.New(rand.NewPCG(1, 2)).Perm(n - benchCount)
	v, err := r.turns(ctx,
		func(ctx context.Context, d time.Duration) (float64, error) {
			got, err := bench.AskHot(ctx, s.server.Addr(), ref.Session, n, benchInFlight, d)
			messages = append(messages, got.PerSecond(got.Messages))
			return got.PerSecond(got.Requests), err
		},
		func(ctx context.Context, d time.Duration) (float64, error) {
			return alone(ctx, view, d, func(i int) (moldcast.Seq, uint16) { return moldcast.Seq(1 + firsts[i%len(firsts)]), benchCount })
		})
	if err != nil {
		return err
	}
	r.beside("hot, 64 in flight", "requests/s", v[0], "the same, of the store alone", v[1])
	r.add("hot, messages in them", "messages/s", bench.Median(messages))
	return nil
}

// cold requests one message of each block, one at a time.
func (r *benchRun) cold(ctx context.Context, dir string, n int) error {
	var firsts []moldcast.Seq
	for q := 1; q <= n; q += 1 + int(1.25*store.DefaultBlockSize/r.rep.MessageLen) {
		firsts = append(firsts, moldcast.Seq(q))
	}
	v, err := r.turns(ctx,
		r.uncached(dir, func(s *served, view *store.View) (bench.Asked, error) {
			a, err := bench.NewAsker(s.server.Addr(), view.Ref().Session)
			if err != nil {
				return bench.Asked{}, err
			}
			defer a.Conn.Close()
			i := -1
			return a.Ask(ctx, 1, 0, func() (moldcast.Seq, uint16, bool) {
				i++
				return firsts[i%len(firsts)], 1, i < len(firsts)
			})
		}),
		r.uncached(dir, func(_ *served, view *store.View) (bench.Asked, error) {
			began := time.Now()
			for _, q := range firsts {
				if _, _, err := view.Append(nil, q, 1, benchAnswer, true); err != nil {
					return bench.Asked{}, err
				}
			}
			return bench.Asked{Requests: len(firsts), Took: time.Since(began)}, nil
		}))
	if err != nil {
		return err
	}
	r.beside("cold, one at a time", "requests/s", v[0], "reading and decoding alone", v[1])
	return nil
}

// uncached returns an arm that repeats pass and computes requests a second. Each
// pass opens the archive again, so that no block is decoded yet.
func (r *benchRun) uncached(dir string, pass func(*served, *store.View) (bench.Asked, error)) func(context.Context, time.Duration) (float64, error) {
	return func(ctx context.Context, d time.Duration) (float64, error) {
		var rates []float64
		for began := time.Now(); len(rates) == 0 || time.Since(began) < d; {
			s, err := r.serve(dir)
			if err != nil {
				return 0, err
			}
			got, err := pass(s, s.archive.Views()[0])
			if err = errors.Join(err, s.end(), ctx.Err()); err != nil {
				return 0, err
			}
			rates = append(rates, got.PerSecond(got.Requests))
		}
		return bench.Median(rates), nil
	}
}

// alone is answers a second of the store, without a server.
func alone(ctx context.Context, v *store.View, d time.Duration, next func(i int) (moldcast.Seq, uint16)) (float64, error) {
	buf := make([]byte, 0, moldcast.MaxDatagram)
	began, i := time.Now(), 0
	for i == 0 || time.Since(began) < d {
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		q, count := next(i)
		if _, _, err := v.Append(buf, q, int(count), benchAnswer, true); err != nil {
			return 0, err
		}
		i++
	}
	return float64(i) / time.Since(began).Seconds(), nil
}

// replay is how exactly packets go, and how fast.
func (r *benchRun) replay(ctx context.Context) error {
	dir, n, err := r.archive(ctx)
	if err != nil {
		return err
	}
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		return err
	}
	defer closeQuietly(r.log, "archive", a.Close)
	view, _, err := onlyView(a)
	if err != nil {
		return err
	}
	rate := r.rate * r.rep.PacketMsgs
	paced := func(how replay.Spin, into *[]replay.Report) func(context.Context, time.Duration) (float64, error) {
		return func(ctx context.Context, d time.Duration) (float64, error) {
			rep, err := r.play(ctx, view, replay.Config{Pace: pace.Config{Rate: rate}, Spin: how}, max(1, int(rate*d.Seconds())), n)
			*into = append(*into, rep)
			return 0, err
		}
	}
	var auto, spin []replay.Report
	if _, err := r.turns(ctx, paced(replay.SpinAuto, &auto), paced(replay.SpinAlways, &spin)); err != nil {
		return err
	}
	of := func(reps []replay.Report, f func(replay.Report) float64) float64 {
		var v []float64
		for _, x := range reps {
			v = append(v, f(x))
		}
		return bench.Median(v)
	}
	for _, q := range []struct {
		name string
		of   func(replay.Report) float64
	}{
		{"p50", func(x replay.Report) float64 { return x.PacingError.P50 * 1e6 }},
		{"p99", func(x replay.Report) float64 { return x.PacingError.P99 * 1e6 }},
		{"drift", func(x replay.Report) float64 { return x.Drift * 1e6 }},
	} {
		r.beside(fmt.Sprintf("%.0f packets/s: lateness, %s", r.rate, q.name), "µs", of(auto, q.of), "never sleeping", of(spin, q.of))
	}
	v, err := r.turns(ctx,
		func(ctx context.Context, d time.Duration) (float64, error) {
			rep, err := r.play(ctx, view, replay.Config{Pace: pace.Config{Max: true}}, 1000+int(400_000*r.rep.PacketMsgs*d.Seconds()), n)
			return rep.PacketRate, err
		},
		func(ctx context.Context, d time.Duration) (float64, error) {
			return r.sendAlone(ctx, int(r.rep.MessageLen*r.rep.PacketMsgs)+moldcast.HeaderSize, d)
		})
	if err != nil {
		return err
	}
	r.beside("as fast as it goes", "packets/s", v[0], "sendmmsg(64) alone", v[1])
	return nil
}

// play replays messages of a view that holds held, in as many rounds as it
// takes.
func (r *benchRun) play(ctx context.Context, view *store.View, c replay.Config, messages, held int) (replay.Report, error) {
	group, err := freeGroup()
	if err != nil {
		return replay.Report{}, err
	}
	out, err := mcast.DialInOrder(mcast.SendConfig{Addr: group, Interface: bench.Loopback, Log: r.log})
	if err != nil {
		return replay.Report{}, err
	}
	defer out.Close()
	name, _ := moldcast.ParseSession("B")
	c.Loop = max(1, (messages+held-1)/held)
	c.Streams = []replay.Stream{{
		Session: name, Sender: out, Range: moldcast.Range{First: 1, Next: moldcast.Seq(min(messages, held)) + 1},
		View: view,
	}}
	c.Log = r.log
	player, err := replay.New(c)
	if err != nil {
		return replay.Report{}, err
	}
	return player.Run(ctx)
}

// sendAlone is how many datagrams a second of a size batches of 64 send.
func (r *benchRun) sendAlone(ctx context.Context, size int, d time.Duration) (float64, error) {
	group, err := freeGroup()
	if err != nil {
		return 0, err
	}
	out, err := mcast.Dial(mcast.SendConfig{Addr: group, Interface: bench.Loopback, Log: r.log})
	if err != nil {
		return 0, err
	}
	defer out.Close()
	batch := make([][]byte, mcast.BatchSize)
	for i := range batch {
		batch[i] = make([]byte, size)
	}
	n, began := 0, time.Now()
	for n == 0 || time.Since(began) < d {
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		k, err := out.Send(batch)
		if err != nil {
			return 0, err
		}
		n += k
	}
	return float64(n) / time.Since(began).Seconds(), nil
}
