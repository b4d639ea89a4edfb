package book_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/moldcast/testenv"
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
		events = append(events, describeEvent(e))
		if err := seen.follow(whole, e); err != nil {
			t.Fatalf("message %d: %v", i+1, err)
		}
	}
	if saved == nil {
		saved = whole.Save()
	}
	resumed := load(t, s.config(nil), saved)
	for i := cut; i < len(s.messages); i++ {
		if got := describeEvent(s.apply(resumed, i)); got != events[i] {
			t.Fatalf("message %d after a Load: got %q, want %q", i+1, got, events[i])
		}
	}
	wantBooks(t, "after a Load", resumed.All(), whole.All())
	if !bytes.Equal(resumed.Save(), whole.Save()) {
		t.Fatal("Save gives other bytes after a Load")
	}
	wantBooks(t, "the shards", inShards(t, s, book.New(s.config(nil)).Save(), 0), whole.All())
	wantBooks(t, "the shards after a Load", inShards(t, s, saved, cut), whole.All())
}

// inShards loads two shards, applies the messages from first on, and returns all books.
func inShards(t *testing.T, s stream, saved []byte, first int) (all []*book.Book) {
	for _, low := range []bool{true, false} {
		shard := load(t, s.config(func(symbol string) bool { return symbol < "B" == low }), saved)
		for i := first; i < len(s.messages); i++ {
			s.apply(shard, i)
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
			text += fmt.Sprintln(b.Symbol, b.Seq, b.Time, b.Status(), b.Fault, b.Top(book.Bid, 0), b.Top(book.Ask, 0), b.Trades)
		}
		return text
	}
	if describe(got) != describe(want) {
		t.Fatalf("%s:\n%swant:\n%s", what, describe(got), describe(want))
	}
}

// A follower knows the books only from their events, as a live session does.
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
func randomStream(rng *rand.Rand, deep bool) stream {
	common := []string{
		"add @ # B #00 #", "add @ # S #00 #", "add @ # B #00 #", "add @ # S #00 #", "delete @ #", "cancel @ # #00",
		"replace @ # # #00 #", "execute @ # #00 #", "execute @ # #00 # # Y", "execute @ # #00 # # N", "break @ #",
	}
	rare := []string{"directory @ 6#", "add @ # ? #00 #", "add @ # B 0 #"}
	if deep {
		common = []string{"bid @ #00 #", "ask @ #00 #", "bid @ 0 #", "ask @ 0 #", "bid @ #00 # more", "ask @ 0 # more"}
		rare = []string{"bid @ #00 -#", "break @ #00 # #"}
	}
	common = append(common, "trade @ #00 # #", "cross @ #00 # #", "status @ T")
	rare = append(rare, "system O", "system S", "status @ H", "hole", "hex 41", "hex 7a")
	lines := []string{"system O"}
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
	return encodeAll(deep, lines)
}

func TestEventsShardsAndSavedBooksAgreeWithTheWhole(t *testing.T) {
	for i := range testenv.Size(400, 30) {
		rng := testenv.Rand(uint64(i), 20)
		s := randomStream(rng, i%2 == 1)
		checkInvariants(t, s, rng.IntN(len(s.messages)+1))
	}
}

// In the input, each message follows its length in one byte. The length 255 is a hole.
func FuzzApply(f *testing.F) {
	for i := range 4 {
		s := randomStream(rand.New(rand.NewPCG(uint64(i), 1)), i%2 == 1)
		var data []byte
		for _, m := range s.messages[:20] {
			data = append(append(data, byte(len(m))), m...)
		}
		f.Add(s.deep, uint8(5*i), data)
	}
	f.Fuzz(func(t *testing.T, deep bool, cut uint8, data []byte) {
		s := stream{deep: deep}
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
	streams := map[bool]stream{}
	for _, deep := range []bool{false, true} {
		s := randomStream(rand.New(rand.NewPCG(1, 2)), deep)
		books := book.New(s.config(nil))
		for i := range s.messages {
			s.apply(books, i)
		}
		saved := books.Save()
		f.Add(deep, saved)
		f.Add(deep, saved[:len(saved)-1])
		streams[deep] = s
	}
	f.Fuzz(func(t *testing.T, deep bool, saved []byte) {
		s := streams[deep]
		books, err := book.Load(s.config(nil), saved)
		if err != nil {
			return
		}
		for i := 1; i < len(s.messages); i++ { // The first message would empty the books.
			s.apply(books, i)
		}
		books.Save()
	})
}

func TestGeneratedDayPassesAllChecks(t *testing.T) {
	for _, day := range []itch.Day{{}, {Symbols: 1, Orders: 2}, {Symbols: 8000, Orders: 2_000_000}} {
		day.Messages, day.Seed = testenv.Size(150_000, 15_000), testenv.Seed()
		books, g := book.New(book.Config{Protocol: book.ITCH}), day.Generator()
		for seq := range moldcast.Seq(day.Messages) {
			m, _ := g.Next()
			books.Apply(seq+1, m)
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
	testenv.LongOnly(t)
	var levels, event []string
	for price := range 1<<16 + 1 {
		levels = append(levels, fmt.Sprint("bid A 100 ", price+1))
	}
	for range 1 << 10 {
		event = append(event, "bid A 100 1 more")
	}
	for want, lines := range map[string][]string{"limit of price levels": levels, "limit of changes": event} {
		s := encodeAll(true, slices.Concat([]string{"system O", "bid B 100 1"}, lines))
		books := book.New(s.config(nil))
		for i := range s.messages {
			s.apply(books, i)
		}
		if a, b := books.Book("A"), books.Book("B"); !strings.Contains(a.Fault, want) || a.Len() > 1<<16 || b.Fault != "" {
			t.Errorf("%s: A has %d levels and the fault %q; B has %q", want, a.Len(), a.Fault, b.Fault)
		}
	}
}
