package receiver

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

func TestOnlyALoopGivesOneWarning(t *testing.T) {
	for template, want := range map[byte]int{52: 1, 46: 0} {
		var log strings.Builder
		c := loopCheck{detector: feed.NewLoopDetector(feed.CME{})}
		for range 3 * loopCheckPackets {
			c.add(&feed.Packet{Datagram: []byte{16: template, 21: 0}})
			c.warn(slog.New(slog.NewTextHandler(&log, nil)), feed.CME{})
		}
		if got := strings.Count(log.String(), "cme-mdp3/loop"); got != want {
			t.Errorf("template %d: %d warnings, want %d", template, got, want)
		}
	}
}
