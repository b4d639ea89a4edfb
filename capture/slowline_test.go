package capture

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

func TestARestartBetweenTheResetsOfTwoLinesAddsNoTake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newStampedNode(t, moldcast.Timestamps{}, withoutTimes, withoutTimes)
		const perTake, pace = 400, 10 * time.Millisecond
		n.start()
		for line, lag := range []time.Duration{pace / 2, 2 * time.Second} {
			for i := range 2 * perTake {
				q := moldcast.Seq(1 + i%perTake)
				datagram := moldcast.AppendMessage(moldcast.AppendHeader(nil, sess, q, 1), []byte{byte(i / perTake), byte(q)})
				time.AfterFunc(lag+time.Duration(i)*pace, func() { must(n.lines[line].Send([][]byte{datagram})) })
			}
		}
		time.Sleep(perTake*pace + time.Second/2)
		n.stop()
		n.start()
		time.Sleep(20 * time.Second)
		n.stop()
		views := n.archive.Resident().Views()
		if len(views) != 2 || len(views[1].Holes())+len(views[1].Info().Doubts) > 0 {
			t.Errorf("want two takes without a hole or a doubt, got\n%s", n.outcome())
		}
	})
}
