package arbiter_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// reset sends the packet with which a venue announces a new number. One line always
// delivers it. If both lose it, a small step looks like a gap or like a standby.
func (s *sender) reset(to Seq) {
	loss, sure := s.loss, s.random.IntN(len(s.lines))
	for i, line := range s.lines {
		if s.loss = loss; i == sure {
			s.loss = 0
		}
		p := packet(line, s.host, s.letter, Range{First: to, Next: to + 1})
		p.Reset = true
		s.send(p)
	}
	s.next, s.loss = to+1, loss
	s.wait(5 * time.Millisecond)
}

// rollOver passes the highest number without a loss. A hole there has the numbers with which a
// reset begins. A reset within a second of such a hole is out of scope.
func (s *sender) rollOver() {
	loss := s.upTo(feed.Lap - 1).loss
	s.loss = 0
	s.upTo(feed.Lap + 10).loss = loss
}

// Each take must hold the messages of one side of the reset, although both lines
// lose, repeat and reorder packets. A message is missing only if both lines lost it.
func TestResetsOnTwoLossyLines(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		feed          string
		from, to, new Seq
	}{
		{"nyse-pillar", 1, 3000, 1},
		{"nyse-pillar", 1, 200, 1},
		{"nyse-pillar", feed.Lap - 500, feed.Lap + 300, 1},
		{"nyse-pillar", feed.Lap - 500, feed.Lap - 100, 1},
		{"cta", 1, 3000, 10_000},
		{"cta", 1, 3000, 2500},
		{"cboe-pitch", 1, 3000, 1},
		{"cboe-pitch", feed.Lap - 500, feed.Lap + 300, 1},
		{"cboe-pitch", 7_000_000, 7_001_000, 1},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			for seed := range uint64(envtest.Size(300, 10)) {
				w := newWorld(t, arbiter.Config{Feed: propertiesOf(t, c.feed)}, seed)
				w.loss, w.repeat, w.late = 0.03, 0.02, 0.02
				s := w.sender('a', 0, 1)
				s.next = c.from
				if c.to > feed.Lap {
					s.rollOver()
				}
				s.upTo(c.to).wait(5 * time.Millisecond)
				if s.letter, s.next = 'b', c.new; c.feed != "cboe-pitch" {
					s.reset(c.new)
				}
				s.upTo(c.new + 1000).rest().stop()
				if len(w.takes) != 2 || !w.holdsAll(w.takes[0], 'a') || !w.holdsAll(w.takes[1], 'b') {
					t.Errorf("seed %d: %v", seed, w.takes)
				}
			}
		})
	}
}

// holdsAll reports whether t holds exactly the delivered messages with a letter.
func (w *world) holdsAll(t *take, letter byte) bool {
	return len(t.letters) == 1 && t.letters[letter] != nil && t.held.Count() == w.offered[letter].Count()
}

// noteOffered remembers the messages that a line has delivered.
func (w *world) noteOffered(p *merge.Packet) {
	if p.Kind == moldcast.Data {
		letter := p.Msgs.Framed()[2]
		if w.offered[letter] == nil {
			w.offered[letter] = new(moldcast.Set)
		}
		w.offered[letter].Add(p.Range())
	}
}
