package live_test

import (
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/replay/books/live"
)

func upstream(t *testing.T, address string) *live.Upstream {
	u, err := live.ParseUpstream(address)
	must(t, err)
	return &live.Upstream{URL: u}
}

// wantRestart relays a node that sends the frames, and returns the megabytes that were allocated.
func wantRestart(t *testing.T, reason string, header http.Header, frames ...[]byte) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	synctest.Test(t, func(t *testing.T) {
		origin := &node{conns: make(chan net.Conn)}
		defer close(origin.conns)
		go http.Serve(origin, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			conn, err := new(websocket.Upgrader).Upgrade(w, r, header)
			if err != nil {
				return
			}
			defer conn.Close()
			for _, f := range frames {
				conn.WriteMessage(websocket.TextMessage, f)
			}
			conn.ReadMessage()
		}))
		live.SetDial(t, origin.dial)
		c := serve(t, live.Config{Upstream: upstream(t, "ws://origin/live")}).connect("symbols=ZAA", 0)
		time.Sleep(time.Second)
		c.wantClosed(websocket.CloseServiceRestart, reason)
	})
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

func TestHostileFramesCostARelayLittleMemory(t *testing.T) {
	testenv.LongOnly(t)
	for _, c := range []struct {
		start, item string
		megabytes   int
		reason      string
	}{
		{`"books":[`, `{},`, 3, "not a frame"},
		{`"trades":[`, `{},`, 3, "not a frame"},
		{`"books":[`, `0,`, 3, "cannot unmarshal"},
		{`"books":[{"bids":[`, `{},`, 3, "too large"},
		{`"books":[{"bids":[`, `0,`, 3, "too large"},
		{`"books":[`, `{"status":"ok"},`, 8, "too large"},
		{`"trades":[`, `{"kind":"x"},`, 3, "too large"},
		{`"state":"`, `x`, 20, "too large"},
		{`"other":`, `[`, 3, "depth"},
	} {
		frame := `{"frame":1,` + c.start + strings.Repeat(c.item, c.megabytes<<20/len(c.item))
		if allocated := wantRestart(t, c.reason, nil, []byte(frame)); allocated > 120 {
			t.Errorf("%s%s: %d MB were allocated", c.start, c.item, allocated)
		}
	}
	wantRestart(t, "login is too large", http.Header{"X": {strings.Repeat("x", 1<<20)}})
}

func TestHostileBooksCannotGrowFromFrameToFrame(t *testing.T) {
	testenv.LongOnly(t)
	var frames [][]byte
	for n := range 64 {
		f := fmt.Appendf(nil, `{"frame":%d,"state":"live","books":[`, n+1)
		for i := range 1023 {
			f = fmt.Appendf(f, `{"symbol":"%d.%d","status":"ok","bids":[{"size":1}],"fault":"%1024s"},`, n, i, "")
		}
		frames = append(frames, append(f[:len(f)-1], "]}"...))
	}
	wantRestart(t, "the books are too large", nil, frames...)
}
