package moldcast

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	_ "github.com/moldtape/moldtape/moldcast/support/envtest"
)

// ringPiece returns messages whose bytes depend on their sequence and on salt.
func ringPiece(first Seq, count, size int, salt byte) Piece {
	var b []byte
	for i := range Seq(count) {
		b = AppendMessage(b, bytes.Repeat([]byte{byte(first+i) + salt}, size))
	}
	return Piece{First: first, Msgs: MessagesOf(b, count)}
}

func TestRingHoldsTheNewestPiecesInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const limit = 256 << 10
		size := rapid.SampledFrom([]int{1, 300, 3000}).Draw(t, "size")
		base := rapid.SampledFrom([]Seq{1, ^Seq(0) - 5000}).Draw(t, "base")
		r, next, total := NewRing(limit), base, 0
		addedAt := map[Seq]int{}
		for range 200 {
			if rapid.Bool().Draw(t, "jump") {
				next = base + Seq(rapid.IntRange(0, 900).Draw(t, "first"))
			}
			p := ringPiece(next, rapid.IntRange(0, 9).Draw(t, "count"), size, 0)
			r.Add(p)
			for ; next < p.Range().Next; next++ {
				addedAt[next] = total
			}
			total += 24 + len(p.Msgs.Framed())
			if same, _ := r.Compare(p.First, p.Msgs); same != p.Msgs.Len() {
				t.Fatalf("%d messages of %v are held", same, p.Range())
			}
		}
		held := 0
		for q := base; q < base+1000; q++ {
			same, different := r.Compare(q, ringPiece(q, 1, size, 0).Msgs)
			at, added := addedAt[q]
			if different > 0 || same > 0 && !added || same == 0 && added && total-at < limit/3 {
				t.Fatalf("message %d: %d same, %d different, added %v", q, same, different, added)
			}
			held += same
		}
		if same, different := r.Compare(base, ringPiece(base, 1000, size, 1).Msgs); same != 0 || different != held || held*size > limit {
			t.Fatalf("other bytes: %d same and %d different of %d", same, different, held)
		}
	})
}

func TestRingTakesMoreMessagesThanAPacket(t *testing.T) {
	r, p := NewRing(1<<20), ringPiece(1, 70_000, 1, 0)
	r.Add(p)
	if same, _ := r.Compare(1, p.Msgs); same != 70_000 {
		t.Errorf("%d messages are held", same)
	}
}

func TestFullRingDoesNotAllocate(t *testing.T) {
	r, p := NewRing(1<<20), ringPiece(1, 2, 30, 0)
	fill := func() {
		for range 50_000 {
			r.Add(p)
			r.Compare(p.First-min(p.First, 500), p.Msgs)
			p.First += 2
		}
	}
	fill()
	if n := testing.AllocsPerRun(5, fill); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkRingAddAndCompare(b *testing.B) {
	r, p := NewRing(8<<20), ringPiece(100, 1, 36, 0)
	for b.Loop() {
		r.Add(p)
		r.Compare(p.First-20, p.Msgs)
		p.First++
	}
}

// pageStack is a PagePool that forgets nothing.
type pageStack []any

func (s *pageStack) Put(page any) { *s = append(*s, page) }

func (s *pageStack) Get() (page any) {
	if n := len(*s); n > 0 {
		page = (*s)[n-1]
		*s = (*s)[:n-1]
	}
	return page
}

func TestRingsReuseEachOthersPagesAndKeepTheirOwnMessages(t *testing.T) {
	const burst = 100
	var spare pageStack
	rings := []*Ring{NewRing(0), NewRing(0)}
	message := func(ring int, q Seq) []byte {
		return AppendMessage(nil, bytes.Repeat([]byte{byte(ring), byte(q)}, 500))
	}
	for round := range 6 {
		i, first := round%2, Seq(1+round/2*burst)
		r := rings[i]
		r.Pin(r.Position(), 2*ringPage, &spare)
		before := len(spare)
		for q := first; q < first+burst; q++ {
			r.Add(Piece{First: q, Msgs: MessagesOf(message(i, q), 1)})
		}
		if round > 0 && len(spare) >= before {
			t.Errorf("round %d: the ring has grown without the %d spare pages", round, before)
		}
		for q := Seq(1); q < first+burst; q++ {
			held := r.From(q)
			mayBeFreed := q < first && held.Len() == 0
			if !mayBeFreed && !bytes.Equal(held.Framed(), message(i, q)) {
				t.Fatalf("round %d: message %d is wrong", round, q)
			}
		}
		r.Pin(r.Position(), 2*ringPage, &spare)
	}
}
