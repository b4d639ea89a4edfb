package conformance

import (
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

func TestGeneratedDaysHaveSoundBooksAndNoEqualMessages(t *testing.T) {
	for name, protocol := range map[string]*fields.Protocol{moldcast.DefaultFeed: fields.ITCH, recovery.Cboe: fields.PITCH, recovery.NYSE: fields.Pillar} {
		cfg := book.Config{Protocol: protocol}
		cfg.Calendar.Learn(openOfDay(), generatedOpen)
		books, decoder := book.New(cfg), book.NewDecoder(cfg)
		g := generators(1, true)[name]
		seen := map[string]bool{}
		actions := map[book.Action]int{}
		for q := moldcast.Seq(1); q <= sampleSize; q++ {
			message := g.message(q, generatedOpen)
			seen[string(message)] = true
			if code := message[map[string]int{recovery.Cboe: 1, recovery.NYSE: 2}[name]]; len(message) < protocol.Sizes()[code] {
				t.Fatalf("%s: message %d is too short: %x", name, q, message)
			}
			var m book.Message
			decoder.Decode(&m, message, q, &moldcast.Piece{Time: generatedOpen})
			actions[books.Apply(&m).Order.Action]++
		}
		if len(seen) != sampleSize || books.Checks != (book.Checks{}) || len(books.All()) != len(generatedSymbols) {
			t.Errorf("%s: %d different messages, %d books, %+v", name, len(seen), len(books.All()), books.Checks)
		}
		if min(actions[book.Add], actions[book.Modify], actions[book.Execute], actions[book.Delete]) < sampleSize/10 {
			t.Errorf("%s: the actions are %v", name, actions)
		}
		for _, b := range books.All() {
			if b.Status() != book.OK {
				t.Errorf("%s: the book of %s is %v: %s", name, b.Symbol, b.Status(), b.Fault)
			}
		}
	}
}
