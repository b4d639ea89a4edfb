package e2e

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
)

// Only heartbeats follow the lost packets. The earlier ones must not announce too much.
func TestHeartbeatsOfEachFeedRevealALossAtTheEnd(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, venueFeeds, func(t *testing.T, feed string) {
		for _, packets := range []int{0, 1, 5}[:envtest.Size(3, 2)] {
			c, v := captureTwoLines(t, t.TempDir(), feed, "--gap-timeout", "1ms"), newVenue(feed, 1)
			c.both(slices.Concat(v.startOfDay(), v.burst(20), v.quiet(), v.burst(20))...)
			lost := uint64(numbersIn(v.burst(packets)))
			c.both(v.heartbeat())
			c.await()
			c.stop()
			imported := t.TempDir()
			var day []flowtest.Datagram
			for i, d := range c.sent[0] {
				day = append(day, flowtest.Datagram{Time: time.UnixMilli(1.7e12 + int64(i)), Payload: d.bytes})
			}
			writeDatagrams(t, filepath.Join(imported, "day.pcap"), day)
			Run(t, imported, 0, append([]string{"import", "day.pcap", "--feed", feed, "--channel", "default"}, withAcme(t)...)...)
			for way, dir := range map[string]string{"capture": c.dir, "import": imported} {
				if info := Recordings(t, dir, c.channel, 1)[0]; info.Missing != lost || (info.Verdict == "incomplete") != (lost > 0) {
					t.Errorf("the %s lacks %d and is %s, but %d were lost", way, info.Missing, info.Verdict, lost)
				}
			}
		}
	})
}
