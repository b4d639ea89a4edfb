package store

import (
	"fmt"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// benchRecording appends packets of so many messages to a new archive.
func benchRecording(b *testing.B, packets int, messages seq) (*Archive, *Recording) {
	a := must(OpenWriter(b.TempDir(), Options{Batch: true, SegmentSize: 1 << 40}))
	b.Cleanup(func() { check(a.Close()) })
	r := must(a.Record(day1))
	samples := make([]moldcast.Piece, 33_000/messages)
	for i := range samples {
		samples[i] = packet(day1, seq(i)*messages, seq(i+1)*messages)
	}
	b.ReportAllocs()
	b.ResetTimer()
	for i := range packets {
		p := samples[i%len(samples)]
		p.First = 1 + seq(i)*messages
		must(r.Append(p))
	}
	check(a.Flush(ctx))
	return a, r
}

// BenchmarkAppend measures one packet, from Append until it is durable.
func BenchmarkAppend(b *testing.B) {
	for _, messages := range []seq{2, 8, 75} {
		b.Run(fmt.Sprint(messages, "_messages"), func(b *testing.B) { benchRecording(b, b.N, messages) })
	}
}

// BenchmarkSeal measures one packet of 8 messages, including the comparison.
func BenchmarkSeal(b *testing.B) {
	a, r := benchRecording(b, b.N, 8)
	b.SetBytes(int64(r.View().Info().BytesRaw) / int64(b.N))
	b.ResetTimer()
	check(a.Seal(ctx, nil))
}

// BenchmarkRequest measures a full answer at a random place.
func BenchmarkRequest(b *testing.B) {
	const packets, messages = 2_000_000, 8
	a, r := benchRecording(b, packets, messages)
	run := func(name string, depth uint64) {
		b.Run(name, func(b *testing.B) {
			buf, random := make([]byte, 0, 1400), testenv.Rand(1, 1)
			for b.Loop() {
				_, _, err := r.View().Append(buf, packets*messages-seq(random.Uint64N(depth)), 100, cap(buf), true)
				check(err)
			}
		})
	}
	run("memory", 100_000)
	run("journal", packets*messages)
	check(a.Seal(ctx, nil))
	run("segment", packets*messages)
}
