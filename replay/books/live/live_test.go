package live_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
)

// withOpenMarket runs a test whose books have orders before the first login.
func withOpenMarket(t *testing.T, cfg live.Config, test func(*testing.T, *venue, *node)) {
	synctest.Test(t, func(t *testing.T) {
		v := newVenue(t)
		v.trade(500, 0)
		v.forget()
		test(t, v, v.serve(cfg))
	})
}

func TestFastClientsGetEveryUpdateAndSlowOnesTheNewestBooksWithAllTrades(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		fast, slow := n.connect("symbols=ZAA,ZAB", 0), n.connect("symbols=ZAA,ZAC", 600*time.Millisecond)
		v.trade(30, 6*time.Second)
		fast.wantEveryUpdate(v, "ZAA", "ZAB")
		time.Sleep(8 * time.Second) // Without conflation it would need more than a minute.
		v.store(v.generate(1))
		time.Sleep(4 * time.Second)
		slow.wantNewest(v, "ZAA", "ZAC")
		if s := n.Stats(); s.Conflated == 0 || s.ClosedSlow != 0 || s.Clients != 2 {
			t.Errorf("stats: %+v", s)
		}
	})
}

func TestASessionIsClosedBeforeItWouldLoseATrade(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		conn, _, err := n.login("symbols=ZAA,ZAB,ZAC")
		must(t, err)
		v.trade(2000, 4*time.Second)
		conn.SetReadDeadline(time.Now().Add(time.Second))
		for err == nil {
			_, _, err = conn.ReadMessage()
		}
		(&client{t: t, err: err}).wantClosed(websocket.ClosePolicyViolation, "1 MiB of trades")
	})
}

func TestAStoppedSessionIsClosedInAQuietMarket(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		stopped, quiet := n.connect("symbols=ZAA", time.Hour), n.connect("symbols=ZAA", 0)
		time.Sleep(75 * time.Second)
		quiet.wantState(live.Quiet, v.next-1, book.OK) // A dead feed must not look live.
		v.trade(1, 0)
		quiet.wantEveryUpdate(v, "ZAA")
		if s := n.Stats(); s.ClosedSlow != 1 || s.Clients != 1 {
			t.Errorf("stats: %+v; the stopped session has %+v", s, stopped.last)
		}
	})
}

func TestAStoppedSessionWithAFullSocketIsCountedAndCanReadTheReason(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		unbuffered := websocket.Dialer{NetDial: func(string, string) (net.Conn, error) {
			server, client := net.Pipe()
			n.conns <- server
			return client, nil
		}}
		conn, _, err := unbuffered.Dial("ws://node/live?symbols=ZAA", nil)
		must(t, err)
		defer conn.Close()
		time.Sleep(45 * time.Second)
		if s := n.Stats(); s.ClosedSlow != 1 {
			t.Errorf("stats: %+v", s)
		}
		for err == nil {
			_, _, err = conn.ReadMessage()
		}
		(&client{t: t, err: err}).wantClosed(websocket.ClosePolicyViolation, "no ping was answered")
	})
}

func TestClientsWaitForARepair(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		c, late := n.connect("symbols=ZAA", 0), v.generate(10)
		v.trade(10, time.Second)
		c.wantState(live.Delayed, late.First-1, book.OK)
		v.store(late)
		v.trade(10, 0)
		c.wantEveryUpdate(v, "ZAA")
	})
}

func TestBooksAreDegradedFromAHoleUntilItsRepair(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, n *node) {
		c, lost := n.connect("symbols=ZAA", 0), v.generate(10)
		v.recording.AddHole(moldcast.Hole{Range: lost.Range(), Reason: moldcast.Unrecoverable})
		v.trade(10, time.Second)
		c.wantState(live.Live, v.next-1, book.Degraded)
		v.store(lost)
		time.Sleep(4 * time.Second)
		c.wantClosed(websocket.CloseServiceRestart, `repaired.*; retry in 1000 ms$`)
		v.forget()
		n.connect("symbols=ZAA", 0).wantNewest(v, "ZAA")
	})
}

func TestSnapshotsAndClientsShareTheBooksAndBothStayExact(t *testing.T) {
	images := books.NewImages(nil, quiet)
	withOpenMarket(t, live.Config{Images: images}, func(t *testing.T, v *venue, n *node) {
		wantImage := func(requested, want moldcast.Seq) {
			t.Helper()
			got, err := images.At(t.Context(), v.recording.View(), requested)
			must(t, err)
			alone, err := books.NewImages(nil, quiet).At(t.Context(), v.recording.View(), want)
			must(t, err)
			if !reflect.DeepEqual(got, alone) {
				t.Errorf("the image before %d (%s) is not that before %d", got.Next, got.Fault, want)
			}
		}
		wantImage(400, 400)
		c := n.connect("symbols=ZAA", 0)
		for range 5 {
			v.store(v.generate(50))
			wantImage(v.next, v.next) // The live books are still behind.
			wantImage(400, v.next)
		}
		late := v.generate(10)
		v.trade(10, 0)
		wantImage(v.next, v.next) // The live books wait at the gap.
		v.store(late)
		v.trade(10, 0)
		c.wantEveryUpdate(v, "ZAA")

		lost := v.generate(10)
		v.recording.AddHole(moldcast.Hole{Range: lost.Range(), Reason: moldcast.Unrecoverable})
		v.trade(10, 0)
		v.store(lost)
		wantImage(v.next, v.next) // The live books lack the repair.
	})
}

func TestALateJoinGivesDegradedBooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVenue(t)
		v.generate(100)
		v.trade(100, 0)
		v.serve(live.Config{}).connect("symbols=ZAA", 0).wantState(live.Live, 200, book.Degraded)
	})
}

func TestASessionCanBeginBeforeItsSymbolAndEndsWithTheRecording(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVenue(t)
		n := v.serve(live.Config{})
		c := n.connect("symbols=ZAA", 0)
		c.wantState(live.Loading, 0, "")
		v.trade(1, 0)
		c.wantState(live.Live, 1, book.Unknown)
		v.trade(100, 0)
		c.wantEveryUpdate(v, "ZAA")
		must(t, v.recording.Close())
		time.Sleep(time.Second)
		c.wantState(live.Stopped, 101, book.OK)
		v.begin("DAY2")
		v.trade(10, 3*time.Second)
		c.wantClosed(websocket.CloseServiceRestart, "itch/DAY1 is no longer the current recording; retry in")
		v.forget()
		n.connect("symbols=ZAA", 0).wantNewest(v, "ZAA")
	})
}

func TestARecordingWithoutBooksIsRefusedWithTheReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVenue(t)
		v.store(moldcast.Piece{First: 1, Time: 1, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("hello")), 1)})
		v.serve(live.Config{}).connect("symbols=ZAA", 0).wantClosed(websocket.CloseUnsupportedData, regexp.QuoteMeta(books.ErrNoBooks.Error()))
	})
}

func TestARelayPassesEveryUpdateAndTheLossOfItsUpstream(t *testing.T) {
	withOpenMarket(t, live.Config{}, func(t *testing.T, v *venue, origin *node) {
		live.SetDial(t, origin.dial)
		relay := serve(t, live.Config{Upstream: upstream(t, "ws://origin/live?channel=itch")})
		all, one := relay.connect("symbols=*", 0), relay.connect("symbols=zaa", 0)
		v.trade(30, 2*time.Second)
		all.wantEveryUpdate(v, "ZAA", "ZAB", "ZAC")
		one.wantEveryUpdate(v, "ZAA")
		if s := origin.Stats(); s.Clients != 1 {
			t.Errorf("the origin has %d sessions; want only the relay", s.Clients)
		}
		origin.stop()
		time.Sleep(time.Second)
		one.wantClosed(websocket.CloseServiceRestart, `upstream: the node stops; retry in 1002 ms$`)
		if s := relay.Stats(); !strings.Contains(s.LastRestart, "the node stops") {
			t.Errorf("stats: %+v", s)
		}
	})
}

func TestARelaySurvivesTimesThatItCannotEncode(t *testing.T) {
	for _, list := range []string{"books", "trades"} {
		synctest.Test(t, func(t *testing.T) {
			origin := &node{conns: make(chan net.Conn)}
			defer close(origin.conns)
			go http.Serve(origin, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				conn, _ := new(websocket.Upgrader).Upgrade(w, r, nil)
				defer conn.Close()
				const frame = `{"frame":1,"state":"loading",%q:[{"symbol":"ZAA","time":"2020-01-01T00:00:00+24:00"}]}`
				conn.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, frame, list))
				conn.WriteMessage(websocket.TextMessage, []byte(`no frame`))
				conn.ReadMessage()
			}))
			live.SetDial(t, origin.dial)
			relay := serve(t, live.Config{Upstream: upstream(t, "ws://origin/live")})
			relay.connect("symbols=ZAA", 0).wantClosed(websocket.CloseServiceRestart, "upstream: invalid character")
		})
	}
}

func TestRefusedClientsComeBackAtTheRateOfLogins(t *testing.T) {
	withOpenMarket(t, live.Config{Logins: 10}, func(t *testing.T, _ *venue, n *node) {
		began := time.Now()
		var clients sync.WaitGroup
		for range 40 {
			clients.Go(func() {
				_, answer, err := n.login("symbols=ZAA")
				if err != nil {
					seconds, _ := strconv.Atoi(answer.Header.Get("Retry-After"))
					time.Sleep(time.Duration(seconds) * time.Second)
					_, _, err = n.login("symbols=ZAA")
				}
				if err != nil {
					t.Errorf("a client was refused again after its Retry-After: %v", err)
				}
			})
		}
		clients.Wait()
		if s, took := n.Stats(), time.Since(began); s.Refused != 30 || took != 3*time.Second {
			t.Errorf("the logins took %v: %+v", took, s)
		}
	})
}

func TestWrongLoginsAreExplained(t *testing.T) {
	withOpenMarket(t, live.Config{Clients: 1}, func(t *testing.T, _ *venue, n *node) {
		n.connect("symbols=ZAA", 0)
		var many []string
		for i := range 501 {
			many = append(many, fmt.Sprint("S", i))
		}
		for _, c := range []struct {
			query string
			code  int
			text  string
		}{
			{"", http.StatusBadRequest, "symbols: want"},
			{"symbols=A,,B", http.StatusBadRequest, "symbols: want"},
			{"symbols=" + strings.Join(many, ","), http.StatusBadRequest, "1 to 500 names"},
			{"symbols=A&channel=other", http.StatusNotFound, `channel "other" has no recording`},
			{"symbols=A", http.StatusServiceUnavailable, "limit of 1 client; retry in 1 s"},
		} {
			_, answer, _ := n.login(c.query)
			if text, _ := io.ReadAll(answer.Body); answer.StatusCode != c.code || !strings.Contains(string(text), c.text) {
				t.Errorf("%.40s: %s %q; want %d %q", c.query, answer.Status, text, c.code, c.text)
			}
		}
	})
}

func TestNoPartOfANYSERefreshIsShownAsOK(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVenue(t)
		var err error
		v.recording, err = v.archive.RecordNew("nyse", v.recording.Ref().Session)
		must(t, err)
		v.recording.SetFeed(moldcast.Feed{Name: feed.NYSEName})
		symbol := flowtest.Symbols[len(flowtest.Symbols)-1] // It is cleared last.
		kinds := []flowtest.Kind{flowtest.Add, flowtest.Add, flowtest.Add, flowtest.Clear, flowtest.Resume, flowtest.Refresh, flowtest.Refresh, flowtest.Refresh}
		var events []flowtest.Event
		for i, kind := range kinds {
			events = append(events, flowtest.Event{Kind: kind, Time: time.Now(), Symbol: symbol, ID: uint64(i + 1), Size: 1, Side: 'B', Price: 10_000})
		}
		receive := func(d flowtest.Datagram) {
			var p feed.Packet
			must(t, feed.NYSE{}.Parse(d.Payload, &p))
			now := moldcast.StampOf(time.Now())
			v.store(moldcast.Piece{First: p.First, Msgs: p.Msgs, Header: p.Header, Time: now, Arrival: now})
			v.next = p.First + moldcast.Seq(p.Msgs.Len())
			time.Sleep(300 * time.Millisecond)
		}
		day := flowtest.Encode(flowtest.Venues["Pillar"](), events)
		refresh := len(day) - 5
		for _, d := range day[:refresh] {
			receive(d)
		}
		c := v.serve(live.Config{}).connect("channel=nyse&symbols="+symbol, 0)
		newest := func() (live.Update, moldcast.Seq) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.updates[symbol], c.last.Seq
		}
		for _, d := range day[refresh:] {
			receive(d)
			if u, seq := newest(); u.Status == book.OK && u.Bid.Size != 3 {
				t.Errorf("the book is ok at %d with the bid %+v", seq, u.Bid)
			}
		}
		time.Sleep(3 * time.Second)
		u, seq := newest()
		c.equal("the statuses", u.Status, book.OK)
		c.equal("the sizes of the bid", u.Bid.Size, uint64(3))
		c.equal("the sequences", seq, v.next-1)
	})
}
