package venue_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

const (
	cboe, nyse, cme, iex = "cboe-pitch", "nyse-pillar", "cme-mdp3", "iex-tp"
	nasdaq               = moldcast.DefaultFeed

	lap  = 1<<32 - 1
	hang = time.Minute
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A take is what a venue has sent on one line.
type take struct {
	feed      moldcast.Feed
	session   moldcast.Session
	datagrams [][]byte
	pieces    []moldcast.Piece
}

// add parses a datagram, whose first message has the number first unless that is 0.
func (k *take) add(t *testing.T, datagram []byte, first uint64, at moldcast.Stamp) {
	framing, _ := feed.ByName(k.feed.Name)
	var p feed.Packet
	must(t, framing.Parse(datagram, &p))
	if p.Kind != moldcast.Data {
		return
	}
	k.feed.Unit, k.session = p.Unit, p.Session
	if framing.Properties().Dated() {
		k.session = framing.Properties().DateName(p.Unit, at)
	}
	k.datagrams = append(k.datagrams, datagram)
	k.pieces = append(k.pieces, moldcast.Piece{First: max(p.First, moldcast.Seq(first)), Msgs: p.Msgs, Time: at, Arrival: at, Header: p.Header})
}

// realTake reads the first line of a capture.
func realTake(t *testing.T, name, file string) take {
	f, err := os.Open(filepath.Join(envtest.Corpus(t), "../feeds", file))
	must(t, err)
	defer f.Close()
	r, err := capfile.NewReader(f, dissect.Options{})
	must(t, err)
	defer r.Close()
	k := take{feed: moldcast.Feed{Name: name}}
	var line netip.AddrPort
	for len(k.pieces) < envtest.Size(1e6, 2500) {
		p, err := r.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		if !line.IsValid() || p.Dst == line {
			line = p.Dst
			k.add(t, bytes.Clone(p.Payload), 0, p.Stamp)
		}
	}
	return k
}

func onWire(q uint64) uint32 { return uint32((q-1)%lap + 1) }

// madeTake has packets of two messages, or CME's packets, one second apart.
func madeTake(t *testing.T, name string, unit byte, first uint64, packets int) take {
	k := take{feed: moldcast.Feed{Name: name}}
	for i := range uint64(packets) {
		q, at := first+2*i, 1_800_000_000e9+i*1e9
		var d []byte
		switch name {
		case cboe:
			d = packFields(uint16(28), []byte{2, unit}, onWire(q), []byte{10, unit}, q, []byte{10, unit}, q+1)
		case nyse: // Number 1 is the reset of product 11, channel 52.
			d = packFields(uint16(42), []byte{11, 2}, onWire(q), uint32(at/1e9), uint32(7), []uint16{14, uint16(min(q, 99))}, q, []byte{11, 52}, []uint16{12, 99}, q+1)
		case cme:
			q = first + i
			d = packFields(onWire(q), at, []uint16{18, 8, 46, 1, 9}, q)
		case iex:
			d = packFields([]uint16{1, 0x8004}, []uint32{1, 42}, []uint16{16, 2}, (q-1)*8, q, at, uint16(8), q, uint16(4), uint32(q))
		}
		k.add(t, d, q, moldcast.Stamp(at))
	}
	return k
}

// without removes the packets with the indexes from..to-1.
func (k take) without(from, to int) take {
	k.pieces = slices.Concat(k.pieces[:from], k.pieces[to:])
	k.datagrams = slices.Concat(k.datagrams[:from], k.datagrams[to:])
	return k
}

// inRanges calls check for ranges of whole packets, with at most so many messages.
func (k take) inRanges(most int, check func(first, last uint64, want [][]byte)) {
	for i := 0; i < len(k.pieces); {
		first, j := k.pieces[i].First, i+1
		for j < len(k.pieces) && int(k.pieces[j].Range().Next-first) <= most {
			j++
		}
		check(uint64(first), uint64(k.pieces[j-1].Range().Next-1), k.datagrams[i:j])
		i = j
	}
}

func (k take) record(t *testing.T, a *store.Archive) *store.Recording {
	framing, _ := feed.ByName(k.feed.Name)
	w, err := a.RecordNew(framing.Properties().Channel("c", k.feed.Unit), k.session)
	must(t, err)
	w.SetFeed(k.feed)
	for _, p := range k.pieces {
		_, err := w.Append(p)
		must(t, err)
	}
	return w
}

// group is an answer group that loses nothing.
type group struct {
	mcast.Socket
	data, beats chan []byte
}

func newGroup() group { return group{data: make(chan []byte, 4096), beats: make(chan []byte, 4096)} }

func (g group) Close() error { return nil }

func (g group) Send(batch [][]byte) (int, error) {
	for _, d := range batch {
		if len(d) == 8 || len(d) == 16 && d[3] == 0 {
			g.beats <- d
		} else {
			g.data <- d
		}
	}
	return len(batch), nil
}

func (g group) take(t *testing.T, n int) (all [][]byte) {
	t.Helper()
	for range n {
		select {
		case d := <-g.data:
			all = append(all, d)
		case <-time.After(hang):
			t.Fatalf("%d of %d packets were received", len(all), n)
		}
	}
	return all
}

// clock stands still unless a test moves it.
type clock struct{ atomic.Int64 }

func (c *clock) Now() moldcast.Instant { return moldcast.Instant(c.Load()) }
func (c *clock) Wall() moldcast.Stamp  { return moldcast.Stamp(c.Load()) }

type world struct {
	*venue.Server
	t         *testing.T
	group     group
	refreshes group
}

func newArchive(t *testing.T) *store.Archive {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true, BlockSize: 8 << 10})
	must(t, err)
	t.Cleanup(func() { a.Close() })
	return a
}

func recordingsOf(a *store.Archive, feed, session string) func() []venue.Recording {
	catalog := retransmit.NewCatalog(a, []string{"c"}, slog.New(slog.DiscardHandler))
	return venue.Stored(func() []*store.View { return catalog.OfFeed(feed, session) })
}

// serve runs a server on sealed takes.
func serve(t *testing.T, cfg venue.Config, takes ...take) world {
	a := newArchive(t)
	for _, k := range takes {
		must(t, k.record(t, a).Close())
	}
	must(t, a.Seal(t.Context(), func(store.Progress) {}))
	cfg.Feed = takes[0].feed.Name
	cfg.Recordings = recordingsOf(a, cfg.Feed, "")
	return run(t, cfg)
}

// run starts a snapshot service if cfg has Images, and else a request server.
func run(t *testing.T, cfg venue.Config) world {
	w := world{t: t, group: newGroup(), refreshes: newGroup()}
	groups := append(cfg.Sockets.Groups, venue.Group{Socket: w.group})
	var err error
	if cfg.Sockets.TCP == nil {
		cfg.Sockets, err = venue.Listen(cfg.Feed, netip.MustParseAddrPort("127.0.0.1:0"))
		must(t, err)
	} else if cfg.Admit.Allow == nil {
		cfg.Admit.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} // the clients of pipes
	}
	cfg.Sockets.Groups = groups
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	newServer := venue.New
	if cfg.Images != nil && cfg.Feed == nyse {
		cfg.Sockets.Refresh = w.refreshes
	} else if cfg.Images != nil {
		newServer = venue.NewSnapshots
	}
	w.Server = newServer(cfg)
	ctx, stop := context.WithCancel(context.Background())
	result := make(chan error)
	go func() { result <- w.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		must(t, <-result)
		if n := len(w.group.data) + len(w.refreshes.data); n > 0 {
			t.Errorf("%d further packets were sent", n)
		}
	})
	return w
}

func (w world) awaitRefused(why retransmit.Reason, n uint64) {
	w.t.Helper()
	envtest.Eventually(w.t, "the server has counted "+why.String(), func() bool { return w.Stats().Unanswered[why] >= n })
}

func wantPackets(t *testing.T, got, want [][]byte) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if !bytes.Equal(got[i], want[i]) {
			t.Fatalf("packet %d is\n%x, want\n%x", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d packets, want %d", len(got), len(want))
	}
}
