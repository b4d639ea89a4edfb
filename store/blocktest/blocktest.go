// Package blocktest measures the size and the speed of the compression of segments. The tests that generate realistic feeds
// lie outside of store, and cannot import store/internal/block, so they use this package.
//
// A block of messages has one of two encodings. As columns, it is split into fields by a plan that is learned from a sample
// of the feed. As rows, the messages are compressed by zstd as they are.
package blocktest

import (
	"reflect"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/block"
	"github.com/moldtape/moldtape/store/internal/record"
)

// blocksOf divides a feed into blocks of the default size, and learns their plan.
func blocksOf(t testing.TB, feed []moldcast.Piece) (blocks [][]moldcast.Piece, plan block.Plan) {
	first, size := 0, 0
	for i, p := range feed {
		size += len(p.Msgs.Framed())
		if size >= store.DefaultBlockSize || i == len(feed)-1 {
			blocks = append(blocks, feed[first:i+1])
			first, size = i+1, 0
		}
	}
	sample := make([][]moldcast.Piece, min(len(blocks), block.SampleBlocks))
	for i := range sample {
		sample[i] = blocks[i*len(blocks)/len(sample)]
	}
	plan, err := block.NewSample(sample).Learn(t.Context().Err)
	if err != nil {
		t.Fatal(err)
	}
	return blocks, plan
}

// encode returns the encoded blocks, and their size as records.
func encode(b *block.Builder, blocks [][]moldcast.Piece) (encoded [][]byte, size int) {
	for _, pieces := range blocks {
		for i := range pieces {
			b.Add(&pieces[i])
		}
		data := b.Finish(nil)
		encoded = append(encoded, data)
		size += record.HeaderSize + len(data)
	}
	return encoded, size
}

// Sizes returns the bytes of a feed as columns and as rows. The test fails if a block
// differs after decoding, or if it is more than 1% larger than its rows.
func Sizes(t *testing.T, feed []moldcast.Piece) (columns, rows int) {
	blocks, plan := blocksOf(t, feed)
	encoded, columns := encode(block.NewBuilder(plan), blocks)
	asRows, rows := encode(block.NewBuilder(block.Plan{}), blocks) // An empty plan has no columns.
	var d block.Decoder
	for i, data := range encoded {
		if got, err := d.Decode(nil, data, block.MaxSize); err != nil || !reflect.DeepEqual(got, blocks[i]) {
			t.Fatalf("block %d differs after decoding (error: %v)", i, err)
		}
		const maxPercentOfRows = 101
		if len(data) > len(asRows[i])*maxPercentOfRows/100 {
			t.Errorf("block %d takes %d bytes, and %d as rows", i, len(data), len(asRows[i]))
		}
	}
	return columns, rows
}

// Benchmark reports the speed of both codecs for a feed of so many bytes. It alternates between them.
func Benchmark(b *testing.B, feed []moldcast.Piece, bytes int) {
	blocks, plan := blocksOf(b, feed)
	builders := map[string]*block.Builder{"columns": block.NewBuilder(plan), "zstd": block.NewBuilder(block.Plan{})}
	took := map[string]time.Duration{}
	var d block.Decoder
	for b.Loop() {
		for name, builder := range builders {
			start := time.Now()
			encoded, _ := encode(builder, blocks)
			took["encode-"+name] += time.Since(start)
			start = time.Now()
			for _, data := range encoded {
				if _, err := d.Decode(nil, data, block.MaxSize); err != nil {
					b.Fatal(err)
				}
			}
			took["decode-"+name] += time.Since(start)
		}
	}
	for name, d := range took {
		b.ReportMetric(float64(b.N*bytes)/d.Seconds()/1e6, name+"-MB/s")
	}
}
