package book_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// checkInvariants checks what must hold for any messages. The books are saved before the message cut.
func checkInvariants(t *testing.T, s stream, cut int) {
	t.Helper()
	whole, seen := book.New(s.config(nil)), follower{}
	var saved []byte
	var events []string
	for i := range s.messages {
		if i == cut {
			saved = whole.Save()
		}
		e := s.apply(whole, i)
		events = append(events, describeEvent(e)+describeOrder(e))
		if err := seen.follow(whole, e); err != nil {
			t.Fatalf("message %d: %v", i+1, err)
		}
	}
	if saved == nil {
		saved = whole.Save()
	}
	resumed := load(t, s.config(nil), saved)
	for i := cut; i < len(s.messages); i++ {
		e := s.apply(resumed, i)
		if got := describeEvent(e) + describeOrder(e); got != events[i] {
			t.Fatalf("message %d after a Load: got %q, want %q", i+1, got, events[i])
		}
	}
	wantBooks(t, "after a Load", resumed.All(), whole.All())
	if !bytes.Equal(resumed.Save(), whole.Save()) {
		t.Fatal("Save gives other bytes after a Load")
	}
	if next := moldcast.Seq(len(s.messages) + 1); !reflect.DeepEqual(resumed.Image(next, 1), whole.Image(next, 1)) {
		t.Fatal("Image gives another result after a Load")
	}
	wantBooks(t, "the shards", inShards(t, s, book.New(s.config(nil)).Save(), 0), whole.All())
	wantBooks(t, "the shards after a Load", inShards(t, s, saved, cut), whole.All())
}

// inShards loads two shards, queues the messages from first on, and returns all books.
func inShards(t *testing.T, s stream, saved []byte, first int) (all []*book.Book) {
	for _, low := range []bool{true, false} {
		shard := load(t, s.config(func(symbol string) bool { return symbol < "B" == low }), saved)
		for i := first; i < len(s.messages); i++ {
			if s.messages[i] == nil {
				s.apply(shard, i)
			} else if m := s.decode(moldcast.Seq(i+1), s.messages[i]); !shard.QueueLocal(m, false) {
				shard.Queue(m, false)
			}
		}
		all = append(all, shard.All()...)
	}
	return all
}

func load(t *testing.T, cfg book.Config, saved []byte) *book.Books {
	t.Helper()
	books, err := book.Load(cfg, saved)
	if err != nil {
		t.Fatal(err)
	}
	return books
}

func wantBooks(t *testing.T, what string, got, want []*book.Book) {
	t.Helper()
	describe := func(all []*book.Book) (text string) {
		for _, b := range all {
			text += fmt.Sprintln(b.Symbol, b.Seq, b.Time, b.Status(), b.Fault, b.Top(book.Bid, 0), b.Top(book.Ask, 0), b.Trades())
		}
		return text
	}
	if describe(got) != describe(want) {
		t.Fatalf("%s:\n%swant:\n%s", what, describe(got), describe(want))
	}
}

// A follower knows the books only from their events, as a live client does.
type follower map[string]*followed

type followed struct {
	book.Levels
	status book.Status
}

func (f follower) follow(books *book.Books, e *book.Event) error {
	for _, b := range books.All() {
		c := f[b.Symbol]
		fresh := c == nil || e.All
		if fresh {
			c = &followed{status: b.Status()}
			f[b.Symbol] = c
			for _, side := range []book.Side{book.Bid, book.Ask} {
				for _, level := range b.Top(side, 0) {
					c.Set(side, level)
				}
			}
		}
		bid, ask := c.Best(book.Bid), c.Best(book.Ask)
		if b == e.Book && !fresh {
			for _, change := range e.Changes {
				c.Set(change.Side, change.Level)
			}
			if changed := bid != b.Best(book.Bid) || ask != b.Best(book.Ask) || c.status != b.Status(); changed != e.Quote {
				return fmt.Errorf("%s: Quote is %v", b.Symbol, e.Quote)
			}
			c.status = b.Status()
		}
		for _, side := range []book.Side{book.Bid, book.Ask} {
			if !slices.Equal(c.Top(side, 0), b.Top(side, 0)) || c.status != b.Status() {
				return fmt.Errorf("%s is %s with %v, but its events give %s with %v",
					b.Symbol, b.Status(), b.Top(side, 0), c.status, c.Top(side, 0))
			}
		}
	}
	return nil
}

// randomStream has so few symbols, orders and prices that all checks fail now and then.
func randomStream(rng *rand.Rand, protocol *fields.Protocol) stream {
	add := []string{"add @ # B #00 #", "add @ # S #00 #", "add @ # B #00 #", "add @ # S #00 #", "delete @ #"}
	common := []string{"trade @ #00 # #", "cross @ #00 # #", "status @ T"}
	rare := []string{"system O", "system S", "status @ H"}
	rareAtIEX := []string{"break @ #00 # #", "operational @ O", "operational @ N"}
	lines := []string{"system O"}
	switch protocol {
	case fields.ITCH:
		common = slices.Concat(common, add, []string{
			"cancel @ # #00", "replace @ # # #00 #", "execute @ # #00 #", "execute @ # #00 # # Y", "execute @ # #00 # # N", "break @ #",
		})
		rare = append(rare, "directory @ 6#", "add @ # ? #00 #", "add @ # B 0 #", "breaker 1", "operational @ H Q", "operational @ T Q")
	case fields.DEEP:
		common = append(common, "bid @ #00 #", "ask @ #00 #", "bid @ 0 #", "ask @ 0 #", "bid @ #00 # more", "ask @ 0 # more")
		rare = append(append(rare, rareAtIEX...), "bid @ #00 -#")
	case fields.TOPS:
		common = append(common, "quote @ #00 # # #00", "quote @ 0 # # #00", "quote @ 0 0 0 0 halted")
		rare = append(append(rare, rareAtIEX...), "bid @ #00 -#")
	case fields.DEEPPlus:
		common = slices.Concat(common, add, []string{"modify @ # #00 #", "execute @ # #00 # # 32"})
		rare = append(append(rare, rareAtIEX...), "clear @", "modify @ # 0 #", "add @ # B #00 -#")
	case fields.PITCH:
		common = append(add, "modify @ # #00 #", "cancel @ # #00", "execute @ # #00 #", "execute @ # #00 # # #00", "trade @ #00 # #")
		rare = []string{"clear", "clear", "status @ H", "status @ T", "break @ #", "modify @ # 0 #", "add @ # B 0 #"}
		lines = nil
	case fields.Pillar:
		common = append(add, "modify @ # #00 #", "replace @ # # #00 #", "execute @ # #00 # # Y @FTI", "trade @ #00 # # Y", "clear @")
		rare = []string{"directory C 6", "directory @ 7", "status @ 4", "status @ 5", "status @ P", "break @ #", "correct @ # #00"}
		lines = []string{"directory A 6", "directory B 4"}
	}
	rare = append(rare, "hole", "hex 41", "hex 7a")
	for range 60 {
		from := common
		if rng.IntN(12) == 0 {
			from = rare
		}
		lines = append(lines, strings.Map(func(c rune) rune {
			switch c {
			case '@':
				return 'A' + rng.Int32N(3)
			case '#':
				return '1' + rng.Int32N(6)
			}
			return c
		}, from[rng.IntN(len(from))]))
	}
	return encodeAll(protocol, lines)
}

func TestEventsShardsAndSavedBooksAgreeWithTheWhole(t *testing.T) {
	for i := range envtest.Size(800, 60) {
		rng := envtest.Rand(uint64(i), 20)
		s := randomStream(rng, protocols[i%6])
		checkInvariants(t, s, rng.IntN(len(s.messages)+1))
	}
}

// In the input, each message follows its length in one byte. The length 255 is a hole.
func FuzzApply(f *testing.F) {
	for i := range 6 {
		s := randomStream(rand.New(rand.NewPCG(uint64(i), 1)), protocols[i%6])
		var data []byte
		for _, m := range s.messages[:20] {
			data = append(append(data, byte(len(m))), m...)
		}
		f.Add(uint8(i), uint8(5*i), data)
	}
	f.Fuzz(func(t *testing.T, protocol, cut uint8, data []byte) {
		s := stream{protocol: protocols[protocol%6]}
		for len(data) > 0 && len(s.messages) < 256 {
			var m []byte
			if n := int(data[0]); n != 255 {
				m = slices.Clip(data[1:min(1+n, len(data))])
			}
			s.messages, data = append(s.messages, m), data[1+len(m):]
		}
		checkInvariants(t, s, int(cut))
	})
}

func FuzzLoad(f *testing.F) {
	streams := map[uint8]stream{}
	for protocol := range uint8(6) {
		s := randomStream(rand.New(rand.NewPCG(1, 2)), protocols[protocol])
		books := book.New(s.config(nil))
		for i := range s.messages {
			s.apply(books, i)
		}
		saved := books.Save()
		f.Add(protocol, saved)
		f.Add(protocol, saved[:len(saved)-1])
		streams[protocol%6] = s
	}
	f.Fuzz(func(t *testing.T, protocol uint8, saved []byte) {
		s := streams[protocol%6]
		books, err := book.Load(s.config(nil), saved)
		if err != nil {
			return
		}
		for i := 1; i < len(s.messages); i++ { // The first message would empty the books.
			s.apply(books, i)
		}
		books.Save()
		books.Image(1, 1)
	})
}

func TestGeneratedDayPassesAllChecks(t *testing.T) {
	for _, day := range []itchgen.Day{{}, {Symbols: 1, Orders: 2}, {Symbols: 8000, Orders: 2_000_000}} {
		day.Messages, day.Seed = envtest.Size(150_000, 15_000), envtest.Seed()
		s := stream{protocol: fields.ITCH}
		books, g := book.New(s.config(nil)), day.Generator()
		for seq := range moldcast.Seq(day.Messages) {
			m, _ := g.Next()
			books.Apply(s.decode(seq+1, m))
		}
		if books.Checks != (book.Checks{}) || len(books.All()) == 0 {
			t.Errorf("%+v: %+v, %d books", day, books.Checks, len(books.All()))
		}
		for _, b := range books.All() {
			if b.Status() != book.OK {
				t.Fatalf("%+v: %s is %s: %s", day, b.Symbol, b.Status(), b.Fault)
			}
		}
	}
}

func TestExcessOfALimitDegradesTheBook(t *testing.T) {
	envtest.LongOnly(t)
	var levels, event []string
	for price := range 1<<16 + 1 {
		levels = append(levels, fmt.Sprint("bid A 100 ", price+1))
	}
	for range 1 << 10 {
		event = append(event, "bid A 100 1 more")
	}
	for want, lines := range map[string][]string{"limit of price levels": levels, "limit of changes": event} {
		s := encodeAll(fields.DEEP, slices.Concat([]string{"system O", "bid B 100 1"}, lines))
		books := book.New(s.config(nil))
		for i := range s.messages {
			s.apply(books, i)
		}
		if a, b := books.Book("A"), books.Book("B"); !strings.Contains(a.Fault, want) || a.Len() > 1<<16 || b.Fault != "" {
			t.Errorf("%s: A has %d levels and the fault %q; B has %q", want, a.Len(), a.Fault, b.Fault)
		}
	}
}

func TestLevelsEqualAMap(t *testing.T) {
	rng := envtest.Rand(20, 2)
	for _, side := range []book.Side{book.Bid, book.Ask} {
		var levels book.Levels
		sizes := map[book.Price]uint64{}
		for round := range 40 {
			first := rng.IntN(1500)
			for _, i := range rng.Perm(rng.IntN(1000)) {
				level := book.Level{Price: book.Price(first + i), Size: rng.Uint64N(9) * uint64(round%2)}
				levels.Set(side, level)
				sizes[level.Price] = level.Size
			}
			var want []book.Level
			for _, price := range slices.Sorted(maps.Keys(sizes)) {
				if sizes[price] > 0 {
					want = append(want, book.Level{Price: price, Size: sizes[price]})
				}
			}
			if side == book.Bid {
				slices.Reverse(want)
			}
			if !slices.Equal(levels.Top(side, 0), want) || len(want) > 0 && levels.Best(side) != want[0] || levels.Bytes() < 16*len(want) {
				t.Fatalf("round %d: got %v, want %v", round, levels.Top(side, 0), want)
			}
		}
	}
}

// Each new price is the worst of its side. With quadratic time, this test would take minutes.
func TestHostileOrdersTakeMemoryOnlyWhileTheyAreOpen(t *testing.T) {
	envtest.LongOnly(t)
	const orders = 200_000
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	add, remove := words{"add", "A", "0", "S", "1", "0"}.itch(2), words{"delete", "A", "0"}.itch(2)
	for _, step := range []uint64{1, 1 << 20, 1 << 46, 1<<32 + 1, 1<<64 - 1, 0xf1de83e19937733d} {
		s := encodeAll(fields.ITCH, []string{"system O"})
		books := book.New(s.config(nil))
		s.apply(books, 0)
		before := heap()
		for i := range uint64(orders) {
			binary.BigEndian.PutUint64(add[11:], i*step)
			binary.BigEndian.PutUint32(add[32:], uint32(i<<16))
			books.Apply(s.decode(2, add))
		}
		open := heap() - before
		for i := range uint64(orders) {
			binary.BigEndian.PutUint64(remove[11:], i*step)
			books.Apply(s.decode(3, remove))
		}
		left := heap() - before
		if b := books.Book("A"); b.Status() != book.OK || b.Len() > 0 || open > 100*orders || left > orders {
			t.Errorf("step %#x: %q, %d levels, %d bytes while open, %d afterwards", step, b.Fault, b.Len(), open, left)
		}
	}
}

// The scripts cover the types that are left out here.
func TestNoOtherTypeChangesAStatus(t *testing.T) {
	for protocol, types := range map[*fields.Protocol]string{fields.ITCH: "RYLVKJINO", fields.DEEP: "DIPEXA", fields.TOPS: "DIPXA"} {
		for state, want := range map[string]book.Status{"T": book.OK, "H": book.Halted} {
			s := encodeAll(protocol, []string{"system O", "status A " + state})
			for _, code := range []byte(types) {
				for _, filler := range []byte("HTNO") {
					s.messages = append(s.messages, slices.Concat([]byte{code}, s.messages[1][1:19], bytes.Repeat([]byte{filler}, 70)))
				}
			}
			books := book.New(s.config(nil))
			for i, m := range s.messages {
				s.apply(books, i)
				if i > 0 && books.Book("A").Status() != want || books.Checks != (book.Checks{}) {
					t.Fatalf("%s, type %c: %s, %+v", protocol.Name, m[0], books.Book("A").Status(), books.Checks)
				}
			}
		}
	}
}
