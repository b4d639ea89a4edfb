package venues_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// pipes is a listener in memory.
type pipes struct {
	conns chan net.Conn
	close func()
}

type localConn struct{ net.Conn }

func (localConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(serverAddr) }

func (p pipes) Addr() net.Addr { return net.TCPAddrFromAddrPort(serverAddr) }
func (p pipes) Close() error   { p.close(); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return localConn{c}, nil
	}
	return nil, net.ErrClosed
}

// useOwnServer replaces the venue with a moldtape server. Its recordings get a possible restart
// before the message joinAt, unless that is 0.
func (w *world) useOwnServer(joinAt moldcast.Seq) {
	archive := must(store.OpenWriter("/server", store.Options{FS: roomyDisk{vfs.NewMem()}}))
	units := map[uint32]*store.Recording{}
	w.add = func(datagram []byte) {
		var p feed.Packet
		must(0, w.framing.Parse(datagram, &p))
		if units[p.Unit] == nil {
			units[p.Unit] = must(archive.RecordNew(fmt.Sprint("unit", p.Unit), recovery.IEXSessionName(0x50a70000, 1)))
			units[p.Unit].SetFeed(moldcast.Feed{Name: w.config.Feed, Unit: p.Unit})
		}
		if p.First == joinAt {
			units[p.Unit].AddDoubt(moldcast.Doubt{Reason: moldcast.Late, Range: moldcast.Range{First: joinAt - 1, Next: joinAt + 1}})
		}
		must(units[p.Unit].Append(moldcast.Piece{First: p.First, Msgs: p.Msgs, Header: p.Header, Time: moldcast.StampOf(time.Now())}))
	}
	conns := make(chan net.Conn)
	w.serve = func(c net.Conn) { conns <- c }
	sockets := venue.Sockets{TCP: pipes{conns, sync.OnceFunc(func() { close(conns) })}, Groups: []venue.Group{{Socket: w.group}}}
	if w.config.Feed == recovery.IEX {
		w.config.Addr = mcast.At(ownServerAddr)
		sockets.UDP = must(w.network.Listen(mcast.ListenConfig{Addr: ownServerAddr}))
	}
	server := venue.New(venue.Config{
		Feed: w.config.Feed, Sockets: sockets, NoLimits: true, Recordings: venue.Stored(archive.Resident().Views), Log: slog.New(slog.DiscardHandler),
		Admit: admit.Config{Allow: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}},
	})
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- server.Run(ctx) }()
	w.Cleanup(func() {
		stop()
		must(0, <-done)
		archive.Close()
	})
}

// wantDoubt wants all messages, and an open doubt about one of them in each unit.
func (w *world) wantDoubt(q moldcast.Seq) {
	w.Helper()
	if holes := w.holes(); len(holes) > 0 {
		w.Errorf("missing: %v", holes)
	}
	for _, v := range w.archive.Resident().Views() {
		if v.DiscontinuitiesIn(moldcast.Range{First: q, Next: q + 1}).Empty() {
			w.Errorf("%v has no doubt about message %d: %v", v.Ref(), q, v.Info().Doubts)
		}
	}
}

// wantNoProof wants a hole or an open doubt at the message q of each unit.
func (w *world) wantNoProof(q moldcast.Seq) {
	w.Helper()
	w.holes() // This compares each message.
	for _, v := range w.archive.Resident().Views() {
		_, n, _ := v.Append(nil, q-1, 2, moldcast.MaxDatagram, true)
		if n == 2 && v.DiscontinuitiesIn(moldcast.Only(q)).Empty() {
			w.Errorf("%v has no doubt about message %d: %v", v.Ref(), q, v.Info().Doubts)
		}
	}
}

// However the messages 21 to 2520 come from a moldtape server, they do not prove its discontinuity.
func TestADoubtOfOurServerIsNeverProved(t *testing.T) {
	envtest.LongOnly(t)
	ways := map[string]func(*world){
		"gap":       func(w *world) { w.start(); w.gap(2500, 20*time.Second) },
		"late join": func(w *world) { w.from = 1; w.lose(2520); w.start(); w.run(20 * time.Second) },
		"outage": func(w *world) {
			w.start()
			w.run(time.Second)
			time.Sleep(5 * time.Second)
			w.lose(2500)
			w.run(20 * time.Second)
		},
		"repair":              func(w *world) { _, w.stop = w.capture("test"); w.gap(2500, 20*time.Second) },
		"repair of late join": func(w *world) { w.lose(2520); _, w.stop = w.capture("test"); w.run(20 * time.Second) },
	}
	for name, record := range ways {
		for _, joinAt := range []moldcast.Seq{0, 21, 1200, 2521} {
			// The line has shown both neighbours to be of one take, and the answers link the hole to one of them.
			if isAtEdge := joinAt == 21 || joinAt == 2521; isAtEdge && (name == "gap" || name == "repair") {
				continue
			}
			t.Run(fmt.Sprint(name, joinAt), func(t *testing.T) {
				each(t, allFeeds, func(w *world) {
					w.useOwnServer(joinAt)
					record(w)
					w.stop()
					for range 2 { // The second repair could prove what the first has stored.
						// The messages before a late join are optional, so that repair may stop at the server's discontinuity.
						mayStop := name == "repair of late join"
						if err := w.repair(); (err == nil) != (joinAt == 0) && (err != nil || !mayStop) {
							w.Errorf("the result of the repair is %v", err)
						}
					}
					if joinAt == 0 {
						w.wantAll()
					} else {
						w.wantNoProof(joinAt)
					}
				})
			})
		}
	}
}

func TestADoubtOfOurServerElsewhereSpoilsNothing(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.useOwnServer(5)
		w.start()
		w.gap(3, time.Second)
		w.wantAll()
		time.Sleep(5 * time.Second)
		w.lose(50)
		w.run(5 * time.Second)
		w.wantAll()
	})
}

// The second server is the venue. It has the whole discontinuity in one answer.
func TestASecondServerProvesWhatTheFirstDoubts(t *testing.T) {
	each(t, []string{recovery.IEX}, func(w *world) {
		second, addSecond := w.config, w.add
		w.useOwnServer(30)
		addFirst, pool := w.add, w.newPool()
		w.add = func(datagram []byte) { addFirst(datagram); addSecond(datagram) }
		w.channel, w.stop = w.capture("test", must(pool.Server(w.config)), must(pool.Server(second)))
		w.run(time.Second)
		time.Sleep(5 * time.Second)
		w.lose(50)
		w.run(10 * time.Second)
		w.wantAll()
	})
}
