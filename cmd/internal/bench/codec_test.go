package bench

import (
	"math"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/blocktest"
)

// realFeeds are files below $MOLDTAPE_CORPUS, with the goal for their blocks in
// bytes per message.
var realFeeds = []struct {
	path string
	goal float64
}{
	{"iex-tops-2017/TOPS16.pcap.gz", 2.65},
	{"nasdaq-totalview-2016/nasdaq.pcap", 8.00},
	{"itch50-2019/open-1000.itch", 11.09},
	{"itch50-2019/start-of-day-1000.itch", 4.80},
	{"../feeds/iex-2026/deep.pcap.zst", 5.05},
	{"../feeds/iex-2026/tops.pcap.zst", 5.78},
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func realFeed(t testing.TB, path string) *Feed {
	f, err := ReadFile(filepath.Join(envtest.Corpus(t), path), nil, math.MaxInt)
	check(t, err)
	return f
}

// noiseFeed returns n packets, each with one message that cannot be compressed.
func noiseFeed(n, size int) *Feed {
	f := &Feed{Name: "noise"}
	noise := make([]byte, n*size)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(noise) // It never fails.
	for m := range slices.Chunk(noise, size) {
		f.add(moldcast.AppendMessage(nil, m), 1, moldcast.Stamp(1_772_445_600_000_000_000+f.Messages*packetGap))
	}
	return f
}

// checkSize allows 5 % above the goal. A sealed segment may also have an index,
// a seal and Pebble's properties, which matter only for tiny feeds.
func checkSize(t *testing.T, f *Feed, goal float64) {
	const perSegment = 2048
	columns, rows := blocktest.Sizes(t, f.Pieces)
	sealed, err := f.Store(t.Context(), t.TempDir(), store.Options{}, f.Messages)
	check(t, err)
	each := func(size int) float64 { return float64(size) / float64(f.Messages) }
	t.Logf("bytes per message: blocks %.2f, as rows %.2f, segment %.2f", each(columns), each(rows), each(sealed.Disk))
	if each(max(columns, sealed.Disk-perSegment)) > 1.05*goal {
		t.Errorf("the goal is %.2f", goal)
	}
}

func TestSizeOfGenerated(t *testing.T) {
	envtest.LongOnly(t)
	checkSize(t, Generate(200_000, 4), 5.95)
}

func TestSizeOfCorpus(t *testing.T) {
	for _, f := range realFeeds {
		t.Run(filepath.Base(f.path), func(t *testing.T) { checkSize(t, realFeed(t, f.path), f.goal) })
	}
}

// The plan must also suit messages that occur only late in a segment, even if a
// repair has added an old sequence to it.
func TestSizeAfterChangeOfFeed(t *testing.T) {
	envtest.LongOnly(t)
	size := func(f *Feed) int {
		s, err := f.Store(t.Context(), t.TempDir(), store.Options{BlockSize: 64 << 10}, f.Messages)
		check(t, err)
		return s.Disk
	}
	f, late := noiseFeed(2000, 1000), Generate(100_000, 4)
	apart := size(f) + size(late)
	for _, p := range late.Pieces {
		f.add(p.Msgs.Framed(), p.Msgs.Len(), p.Time)
	}
	for i := 1; i < len(f.Pieces); i++ {
		f.Pieces[i].First += 50_000_000
	}
	if together := size(f); together > apart*105/100 {
		t.Errorf("the parts take %d bytes in one segment, and %d in two", together, apart)
	}
}

// withLargeFeeds runs a benchmark for generated messages and for the two largest
// real feeds.
func withLargeFeeds(b *testing.B, run func(*testing.B, *Feed)) {
	b.Run("generated_4", func(b *testing.B) { run(b, Generate(750_000, 4)) })
	b.Run("generated_full", func(b *testing.B) { run(b, Generate(750_000, FullPackets)) })
	for _, f := range realFeeds[len(realFeeds)-2:] {
		b.Run(filepath.Base(f.path), func(b *testing.B) { run(b, realFeed(b, f.path)) })
	}
}

// BenchmarkCodec compares the column codec with zstd on rows.
func BenchmarkCodec(b *testing.B) {
	withLargeFeeds(b, func(b *testing.B, f *Feed) { blocktest.Benchmark(b, f.Pieces, f.Bytes) })
}

func reportLatency(b *testing.B, name string, times []time.Duration) {
	b.ReportMetric(Quantile(times, 0.5).Seconds()*1e3, name+"-p50-ms")
	b.ReportMetric(Quantile(times, 0.99).Seconds()*1e3, name+"-p99-ms")
}

// BenchmarkSegment measures the whole seal in CPU time, including learning and
// reading back. Then it requests one packet from each block, in random order.
func BenchmarkSegment(b *testing.B) {
	const messages, apart = 16_000_000, 12_000
	withLargeFeeds(b, func(b *testing.B, f *Feed) {
		for b.Loop() {
			dir := b.TempDir()
			s, err := f.Store(b.Context(), dir, store.Options{}, messages)
			check(b, err)
			b.ReportMetric(float64(s.Bytes)/s.SealCPU.Seconds()/1e6, "seal-MB/s")
			a, err := store.Open(dir, store.Options{})
			check(b, err)
			v, err := a.LoadOne(store.Ref{Channel: "bench", Session: Session, Take: 1}, store.FilesOnly)
			check(b, err)
			var times []time.Duration
			for _, i := range envtest.Rand(1, 1).Perm(messages / apart) {
				start := time.Now()
				_, _, err := v.Append(nil, moldcast.Seq(1+i*apart), 100, 1400, true)
				check(b, err)
				times = append(times, time.Since(start))
			}
			reportLatency(b, "cold-request", times)
			check(b, a.Close())
		}
	})
}

// BenchmarkDurable measures the time until a message is durable, at a million
// messages per second. In 50 s one journal of 1 GiB is sealed and removed.
func BenchmarkDurable(b *testing.B) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1)) // as in a capture
	f := Generate(750_000, 4)
	lags := map[string][]time.Duration{}
	for b.Loop() {
		for name, o := range map[string]store.Options{"alone": {SegmentSize: 1 << 40}, "sealing": {}} {
			a, err := store.OpenWriter(b.TempDir(), o)
			check(b, err)
			more, err := f.syncDelays(b.Context(), a, 1e6, 50*time.Second)
			check(b, err)
			check(b, a.Close())
			lags[name] = append(lags[name], more...)
		}
	}
	for name, times := range lags {
		reportLatency(b, name, times)
	}
}
