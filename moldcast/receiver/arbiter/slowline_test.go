package arbiter_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// Each of the first packets arrives on only one line, in every combination. The slow one may have other bytes.
func TestASlowLineProvesItsFirstMessagesWithItsFirstCopy(t *testing.T) {
	t.Parallel()
	const packets = 8
	for pattern := range 2 << packets {
		w := newWorld(t, arbiter.Config{From: 1, Lines: 2}, 1)
		letter := 'a' + byte(pattern>>packets)
		lost, mostLost := 0, 0
		for i := range 40 {
			r := Range{First: Seq(1 + 10*i), Next: Seq(11 + 10*i)}
			isOnlySlow := i < packets && pattern>>i&1 == 1
			if !isOnlySlow {
				w.offer(packet(0, 1, 'a', r))
			}
			lost++
			if isOnlySlow || i >= packets && letter == 'a' {
				lost = 0
				w.after(2*time.Second, func() { w.offer(packet(1, 1, letter, r)) })
			}
			mostLost = max(mostLost, lost)
			w.wait(10 * time.Millisecond)
		}
		w.wait(10 * time.Second)
		take := w.takes[0]
		if take.looksSound() && take.isMixed() || !take.looksSound() && mostLost <= continuity.NearPackets {
			t.Errorf("pattern %b: %s", pattern, w.summary())
		}
	}
}
