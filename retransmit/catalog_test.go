package retransmit_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// feed generates the messages of a session.
type feed struct {
	first moldcast.Seq
	n     int
	hole  moldcast.Range
}

func (f feed) head() moldcast.Seq { return f.first + moldcast.Seq(f.n) }

func (f feed) size(q moldcast.Seq) int {
	switch i := int(q - f.first); {
	case i%5000 == 4999:
		return 9000 // larger than any MTU
	case i%97 == 0:
		return 0
	default:
		return 20 + i*7%60
	}
}

func (f feed) message(dst []byte, q moldcast.Seq) []byte {
	dst = dst[:0]
	for len(dst) < f.size(q) {
		dst = binary.BigEndian.AppendUint64(dst, uint64(q)^uint64(len(dst)))
	}
	return dst[:f.size(q)]
}

// write appends [from, to), 7 messages a piece, without the hole.
func (f feed) write(t testing.TB, w *store.Recording, from, to moldcast.Seq) {
	t.Helper()
	var buf, msg []byte
	for q := from; q < to; {
		if f.hole.Contains(q) {
			q = f.hole.Next
			continue
		}
		buf = buf[:0]
		k := 0
		for k < 7 && q+moldcast.Seq(k) < to && !f.hole.Contains(q+moldcast.Seq(k)) {
			msg = f.message(msg, q+moldcast.Seq(k))
			buf = moldcast.AppendMessage(buf, msg)
			k++
		}
		stamp := moldcast.Stamp(1_700_000_000_000_000_000 + int64(q-f.first)*1000)
		n, err := w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(buf, k), Time: stamp, Arrival: stamp})
		if err != nil || n != k {
			t.Fatalf("append %d: %d of %d stored: %v", q, n, k, err)
		}
		q += moldcast.Seq(k)
	}
}

// answer computes the expected answer to a request without the server. It returns
// nil if there must be none.
func (f feed) answer(s moldcast.Session, head moldcast.Seq, r moldcast.Request, payload int) []byte {
	next := min(head, r.Range().Next)
	if r.Session != s || r.First < f.first || f.hole.Contains(r.First) || r.First >= next {
		return nil
	}
	out := moldcast.AppendHeader(nil, s, r.First, 0)
	k := 0
	var msg []byte
	for q := r.First; q < next && !f.hole.Contains(q); q++ {
		msg = f.message(msg, q)
		if k > 0 && len(out)+moldcast.LengthSize+len(msg) > payload {
			break
		}
		out = moldcast.AppendMessage(out, msg)
		k++
	}
	binary.BigEndian.PutUint16(out[18:], uint16(k))
	return out
}

// testArchive makes many blocks and segments of little data.
func testArchive(t testing.TB, dir string) *store.Archive {
	t.Helper()
	a, err := store.OpenWriter(dir, store.Options{BlockSize: 8 << 10, SegmentSize: 512 << 10, Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := a.Close(); err != nil {
			t.Error(err)
		}
	})
	return a
}

func testSession(t testing.TB, name string) moldcast.Session {
	t.Helper()
	s, err := moldcast.ParseSession(name)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func testWriter(t testing.TB, a *store.Archive, channel string, s moldcast.Session, take int) *store.Recording {
	t.Helper()
	w, err := a.Record(store.Ref{Channel: channel, Session: s, Take: take})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// serveCatalog runs a server on a loopback socket. The returned function stops it,
// and so does the end of the test.
func serveCatalog(t *testing.T, src *retransmit.Catalog) (netip.AddrPort, func() retransmit.Stats) {
	t.Helper()
	conn, err := retransmit.Listen(mcast.System{}, netip.MustParseAddrPort("127.0.0.1:0"), nil)
	if err != nil {
		t.Fatal(err)
	}
	server := retransmit.New(retransmit.Config{Conn: conn, Sessions: src})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx) }()
	stop := sync.OnceValue(func() retransmit.Stats {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		return server.Stats()
	})
	t.Cleanup(func() { stop() })
	return conn.LocalAddr(), stop
}

// asker sends requests from its own socket.
type asker struct {
	t testing.TB
	*net.UDPConn
	buf []byte
}

func newAsker(t testing.TB, to netip.AddrPort) *asker {
	t.Helper()
	c, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &asker{t, c, make([]byte, 1<<16)}
}

func (a *asker) ask(r moldcast.Request) {
	a.t.Helper()
	if _, err := a.Write(moldcast.AppendRequest(nil, r)); err != nil {
		a.t.Fatal(err)
	}
}

func (a *asker) expect(r moldcast.Request, want []byte) {
	a.t.Helper()
	if err := a.SetReadDeadline(time.Now().Add(ever)); err != nil {
		a.t.Fatal(err)
	}
	n, err := a.Read(a.buf)
	if err != nil {
		a.t.Fatalf("no answer to %v: %v", r.Range(), err)
	}
	if got := a.buf[:n]; !bytes.Equal(got, want) {
		p, err := moldcast.Parse(got)
		q, _ := moldcast.Parse(want)
		a.t.Fatalf("asked %v: answer of %d bytes, %v (%v); want %d bytes, %v", r.Range(), len(got), p.Range(), err, len(want), q.Range())
	}
}

// random sends n random requests, some of which have no answer. The next datagram
// must always be the exact answer to the next request that has one. No request is
// repeated, because the server may still be handling the first copy.
func (a *asker) random(f feed, s moldcast.Session, head moldcast.Seq, n int, seed uint64) {
	a.t.Helper()
	rnd := rand.New(rand.NewPCG(seed, 1))
	seen := map[moldcast.Request]bool{}
	var sent []moldcast.Range
	for answered := 0; answered < n; {
		r := moldcast.Request{Session: s, First: f.first + moldcast.Seq(rnd.IntN(int(head-f.first))), Count: uint16(1 + rnd.IntN(64))}
		switch rnd.IntN(10) {
		case 0:
			r.Count = moldcast.MaxCount
		case 1:
			r.First = head + moldcast.Seq(rnd.IntN(3))
		case 2:
			r.Session[0] ^= 1
		case 3:
			r.Count = 0
		case 4:
			r.First = f.hole.First + moldcast.Seq(rnd.IntN(int(f.hole.Len())))
		case 5:
			r.First = f.hole.First - moldcast.Seq(rnd.IntN(10))
		case 6:
			r.First = head - moldcast.Seq(rnd.IntN(20))
		}
		if r.First == 0 || seen[r] || slices.ContainsFunc(sent, func(s moldcast.Range) bool { return s.First <= r.First && r.Range().Next <= s.Next }) {
			continue
		}
		seen[r] = true
		a.ask(r)
		if want := f.answer(s, head, r, 1472); r.Count > 0 && want != nil {
			a.expect(r, want)
			p, _ := moldcast.Parse(want)
			sent = append(sent, p.Range())
			answered++
		}
	}
}

// The requests are sent while the session is written, after it is closed, and to a
// second Archive that has nothing in memory.
func TestArchiveAnswersRandomRequestsExactly(t *testing.T) {
	for _, first := range []moldcast.Seq{1, 484311999} {
		f := feed{first: first, n: 50_000, hole: moldcast.Range{First: first + 20_000, Next: first + 20_100}}
		s := testSession(t, "S1")
		dir := filepath.Join(t.TempDir(), "archive")
		a := testArchive(t, dir)
		src := retransmit.NewCatalog(a, nil, quiet)
		addr, stop := serveCatalog(t, src)
		c := newAsker(t, addr)
		w := testWriter(t, a, "feed", s, 1)
		for part := range 4 {
			from, to := first+moldcast.Seq(part*10_000), first+moldcast.Seq((part+1)*10_000)
			f.write(t, w, from, to)
			if to > f.hole.Next {
				c.random(f, s, to, 50, uint64(part))
			}
		}
		f.write(t, w, first+40_000, f.head())
		c.random(f, s, f.head(), 300, 10)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if err := a.Seal(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		c.random(f, s, f.head(), 100, 11)
		if st := stop(); st.Cold == st.Answered || st.Unanswered[retransmit.Missing] == 0 ||
			st.Unanswered[retransmit.BeyondHead] == 0 || st.Unanswered[retransmit.ReadFailed] != 0 {
			t.Errorf("not what was meant: %+v", st)
		}

		src = retransmit.NewCatalog(openReader(t, dir), nil, quiet)
		addr, stop = serveCatalog(t, src)
		newAsker(t, addr).random(f, s, f.head(), 300, 12)
		if st := stop(); st.Cold == 0 || st.Unanswered[retransmit.ReadFailed] != 0 {
			t.Errorf("not what was meant: %+v", st)
		}
	}
}

// An answer that begins in memory and continues on disk is still a full packet.
func TestCatalogAnswersAcrossColdBlocks(t *testing.T) {
	f := feed{first: 1, n: 5000}
	s := testSession(t, "S1")
	dir := filepath.Join(t.TempDir(), "archive")
	a := testArchive(t, dir)
	w := testWriter(t, a, "feed", s, 1)
	f.write(t, w, 1, f.head())
	if err := errors.Join(w.Close(), a.Seal(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}
	src := retransmit.NewCatalog(openReader(t, dir), nil, quiet)
	v, ok := src.Lookup(s)
	if !ok {
		t.Fatal("not served")
	}
	const size = 1452
	if _, n, err := v.Append(nil, 1, 100, size, false); n != 0 || !errors.Is(err, store.ErrCold) {
		t.Fatalf("fresh archive: %d, %v", n, err)
	}
	if _, n, err := v.Append(nil, 1, 1, size, true); n != 1 || err != nil {
		t.Fatal(n, err)
	}
	full, cold := 0, 0
	for q := moldcast.Seq(1); q < 1000; q++ {
		want := f.answer(s, f.head(), moldcast.Request{Session: s, First: q, Count: 100}, 20+size)[20:]
		got, n, err := v.Append(nil, q, 100, size, false)
		switch {
		case errors.Is(err, store.ErrCold):
			if n >= 100 { // n counts the messages from q on that are in memory.
				t.Fatalf("%d: cold with %d messages, %d bytes", q, n, len(got))
			}
			cold++
		case err != nil || !bytes.Equal(got, want):
			t.Fatalf("%d: %d messages, %d bytes, want %d: %v", q, n, len(got), len(want), err)
		default:
			full++
		}
	}
	if full == 0 || cold == 0 {
		t.Fatalf("%d full, %d cold", full, cold)
	}
}

// The answers come from the tail of an open recording, and from cached blocks.
func TestCatalogDoesNotAllocate(t *testing.T) {
	f := feed{first: 1, n: 4000} // too few to start a seal
	s := testSession(t, "S1")
	a := testArchive(t, filepath.Join(t.TempDir(), "archive"))
	src := retransmit.NewCatalog(a, nil, quiet)
	w := testWriter(t, a, "feed", s, 1)
	defer w.Close()
	f.write(t, w, 1, f.head())
	dst := make([]byte, 0, 20_000)
	check := func(what string, first moldcast.Seq) {
		v, _ := src.Lookup(s)
		if _, _, err := v.Append(dst, first, 100, 1452, true); err != nil {
			t.Fatal(err)
		}
		q := first
		run := func() {
			v, ok := src.Lookup(s)
			if !ok {
				t.Fatal("not served")
			}
			if _, head := v.Bounds(); q >= head {
				t.Fatal("beyond head")
			}
			if _, n, err := v.Append(dst, q, 100, 1452, false); n == 0 || err != nil {
				t.Fatal(q, n, err)
			}
			v.UpToDiscontinuity(moldcast.Range{First: q, Next: q + 100})
			if q++; q > first+20 {
				q = first
			}
		}
		// The writer allocates, too. Only an allocation in every round is the server's.
		n := testing.AllocsPerRun(200, run)
		for range 9 {
			n = min(n, testing.AllocsPerRun(200, run))
		}
		if n != 0 {
			t.Errorf("%s: %v allocations", what, n)
		}
	}
	check("tail", f.head()-200)
	if err := a.Seal(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	check("cache", 100)
}

// ever is a timeout that even a very slow machine does not reach.
const ever = 5 * time.Minute

// within polls until ok returns true. It fails the test after a long timeout.
func within(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(ever); !ok(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatal("never: ", what)
		}
	}
}

// A Follower finds the messages, sessions and takes of another process.
func TestCatalogFollowsAnotherProcess(t *testing.T) {
	f := feed{first: 1, n: 50_500}
	s1, s2 := testSession(t, "S1"), testSession(t, "S2")
	dir := filepath.Join(t.TempDir(), "archive")
	writing, reading := testArchive(t, dir), openReader(t, dir)
	src := retransmit.NewCatalog(reading, nil, quiet)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { retransmit.NewFollower(reading, quiet).Run(ctx) })
	defer running.Wait()
	defer cancel()
	head := func(s moldcast.Session) moldcast.Seq {
		v, ok := src.Lookup(s)
		if !ok {
			return 0
		}
		_, h := v.Bounds()
		return h
	}

	w := testWriter(t, writing, "feed", s1, 1)
	f.write(t, w, 1, f.head())
	within(t, "a running session", func() bool { return head(s1) == f.head() })

	w = testWriter(t, writing, "feed", s2, 1)
	f.write(t, w, 1, 100)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	within(t, "a new session", func() bool { return head(s2) == 100 })

	w = testWriter(t, writing, "feed", s1, 2)
	f.write(t, w, 1, 200)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	within(t, "a new take", func() bool { return head(s1) == 200 })
}

func TestLookupsWorkWhileSessionsChange(t *testing.T) {
	f := feed{first: 1, n: 1000}
	a := testArchive(t, filepath.Join(t.TempDir(), "archive"))
	src := retransmit.NewCatalog(a, nil, quiet)
	names := []moldcast.Session{testSession(t, "S1"), testSession(t, "S2"), testSession(t, "S3")}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range 2 {
		all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				s := names[i%len(names)]
				v, ok := src.Lookup(s)
				if !ok {
					continue
				}
				first, head := v.Bounds()
				if first >= head {
					continue
				}
				got, n, err := v.Append(nil, head-1, 1, 1452, true)
				if err != nil || n != 1 {
					t.Errorf("%v %d: %d, %v", s, head-1, n, err)
					return
				}
				if want := f.message(nil, head-1); !bytes.Equal(got[moldcast.LengthSize:], want) {
					t.Errorf("%v %d: wrong bytes", s, head-1)
					return
				}
			}
		})
	}
	var writers sync.WaitGroup
	for _, s := range names {
		writers.Go(func() {
			for take := 1; take <= 3; take++ {
				w, err := a.Record(store.Ref{Channel: "feed", Session: s, Take: take})
				if err != nil {
					t.Error(err)
					return
				}
				f.write(t, w, 1, f.head())
				if err := w.Close(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 5 {
		if _, err := a.Load(store.Query{Check: store.FilesOnly}); err != nil {
			t.Error(err)
		}
	}
	writers.Wait()
	if _, err := a.Load(store.Query{Check: store.FilesOnly}); err != nil {
		t.Error(err)
	}
	cancel()
	all.Wait()
	if n := len(src.Views()); n != len(names) {
		t.Errorf("%d sessions served", n)
	}
}

var quiet = slog.New(slog.DiscardHandler)

// openReader loads an archive as another process would.
func openReader(t *testing.T, dir string) *store.Archive {
	t.Helper()
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	if _, err := a.Load(store.Query{Check: store.FilesOnly}); err != nil {
		t.Fatal(err)
	}
	return a
}

func TestCatalogChoosesOneRecordingForAName(t *testing.T) {
	type rec struct {
		channel, session string
		take             int
		head             moldcast.Seq // a higher head has a newer message
		open             string       // "here", "there", "unknown" or ""
	}
	for name, c := range map[string]struct {
		channels       []string
		recs           []rec
		named, current string // the recordings for S1 and for a blank name
	}{
		"none":                     {},
		"other name":               {nil, []rec{{"a", "S2", 1, 10, ""}}, "", "a/S2"},
		"latest take":              {nil, []rec{{"a", "S1", 1, 90, "here"}, {"a", "S1", 2, 10, ""}}, "a/S1@2", "a/S1@2"},
		"newest session":           {nil, []rec{{"a", "S1", 1, 10, ""}, {"a", "S2", 1, 90, ""}, {"a", "S3", 1, 50, ""}}, "a/S1", "a/S2"},
		"just begun":               {nil, []rec{{"a", "S1", 1, 10, "here"}, {"a", "S2", 1, 1, "here"}}, "a/S1", "a/S2"},
		"three channels":           {nil, []rec{{"a", "S1", 1, 50, ""}, {"b", "S1", 1, 90, ""}, {"c", "S1", 1, 10, ""}}, "", ""},
		"another process":          {nil, []rec{{"a", "S1", 1, 90, ""}, {"b", "S1", 1, 10, "there"}}, "", ""},
		"this process":             {nil, []rec{{"a", "S1", 1, 90, "there"}, {"b", "S1", 1, 10, "here"}}, "", ""},
		"both grow":                {nil, []rec{{"a", "S1", 1, 10, "here"}, {"b", "S1", 1, 90, "here"}}, "", ""},
		"unknown sender's take":    {nil, []rec{{"a", "S1", 1, 10, ""}, {"a", "S1", 2, 90, "unknown"}}, "a/S1", "a/S1"},
		"unknown sender first":     {nil, []rec{{"a", "S1", 1, 90, "unknown"}, {"a", "S1", 2, 1, "here"}}, "a/S1@2", "a/S1@2"},
		"unknown sender's name":    {nil, []rec{{"a", "S0", 1, 10, ""}, {"a", "S1", 1, 90, "unknown"}}, "", "a/S0"},
		"unknown sender's channel": {nil, []rec{{"a", "S1", 1, 10, ""}, {"b", "S1", 1, 90, "unknown"}}, "a/S1", "a/S1"},
		"one channel":              {[]string{"a"}, []rec{{"a", "S1", 1, 10, ""}, {"b", "S1", 1, 90, "here"}}, "a/S1", "a/S1"},
		"unknown channel":          {[]string{"z"}, []rec{{"a", "S1", 1, 10, ""}}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			here, there := testArchive(t, dir), testArchive(t, dir)
			for _, r := range c.recs {
				a := here
				if r.open == "there" {
					a = there
				}
				w := testWriter(t, a, r.channel, testSession(t, r.session), r.take)
				w.SetProvenance(moldcast.Provenance{UnknownSender: r.open == "unknown"})
				w.Start(1)
				feed{first: 1}.write(t, w, 1, r.head)
				if r.open == "" {
					w.Close()
				}
			}
			if err := errors.Join(there.Flush(t.Context()), here.Resident().Update()); err != nil {
				t.Fatal(err)
			}
			catalog := retransmit.NewCatalog(here, c.channels, quiet)
			for name, want := range map[moldcast.Session]string{testSession(t, "S1"): c.named, soup.Blank: c.current} {
				got := ""
				_, first, ok := catalog.Recording(name)
				if ok {
					got = first.(interface{ Ref() store.Ref }).Ref().String()
				}
				if _, again, _ := catalog.Recording(name); got != want || again != first {
					t.Errorf("%q is %q, want %q; the second login gets the same: %v", name, got, want, again == first)
				}
			}
		})
	}
}

// The current take follows the marks, in this process and in another.
func TestCatalogServesTheCurrentTake(t *testing.T) {
	dir, s := t.TempDir(), testSession(t, "S1")
	here := testArchive(t, dir)
	there := openReader(t, dir)
	catalogs := []*retransmit.Catalog{retransmit.NewCatalog(here, nil, quiet), retransmit.NewCatalog(there, nil, quiet)}
	check := func(want int) {
		t.Helper()
		if err := errors.Join(here.Flush(t.Context()), there.Resident().Update()); err != nil {
			t.Fatal(err)
		}
		for i, c := range catalogs {
			view, _ := c.Lookup(s)
			_, named, _ := c.Recording(s)
			_, blank, _ := c.Recording(soup.Blank)
			for _, got := range []any{view, named, blank, c.Views()[0]} {
				if ref := got.(interface{ Ref() store.Ref }).Ref(); ref.Take != want {
					t.Fatalf("catalog %d serves %v, want take %d", i, ref, want)
				}
			}
			if n := testing.AllocsPerRun(1000, func() { c.Lookup(s) }); n > 0 {
				t.Errorf("%v allocations", n)
			}
		}
	}
	var takes []*store.Recording
	for take := 1; take <= 3; take++ {
		takes = append(takes, testWriter(t, here, "feed", s, take))
		if take > 1 {
			check(take - 1) // The new take is still empty.
		}
		feed{first: 1}.write(t, takes[take-1], 1, 10)
		check(take)
	}
	for marks, want := range []int{0b000: 3, 0b001: 3, 0b010: 3, 0b011: 3, 0b100: 2, 0b101: 2, 0b110: 1, 0b111: 3} {
		for i, w := range takes {
			w.SetCurrent(marks>>i&1 == 0)
		}
		check(want)
	}
}

// Simultaneous logins for a recording that nobody has read share one state and
// stay connected. Either padding of the login finds either padding of the name.
func TestSimultaneousFirstLoginsStayConnected(t *testing.T) {
	paddings := []string{"S1        ", "        S1"}
	for _, stored := range paddings {
		dir := t.TempDir()
		a := testArchive(t, dir)
		w := testWriter(t, a, "feed", moldcast.Session([]byte(stored)), 1)
		feed{first: 1}.write(t, w, 1, 1001)
		if err := errors.Join(w.Close(), a.Seal(t.Context(), nil)); err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := retransmit.NewStream(retransmit.StreamConfig{Listener: l, Recordings: retransmit.NewCatalog(openReader(t, dir), nil, quiet)})
		var all sync.WaitGroup
		all.Go(func() { _ = s.Run(t.Context()) })
		t.Cleanup(all.Wait)
		for i := range 16 {
			conn, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			all.Go(func() {
				fmt.Fprintf(conn, "\x00\x2fL%16s%s%20d", "", paddings[i%2], 1)
				_, _ = io.Copy(io.Discard, conn)
			})
		}
		within(t, "all readers are live", func() bool {
			return s.Stats().Connections == 16 && !slices.ContainsFunc(s.Readers(), func(r retransmit.ReaderInfo) bool { return r.State != retransmit.ReaderLive })
		})
		if st := s.Stats(); st.Readers != 16 || st.Messages != 16_000 || st.MessagesEncoded != 1000 {
			t.Errorf("%q: %+v", stored, st)
		}
	}
}

func TestLoginFindsItsSessionWithAnyPadding(t *testing.T) {
	names := []string{"SESSION1  ", "  SESSION1", "SESSION1\x00\x00", "\x00\x00SESSION1"}
	for _, stored := range names {
		a, want := testArchive(t, t.TempDir()), moldcast.Session([]byte(stored))
		feed{first: 1}.write(t, testWriter(t, a, "c", want, 1), 1, 5)
		for _, name := range append(names, " SESSION1\x00", string(make([]byte, 10))) {
			if got, _, ok := retransmit.NewCatalog(a, nil, quiet).Recording(moldcast.Session([]byte(name))); !ok || got != want {
				t.Errorf("%q does not find %q", name, stored)
			}
		}
	}
}

// A server starts with the newest recordings of a large archive, and loads the others when they are requested.
func TestALargeArchiveAnswersForEachSession(t *testing.T) {
	envtest.LongOnly(t)
	const sessions = 250
	f := feed{first: 1, n: 3}
	dir := filepath.Join(t.TempDir(), "archive")
	a := testArchive(t, dir)
	for i := range sessions {
		w := testWriter(t, a, "feed", testSession(t, fmt.Sprint("S", i)), 1)
		p := moldcast.Piece{First: 1, Time: moldcast.Stamp(i + 1), Arrival: 1}
		whole := moldcast.Request{Session: w.Ref().Session, First: 1, Count: 3}
		p.Msgs = moldcast.MessagesOf(f.answer(whole.Session, f.head(), whole, 1472)[moldcast.HeaderSize:], 3)
		if _, err := w.Append(p); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(a.Seal(t.Context(), nil), a.Close()); err != nil {
		t.Fatal(err)
	}
	reader, err := store.Open(dir, store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if err := reader.Resident().Update(); err != nil || len(reader.Resident().Views()) != 1 {
		t.Fatalf("%d recordings are loaded: %v", len(reader.Resident().Views()), err)
	}
	catalog := retransmit.NewCatalog(reader, nil, quiet)
	addr, stop := serveCatalog(t, catalog)
	defer stop()
	client := newAsker(t, addr)
	for _, name := range []string{"S0", "S249", "S100"} {
		r := moldcast.Request{Session: testSession(t, name), First: 1, Count: 3}
		client.ask(r)
		client.expect(r, f.answer(r.Session, f.head(), r, 1472))
	}
	known, unknown := testSession(t, "S0"), testSession(t, "NONE")
	if n := testing.AllocsPerRun(100, func() { _, _ = catalog.IsLoaded(known), catalog.IsLoaded(unknown) }); n != 0 {
		t.Errorf("the check of each request allocates %v times", n)
	}
	// One that was moved away is served again when it is back.
	folder := filepath.Join(dir, "recordings/feed/S0@1")
	for _, move := range [][2]string{{folder, dir + "/away"}, {dir + "/away", folder}} {
		if err := errors.Join(os.Rename(move[0], move[1]), reader.Audit(store.AuditEntry{Event: store.AuditRepair}), reader.Resident().Update()); err != nil {
			t.Fatal(err)
		}
		if _, isServed := catalog.Lookup(testSession(t, "S0")); isServed != (move[1] == folder) {
			t.Errorf("after the move to %s, served is %v", move[1], isServed)
		}
	}
	for login, want := range map[moldcast.Session]string{testSession(t, "S7"): "S7", soup.Blank: "S249"} {
		if got, _, ok := catalog.Recording(login); !ok || got.String() != want {
			t.Errorf("a login for %v gets %v, %v", login, got, ok)
		}
	}
}
