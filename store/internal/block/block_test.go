package block

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

var be = binary.BigEndian

// market returns packets with quotes, trades and a little text. Some are repaired,
// and some sequences are missing.
func market(random *rand.Rand, packets, symbols int) []moldcast.Piece {
	pieces := make([]moldcast.Piece, packets)
	next, now, trades, symbol := moldcast.Seq(1000), uint64(1_800_000_000e9), uint32(0), 0
	prices := map[int]uint32{}
	for i := range pieces {
		var framed []byte
		count := 1 + random.IntN(3)
		for range count {
			if now += random.Uint64N(1e6); random.IntN(2) == 0 {
				symbol = random.IntN(symbols)
			}
			prices[symbol] += 100 * random.Uint32N(3)
			m := be.AppendUint64([]byte{'Q'}, now)
			m = be.AppendUint64(m, uint64(symbol+1)*0xBF58476D1CE4E5B9)
			m = be.AppendUint32(m, uint32(symbol)*99991+prices[symbol])
			switch n := random.IntN(500); {
			case n == 0:
				m = []byte("halt")
			case n < 100:
				trades++
				m[0] = 'T'
				m = be.AppendUint32(m, trades)
			}
			framed = moldcast.AppendMessage(framed, m)
		}
		arrival := moldcast.Stamp(now/1000+random.Uint64N(4)) * 1000
		p := moldcast.Piece{First: next, Msgs: moldcast.MessagesOf(framed, count), Time: arrival, Arrival: arrival}
		if random.IntN(100) == 0 {
			p.First, p.Arrival, p.Line, p.Flags = next+7, arrival+5e6, moldcast.AnswerLine, moldcast.Repaired
		}
		pieces[i], next = p, p.Range().Next
	}
	return pieces
}

// withHeaders adds headers like those of IEX to the packets that are not repaired.
func withHeaders(random *rand.Rand, pieces []moldcast.Piece) []moldcast.Piece {
	pieces, offset := slices.Clone(pieces), uint64(1<<33)
	for i, p := range pieces {
		size := len(p.Msgs.Framed())
		if p.Flags == 0 {
			pieces[i].Header = moldcast.Header{Sent: p.Time - 7e6 + moldcast.Stamp(random.IntN(100)), Offset: offset, Flags: 0x800400}
		}
		offset += uint64(size)
	}
	return pieces
}

// packetsOf returns count messages in packets of perPacket.
func packetsOf(count, perPacket int, message func(i int) []byte) (pieces []moldcast.Piece) {
	for first := 0; first < count; first += perPacket {
		var framed []byte
		for i := range perPacket {
			framed = moldcast.AppendMessage(framed, message(first+i))
		}
		pieces = append(pieces, moldcast.Piece{First: moldcast.Seq(1 + first), Msgs: moldcast.MessagesOf(framed, perPacket)})
	}
	return pieces
}

func noise(random *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(random.Uint32())
	}
	return b
}

func builderFor(sample ...[]moldcast.Piece) *Builder {
	return NewBuilder(must(NewSample(sample).Learn(func() error { return nil })))
}

func encode(b *Builder, pieces []moldcast.Piece) []byte {
	for i := range pieces {
		b.Add(&pieces[i])
	}
	return b.Finish(nil)
}

// These carry the memory of one test into the next.
var (
	usedDecoder Decoder
	usedBuffer  Buffer
)

// expect checks a block with the decoder and with the second reader.
func expect(t rapid.TB, data []byte, want []moldcast.Piece) {
	t.Helper()
	if got, err := usedDecoder.Decode(&usedBuffer, data, MaxSize); err != nil || len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
		t.Fatalf("the decoded packets differ (error: %v)", err)
	}
	var all []byte
	count := 0
	for _, p := range want {
		all = append(all, p.Msgs.Framed()...)
		count += p.Msgs.Len()
	}
	wanted := (count + 2) / 3
	leading, total, err := usedDecoder.DecodeMessages(data, wanted)
	if _, parseErr := moldcast.ParseMessages(leading.Framed(), leading.Len()); cmp.Or(err, parseErr) != nil || total != count || leading.Len() < wanted || !bytes.HasPrefix(all, leading.Framed()) {
		t.Fatalf("the first %d messages differ (error: %v)", wanted, err)
	}
	if !reflect.DeepEqual(readAsDocumented(data), want) {
		t.Fatalf("the block does not follow the package comment")
	}
}

// roundTrip returns the size of the block.
func roundTrip(t rapid.TB, b *Builder, pieces []moldcast.Piece) int {
	t.Helper()
	data := encode(b, pieces)
	expect(t, data, pieces)
	return len(data)
}

func TestAnyPacketsSurvive(t *testing.T) {
	b := builderFor(market(envtest.Rand(1, 1), 500, 20))
	rapid.Check(t, func(t *rapid.T) {
		want := make([]moldcast.Piece, rapid.IntRange(1, 20).Draw(t, "packets"))
		next := moldcast.Seq(1)
		for i := range want {
			var framed []byte
			messages := rapid.SliceOfN(rapid.SliceOf(rapid.Byte()), 1, 5).Draw(t, "messages")
			for _, m := range messages {
				framed = moldcast.AppendMessage(framed, m)
			}
			want[i] = moldcast.Piece{
				First:   next + moldcast.Seq(rapid.Uint64Max(1<<58).Draw(t, "gap")),
				Msgs:    moldcast.MessagesOf(framed, len(messages)),
				Time:    moldcast.Stamp(rapid.Int64().Draw(t, "time")),
				Arrival: moldcast.Stamp(rapid.Int64().Draw(t, "arrival")),
				Line:    rapid.Byte().Draw(t, "line"),
				Flags:   moldcast.PieceFlags(rapid.Byte().Draw(t, "flags")),
			}
			if rapid.Bool().Draw(t, "has a header") {
				want[i].Header = rapid.Make[moldcast.Header]().Draw(t, "header")
			}
			next = want[i].Range().Next
		}
		roundTrip(t, b, want)
	})
}

// randomPlan returns a plan that Learn would never choose.
func randomPlan(random *rand.Rand) (plan Plan) {
	plan.clock = clock{random.Uint64N(2000), uint8(random.IntN(20)), random.IntN(2) == 0}
	for kind := range 1 + random.IntN(4) {
		length := []int{minLength, maxLength, minLength + random.IntN(40)}[min(2, random.IntN(6))]
		p := shapePlan{shape: shape{uint8(length), uint8(kind)}, rarelySame: random.IntN(2) == 0}
		p.key.width = random.IntN(min(p.width(), wordSize) + 1)
		p.key.offset = random.IntN(p.width() - p.key.width + 1)
		for state := range p.rules {
			for i := range p.width() {
				p.rules[state] = append(p.rules[state], rule{reference(random.IntN(int(references))), uint8(random.IntN(i+1) * random.IntN(2))})
			}
		}
		plan.shapes = append(plan.shapes, p)
	}
	return plan
}

// FuzzAnyPlan checks that a plan decides only the size. The columns have many
// lengths and distributions, so this also tests the entropy coders.
func FuzzAnyPlan(f *testing.F) {
	for seed := range uint64(100) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		random := envtest.Rand(seed, 2)
		plan := randomPlan(random)
		values, shares := noise(random, maxLength), noise(random, maxLength)
		pieces := packetsOf(1+random.IntN(4000>>random.IntN(8)), 1+random.IntN(5), func(int) []byte {
			s := plan.shapes[random.IntN(len(plan.shapes))]
			m := make([]byte, s.length)
			for i := range m {
				if random.IntN(1<<(shares[i]%10)) == 0 {
					m[i] = byte(random.IntN(1 + int(values[i])>>(shares[i]%7)))
				}
				m[i] += values[i] * (shares[i] >> 7)
			}
			if m[0] = s.kind; random.IntN(30) == 0 {
				return m[:random.IntN(len(m))]
			}
			return m
		})
		b := NewBuilder(plan)
		for i := range pieces {
			b.Add(&pieces[i])
		}
		expect(t, b.encode(nil, plan.shapes), pieces) // Finish would prefer rows.
	})
}

func TestExtremeBlocksSurvive(t *testing.T) {
	random := envtest.Rand(1, 3)
	for name, pieces := range map[string][]moldcast.Piece{
		"no packets":       nil,
		"empty messages":   packetsOf(MaxSize/2, 512, func(int) []byte { return nil }),
		"most packets":     packetsOf(MaxSize/minPacketSize, 1, func(int) []byte { return noise(random, 1) }),
		"tallest columns":  packetsOf(MaxSize/8, 64, func(i int) []byte { return be.AppendUint32([]byte{'A', byte(random.IntN(9))}, uint32(i)) }),
		"longest messages": packetsOf(8, 1, func(int) []byte { return noise(random, 65485) }),
		"too many shapes":  packetsOf(9000, 3, func(i int) []byte { return be.AppendUint64([]byte{byte(i)}, uint64(i)) }),
		"too many columns": packetsOf(2000, 1, func(i int) []byte { return be.AppendUint32(make([]byte, 200+i%60), uint32(i)) }),
	} {
		t.Run(name, func(t *testing.T) { roundTrip(t, builderFor(pieces), pieces) })
	}
	t.Run("too many keys", func(t *testing.T) {
		roundTrip(t, builderFor(market(random, 1000, 20)), market(random, 18_000, 3*maxKeys))
	})
}

func TestColumnsAreSmallerThanRows(t *testing.T) {
	random := envtest.Rand(1, 4)
	b := builderFor(market(random, 3000, 100))
	pieces := market(random, 5000, 100)
	if columns, rows := roundTrip(t, b, pieces), roundTrip(t, NewBuilder(Plan{}), pieces); columns > rows*55/100 {
		t.Errorf("columns take %d bytes, and rows %d", columns, rows)
	}
}

func TestPlanIsBorrowedOnlyForTheSameKindOfFeed(t *testing.T) {
	random := envtest.Rand(1, 4)
	lender := must(NewSample([][]moldcast.Piece{market(random, 3000, 100)}).Learn(func() error { return nil }))
	pieces := market(random, 2000, 30)
	plan, ok := NewSample([][]moldcast.Piece{pieces}).Borrow(lender)
	b := builderFor(pieces)
	learned := roundTrip(t, b, pieces)
	b.SetPlan(plan)
	if borrowed := roundTrip(t, b, pieces); !ok || borrowed > learned*103/100 {
		t.Errorf("a borrowed plan (%v) takes %d bytes, and a learned one %d", ok, borrowed, learned)
	}
	other := packetsOf(2000, 1, func(i int) []byte { return be.AppendUint64([]byte{'X'}, uint64(i)) })
	if _, ok := NewSample([][]moldcast.Piece{other}).Borrow(lender); ok {
		t.Error("another feed has borrowed the plan")
	}
}

// Only the send time costs anything. Its noise is that of the arrival time and 7 bits more.
func TestHeadersAreCheap(t *testing.T) {
	random := envtest.Rand(1, 10)
	pieces := market(random, 3000, 100)
	for _, b := range []*Builder{builderFor(pieces), NewBuilder(Plan{})} {
		if extra := roundTrip(t, b, withHeaders(random, pieces)) - roundTrip(t, b, pieces); extra > 2*len(pieces) {
			t.Errorf("%d headers take %d bytes", len(pieces), extra)
		}
	}
}

// The feed changes in the middle of a segment to messages that suit only zstd.
func TestRowsAreTheFallback(t *testing.T) {
	random := envtest.Rand(1, 5)
	usual, text := market(random, 3000, 100), noise(random, 20_000)
	for name, period := range map[string]int{"larger columns": 5000, "smaller columns": 50} {
		b := builderFor(usual)
		roundTrip(t, b, usual)
		changed := packetsOf(5000, 50, func(i int) []byte {
			m := append([]byte{'Q'}, text[i%period:][:20]...)
			if period < 5000 {
				clear(m[1:9])
			}
			return m
		})
		if got, rows := roundTrip(t, b, changed), roundTrip(t, NewBuilder(Plan{}), changed); got > rows {
			t.Errorf("%s: the block takes %d bytes, and rows %d", name, got, rows)
		}
	}
}

// A capture must stop within a second, also while it seals.
func TestLearnCanBeInterrupted(t *testing.T) {
	sample, stop := [][]moldcast.Piece{market(envtest.Rand(1, 9), 60, 5)}, errors.New("stop")
	steps := 0
	must(NewSample(sample).Learn(func() error { steps++; return nil }))
	for _, left := range []int{1, steps / 2, steps} {
		_, err := NewSample(sample).Learn(func() error {
			if left--; left == 0 {
				return stop
			}
			return nil
		})
		if err != stop || left != 0 {
			t.Errorf("Learn returned %v, %d steps after the interruption", err, -left)
		}
	}
}

func TestDecodeKeepsEarlierResults(t *testing.T) {
	pieces := market(envtest.Rand(1, 6), 2000, 20)
	b := builderFor(pieces)
	var got []moldcast.Piece
	for part := range slices.Chunk(pieces, 500) {
		data := encode(b, part)
		got = append(got, must(usedDecoder.Decode(nil, data, MaxSize))...)
		clear(data)
	}
	if !reflect.DeepEqual(got, pieces) {
		t.Error("the packets differ")
	}
}

func TestDecodeKeepsTheLimit(t *testing.T) {
	for length, size := range map[int]int{98: 10 * 100, 1: 10 * minPacketSize} {
		data := encode(NewBuilder(Plan{}), packetsOf(10, 1, func(int) []byte { return bytes.Repeat([]byte{1}, length) }))
		must(usedDecoder.Decode(nil, data, size))
		if _, err := usedDecoder.Decode(nil, data, size-1); !errors.Is(err, ErrInvalid) {
			t.Errorf("a block of %d bytes passed a lower limit: %v", size, err)
		}
	}
}

var rewrite = flag.Bool("rewrite", false, "write testdata/market.block again, after a change of the format")

// An update of a library must not make sealed blocks unreadable.
func TestStoredBlockStaysReadable(t *testing.T) {
	const file = "testdata/market.block"
	pieces := market(rand.New(rand.NewPCG(1, 1)), 600, 20)
	if *rewrite {
		if err := os.WriteFile(file, []byte(base64.StdEncoding.EncodeToString(encode(builderFor(pieces), pieces))+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	expect(t, must(base64.StdEncoding.AppendDecode(nil, must(os.ReadFile(file)))), pieces)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
