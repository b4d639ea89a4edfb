package capture

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
)

func TestStopOnALossyLineLeavesNoHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lossy := link{Impair: impair.Config{Loss: 0.1}, pack: 10}
		w := scenario{lines: []link{lossy}, servers: []serving{{}}}.newWorld(t, 1, moldcast.Seq(time.Second/between))
		w.busy.Go(func() { w.send(0, lossy) })
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		st, err := w.ch.Run(ctx, w.archive.Archive)
		close(w.stop)
		w.busy.Wait()
		if err != nil || st.Holes() != 0 || st.GapsOpened == 0 || st.Messages >= uint64(w.n) {
			t.Errorf("%d holes after %d gaps and %d messages: %v", st.Holes(), st.GapsOpened, st.Messages, err)
		}
	})
}

func TestStopRecordsATailThatOnlyAHeartbeatAnnounced(t *testing.T) {
	virtual(t, false, startLive, func(l *late) {
		l.offer(control(l.head+7, 0))
		l.stop()
		l.done <- <-l.done
		if missing := l.archive.take(1).Info().Missing; missing != 7 {
			t.Errorf("%d messages are missing, want 7", missing)
		}
	})
}

// Packets that wait in the kernel are stored before a stop or a timeout.
func TestStopStoresWhatTheKernelHasReceived(t *testing.T) {
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for _, ctx := range []context.Context{stopped, t.Context()} {
		c := must(open(Config{Channel: "test", Lines: []Line{{Addr: netip.MustParseAddrPort("127.0.0.1:0")}}, EndTimeout: 1}))[0]
		line := from(t, "127.0.0.1", c.Lines()[0])
		for q := moldcast.Seq(1); q <= 100; q++ {
			send(t, line, packet(q, q+1))
		}
		if st, _ := c.Run(ctx, newArchive(t).Archive); st.Messages != 100 {
			t.Errorf("%d messages are stored, want 100", st.Messages)
		}
	}
}
