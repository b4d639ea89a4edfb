package store_test

import (
	"fmt"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// benchRecording appends packets of so many messages to a new archive.
func benchRecording(b *testing.B, packets int, messages Seq) (*store.Archive, *store.Recording) {
	a := Must(store.OpenWriter(b.TempDir(), store.Options{Batch: true, SegmentSize: 1 << 40}))
	b.Cleanup(func() { Check(a.Close()) })
	r := Must(a.Record(Day1))
	samples := make([]moldcast.Piece, 33_000/messages)
	for i := range samples {
		samples[i] = Packet(Day1, Seq(i)*messages, Seq(i+1)*messages)
	}
	b.ReportAllocs()
	b.ResetTimer()
	for i := range packets {
		p := samples[i%len(samples)]
		p.First = 1 + Seq(i)*messages
		Must(r.Append(p))
	}
	Check(a.Flush(Ctx))
	return a, r
}

// BenchmarkAppend measures one packet, from Append until it is durable.
func BenchmarkAppend(b *testing.B) {
	for _, messages := range []Seq{2, 8, 75} {
		b.Run(fmt.Sprint(messages, "_messages"), func(b *testing.B) { benchRecording(b, b.N, messages) })
	}
}

// BenchmarkSeal measures one packet of 8 messages, including the comparison.
func BenchmarkSeal(b *testing.B) {
	a, r := benchRecording(b, b.N, 8)
	b.SetBytes(int64(r.View().Info().BytesRaw) / int64(b.N))
	b.ResetTimer()
	Check(a.Seal(Ctx, nil))
}

// BenchmarkRequest measures a full answer at a random place.
func BenchmarkRequest(b *testing.B) {
	const packets, messages = 2_000_000, 8
	a, r := benchRecording(b, packets, messages)
	run := func(name string, depth uint64) {
		b.Run(name, func(b *testing.B) {
			buf, random := make([]byte, 0, 1400), envtest.Rand(1, 1)
			for b.Loop() {
				_, _, err := r.View().Append(buf, packets*messages-Seq(random.Uint64N(depth)), 100, cap(buf), true)
				Check(err)
			}
		})
	}
	run("memory", 100_000)
	run("journal", packets*messages)
	Check(a.Seal(Ctx, nil))
	run("segment", packets*messages)
}
