package block

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"runtime/metrics"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// parts are the header and the three sections of a block, before zstd. A change to
// a compressed section would rarely get past zstd.
type parts [4][]byte

func partsOf(data []byte) parts {
	counts, r := sectionsOf(data)
	head := []byte{data[0]}
	for _, n := range counts {
		head = binary.AppendUvarint(head, uint64(n))
	}
	return parts{head, r.script.Bytes(), r.pool.Bytes(), r.coded.Bytes()}
}

// join puts each section into a zstd frame of one raw block (RFC 8878, 3.1.1).
func (p parts) join() []byte {
	data := slices.Clone(p[0])
	for _, section := range p[1:3] {
		last := len(section)<<3 | 1
		frame := []byte{0x28, 0xB5, 0x2F, 0xFD, 0, 7 << 3, byte(last), byte(last >> 8), byte(last >> 16)}
		data = appendCounted(binary.AppendUvarint(data, uint64(len(section))), append(frame, section...))
	}
	return append(data, p[3]...)
}

func validBlocks() [][]byte {
	random := envtest.Rand(1, 7)
	b := builderFor(market(random, 2000, 8))
	cme := inParts(piecesOf(cmePackets(random, 10)))
	return [][]byte{cme, encode(b, market(random, 3, 8)), encode(b, withHeaders(random, market(random, 60, 4))), encode(b, market(random, 250, 8))}
}

func mutate(random *rand.Rand, original []byte) []byte {
	b := slices.Clone(original)
	for n := 1 + random.IntN(3); n > 0 && len(b) > 0; n-- {
		switch at := random.IntN(len(b)); random.IntN(8) {
		case 0:
			b = b[:at]
		case 1:
			b = slices.Delete(b, at, at+1)
		case 2:
			b = slices.Replace(b, at, at+1, binary.AppendUvarint(nil, random.Uint64()>>random.IntN(64))...)
		case 3:
			copy(b[at:], noise(random, 16))
		case 4:
			b[at] = byte(random.IntN(8))
		default:
			b[at] ^= 1 << random.IntN(8)
		}
	}
	return b
}

func allocated() int {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

// survive checks what Decode promises for any data, and reports whether it is valid.
func survive(t *testing.T, d *Decoder, data []byte, limit int) bool {
	before := allocated()
	pieces, err := d.Decode(nil, data, limit)
	if used := allocated() - before; used > 32*limit+4<<20 {
		t.Fatalf("Decode allocated %d bytes for %x", used, data)
	}
	if err != nil && !errors.Is(err, ErrInvalid) {
		t.Fatalf("the error has no type: %v", err)
	}
	next, size := moldcast.Seq(1), 0
	for _, p := range pieces {
		if _, err := moldcast.ParseMessages(p.Msgs.Framed(), p.Msgs.Len()); err != nil || p.First < next || p.Range().Empty() {
			t.Fatalf("packet %v after %d: %v", p.Range(), next, err)
		}
		next, size = p.Range().Next, size+len(p.Msgs.Framed())
	}
	if err == nil && (size > limit || size != uv(bytes.NewBuffer(data[1:]))) {
		t.Fatalf("Decode returned %d bytes for %x", size, data)
	}
	if leading, total, err := d.DecodeMessages(data, 3); err == nil {
		if _, err := moldcast.ParseMessages(leading.Framed(), leading.Len()); err != nil || leading.Len() < min(3, total) {
			t.Fatalf("%d leading messages of %x: %v", leading.Len(), data, err)
		}
	}
	return err == nil
}

func TestHostileBlocks(t *testing.T) {
	random, rounds := envtest.Rand(1, 8), envtest.Size(1_000_002, 30_000)
	var d Decoder
	blocks := validBlocks()
	for _, original := range blocks {
		sections, valid := partsOf(original), 0
		for range rounds / len(blocks) {
			var data []byte
			switch p, i := sections, random.IntN(len(sections)); random.IntN(10) {
			case 0:
				p[i] = noise(random, random.IntN(200))
				data = p.join()
			case 1, 2:
				data = mutate(random, original)
			default:
				p[i] = mutate(random, p[i])
				data = p.join()
			}
			if survive(t, &d, data, 32<<10) {
				valid++
			}
		}
		if valid < rounds/100 {
			t.Errorf("only %d blocks reached the end of the decoder", valid)
		}
		if got, want := must(d.Decode(nil, original, MaxSize)), readAsDocumented(original); !reflect.DeepEqual(got, want) {
			t.Error("the hostile blocks have damaged the decoder")
		}
	}
}

func TestHostileSizes(t *testing.T) {
	var bomb bytes.Buffer // A stream does not declare its size.
	w := must(zstd.NewWriter(&bomb, zstd.WithWindowSize(1<<17)))
	must(w.Write(make([]byte, 64<<20)))
	must(0, w.Close())
	if survive(t, new(Decoder), appendCounted([]byte{formatWhole, 100, 1, 1, 100}, bomb.Bytes()), 100) {
		t.Error("a frame that exceeds its section is valid")
	}
	// The shortest messages with columns need the most memory for their size.
	tiny := packetsOf(MaxSize/8, 4, func(i int) []byte { return be.AppendUint32([]byte{byte(i % maxShapes), 0}, uint32(i)) })
	if !survive(t, new(Decoder), encode(builderFor(tiny), tiny), MaxSize) {
		t.Error("a block of MaxSize is invalid")
	}
}

// The stream is valid FSE for two bytes, with a table of 2^15 entries.
func TestHostileCodeTable(t *testing.T) {
	var r columnReader
	r.script = input{[]byte{modeFSE}, &r.firstError}
	r.coded = input{[]byte{8, 0x0a, 0x5e, 0xfe, 0xff, 0xdc, 0x9b, 0x3c, 0x4a}, &r.firstError}
	if r.column(make([]byte, 2)); r.err == nil {
		t.Error("the decoder builds a large table for a tiny column")
	}
}

func FuzzDecode(f *testing.F) {
	for _, data := range validBlocks() {
		p := partsOf(data)
		f.Add(p[0], p[1], p[2], p[3])
		f.Add(data, []byte{}, []byte{}, []byte{})
	}
	f.Fuzz(func(t *testing.T, head, script, pool, coded []byte) {
		survive(t, &usedDecoder, head, MaxSize)
		survive(t, &usedDecoder, parts{head, script, pool, coded}.join(), MaxSize)
	})
}
