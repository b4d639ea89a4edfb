package live_test

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// The tests run in virtual time, on connections in memory.

var quiet = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A venue stores a generated day, and knows what a session must receive.
type venue struct {
	t         *testing.T
	archive   *store.Archive
	recording *store.Recording
	generator *itchgen.Generator
	next      moldcast.Seq
	books     *book.Books
	decoder   *book.Decoder
	changes   map[string][]live.Change // by symbol and side
	trades    map[string][]book.Trade
}

func newVenue(t *testing.T) *venue {
	archive, err := store.OpenWriter("archive", store.Options{FS: vfs.NewMem(), Sync: time.Second})
	must(t, err)
	t.Cleanup(func() { archive.Close() })
	v := &venue{t: t, archive: archive}
	v.begin("DAY1")
	return v
}

func (v *venue) begin(name string) {
	session, err := moldcast.ParseSession(name)
	must(v.t, err)
	v.recording, err = v.archive.RecordNew("itch", session)
	must(v.t, err)
	v.recording.SetFeed(moldcast.Feed{Name: moldcast.DefaultFeed})
	v.generator, v.next = itchgen.Day{Messages: 1 << 30, Symbols: 3, Orders: 100}.Generator(), 1
	cfg := book.Config{Protocol: fields.ITCH}
	cfg.Calendar.Learn(9*time.Hour, moldcast.StampOf(time.Now()))
	v.books = book.New(cfg)
	v.decoder = book.NewDecoder(cfg)
	v.changes, v.trades = map[string][]live.Change{}, map[string][]book.Trade{}
}

// generate returns the next messages without storing them.
func (v *venue) generate(n int) moldcast.Piece {
	p := moldcast.Piece{First: v.next, Time: moldcast.StampOf(time.Now()), Arrival: moldcast.StampOf(time.Now())}
	var framed []byte
	for ; v.next < p.First+moldcast.Seq(n); v.next++ {
		msg, _ := v.generator.Next()
		framed = moldcast.AppendMessage(framed, msg)
		var m book.Message
		v.decoder.Decode(&m, msg, v.next, &moldcast.Piece{})
		e := v.books.Apply(&m)
		for _, c := range e.Changes {
			key := sideKey(e.Book.Symbol, c.Side)
			v.changes[key] = append(v.changes[key], live.Change{Seq: v.next, Level: c.Level})
		}
		if e.Trade != nil {
			v.trades[e.Book.Symbol] = append(v.trades[e.Book.Symbol], *e.Trade)
		}
	}
	p.Msgs = moldcast.MessagesOf(framed, n)
	return p
}

func sideKey(symbol string, side book.Side) string {
	return symbol + [...]string{" bids", " asks"}[side]
}

func (v *venue) store(p moldcast.Piece) {
	_, err := v.recording.Append(p)
	must(v.t, err)
}

// trade stores n messages every 50 ms, and then lets the sessions receive them.
func (v *venue) trade(n int, d time.Duration) {
	for range max(1, d/(50*time.Millisecond)) {
		v.store(v.generate(n))
		time.Sleep(50 * time.Millisecond)
	}
	time.Sleep(200 * time.Millisecond)
}

// forget makes the expected updates begin here, where a session takes its snapshot.
func (v *venue) forget() {
	clear(v.changes)
	clear(v.trades)
}

// A node is a Server with its listener.
type node struct {
	*live.Server
	t     *testing.T
	conns chan net.Conn
	stop  func()
}

func (v *venue) serve(cfg live.Config) *node {
	cfg.Current = retransmit.NewCatalog(v.archive, nil, quiet).Current
	return serve(v.t, cfg)
}

func serve(t *testing.T, cfg live.Config) *node {
	cfg.Log = quiet
	n := &node{Server: live.New(cfg), t: t, conns: make(chan net.Conn)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	running.Go(func() { http.Serve(n, n) })
	n.stop = sync.OnceFunc(func() {
		cancel()
		close(n.conns)
		running.Wait()
	})
	t.Cleanup(n.stop)
	return n
}

func (n *node) Accept() (net.Conn, error) {
	if c, open := <-n.conns; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (n *node) Close() error   { return nil }
func (n *node) Addr() net.Addr { return nil }

// dial returns a connection with an unlimited buffer towards the client, which hides a slow reader best.
func (n *node) dial(context.Context, string, string) (net.Conn, error) {
	server, near := net.Pipe()
	far, client := net.Pipe()
	buffer := make(chan []byte, 1<<12)
	go func() {
		defer close(buffer)
		for b := make([]byte, 1<<16); ; {
			size, err := near.Read(b)
			if err != nil {
				return
			}
			buffer <- append([]byte{}, b[:size]...)
		}
	}()
	go func() {
		defer far.Close()
		for b := range buffer {
			far.Write(b)
		}
	}()
	go func() {
		io.Copy(near, far)
		near.Close()
		io.Copy(io.Discard, far)
	}()
	n.conns <- server
	return client, nil
}

func (n *node) login(query string) (*websocket.Conn, *http.Response, error) {
	conn, answer, err := (&websocket.Dialer{NetDialContext: n.dial}).Dial("ws://node/live?"+query, nil)
	if err == nil {
		n.t.Cleanup(func() { conn.Close() })
	}
	return conn, answer, err
}

// A client applies frames as the guide describes.
type client struct {
	t *testing.T

	mu      sync.Mutex
	last    live.Frame
	levels  map[string]*book.Levels
	updates map[string]live.Update // the last of each symbol
	changes map[string][]live.Change
	trades  map[string][]book.Trade
	err     error
}

// connect reads with a pause after each frame. The first pause begins after the snapshots.
func (n *node) connect(query string, pause time.Duration) *client {
	conn, _, err := n.login(query)
	must(n.t, err)
	c := &client{
		t: n.t, levels: map[string]*book.Levels{}, updates: map[string]live.Update{},
		changes: map[string][]live.Change{}, trades: map[string][]book.Trade{},
	}
	go func() {
		defer conn.Close()
		for f := (live.Frame{}); c.apply(&f, conn.ReadJSON(&f)); f = (live.Frame{}) {
			if f.State != live.Loading {
				select {
				case <-time.After(pause):
				case <-n.t.Context().Done():
				}
			}
		}
	}()
	time.Sleep(300 * time.Millisecond)
	return c
}

func (c *client) apply(f *live.Frame, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err = err; err != nil {
		return false
	}
	if f.Number != c.last.Number+1 || f.Seq < c.last.Seq {
		c.t.Errorf("frame %d at %d follows frame %d at %d", f.Number, f.Seq, c.last.Number, c.last.Seq)
	}
	c.last = *f
	for _, u := range f.Books {
		if u.Snapshot || c.levels[u.Symbol] == nil {
			c.levels[u.Symbol] = new(book.Levels)
		}
		for side, changes := range map[book.Side][]live.Change{book.Bid: u.Bids, book.Ask: u.Asks} {
			for _, change := range changes {
				c.levels[u.Symbol].Set(side, change.Level)
				if key := sideKey(u.Symbol, side); !u.Snapshot {
					c.changes[key] = append(c.changes[key], change)
				}
			}
		}
		if l := c.levels[u.Symbol]; u.Bid != l.Best(book.Bid) || u.Ask != l.Best(book.Ask) {
			c.t.Errorf("the best prices of %+v differ from its levels", u)
		}
		c.updates[u.Symbol] = u
	}
	for _, trade := range f.Trades {
		c.trades[trade.Symbol] = append(c.trades[trade.Symbol], trade)
	}
	return true
}

func (c *client) equal(what string, got, want any) {
	c.t.Helper()
	if !reflect.DeepEqual(got, want) {
		c.t.Fatalf("%s differ (-got +want):\n%.2000s", what, cmp.Diff(got, want))
	}
}

// wantState checks the stream, and the status of ZAA.
func (c *client) wantState(state string, seq moldcast.Seq, status book.Status) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		c.t.Fatal(c.err)
	}
	c.equal("the states", c.last.State, state)
	c.equal("the sequences", c.last.Seq, seq)
	c.equal("the statuses of ZAA", c.updates["ZAA"].Status, status)
}

// wantNewest checks the books and all trades of the symbols, and that there are no others.
func (c *client) wantNewest(v *venue, symbols ...string) {
	c.t.Helper()
	c.wantState(live.Live, v.next-1, book.OK)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.equal("the numbers of books", len(c.levels), len(symbols))
	for _, symbol := range symbols {
		for _, side := range []book.Side{book.Bid, book.Ask} {
			c.equal(sideKey(symbol, side), c.levels[symbol].Top(side, 0), v.books.Book(symbol).Top(side, 0))
		}
		c.equal(symbol+" trades", c.trades[symbol], v.trades[symbol])
	}
}

func (c *client) wantEveryUpdate(v *venue, symbols ...string) {
	c.t.Helper()
	c.wantNewest(v, symbols...)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, symbol := range symbols {
		for _, key := range []string{sideKey(symbol, book.Bid), sideKey(symbol, book.Ask)} {
			c.equal("the changes of "+key, c.changes[key], v.changes[key])
		}
	}
}

func (c *client) wantClosed(code int, reason string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !websocket.IsCloseError(c.err, code) || !regexp.MustCompile(reason).MatchString(c.err.Error()) {
		c.t.Fatalf("the session has the error %v; want a close with code %d and %q", c.err, code, reason)
	}
}

func upstream(t *testing.T, address string) *live.Upstream {
	u, err := live.ParseUpstream(address)
	must(t, err)
	return &live.Upstream{URL: u}
}
