package retransmit_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	framing "github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

var (
	iex   = moldcast.Feed{Name: "iex-tp", Unit: 1}
	nyse  = moldcast.Feed{Name: "nyse-pillar"}
	cme   = moldcast.Feed{Name: "cme-mdp3"}
	cboe1 = moldcast.Feed{Name: "cboe-pitch", Unit: 1}
	cboe2 = moldcast.Feed{Name: "cboe-pitch", Unit: 2}
	raw   = moldcast.Feed{Name: "raw"}
)

const (
	iexSession = "0000002a"
	hour       = moldcast.Stamp(time.Hour)
)

// A venueTake is what a venue has sent on one unit.
type venueTake struct {
	moldcast.Feed
	pieces []moldcast.Piece
}

// newVenueTake makes n packets of up to 7 messages. Takes differ if their days do.
func newVenueTake(f moldcast.Feed, day byte, n int, began moldcast.Stamp) venueTake {
	v, next, offset := venueTake{Feed: f}, moldcast.Seq(1), uint64(0)
	for i := range n {
		p := moldcast.Piece{First: next, Time: began + moldcast.Stamp(i), Arrival: began + moldcast.Stamp(i)}
		count, framed := 1+i%7, []byte(nil)
		if f == cme || f == raw {
			count = 1
		}
		for range count {
			m := binary.LittleEndian.AppendUint64([]byte{12, 0, day, byte(f.Unit)}, uint64(next))
			if f == cme {
				m = slices.Concat(binary.LittleEndian.AppendUint32(nil, uint32(next)), m[:8], []byte{10, 0, 0, 0, 46, 0, 1, 0, 9, 0})
			}
			framed, next = moldcast.AppendMessage(framed, m), next+1
		}
		switch p.Msgs = moldcast.MessagesOf(framed, count); f {
		case iex:
			p.Header = moldcast.Header{Sent: 1e18 + moldcast.Stamp(i), Offset: offset, Flags: 0x800400}
		case nyse:
			p.Header = moldcast.Header{Sent: 1e18 + moldcast.Stamp(i), Flags: 11}
		}
		v.pieces, offset = append(v.pieces, p), offset+uint64(len(framed))
	}
	return v
}

// without removes the packets with the indexes from..to-1.
func (v venueTake) without(from, to int) venueTake {
	return venueTake{v.Feed, slices.Concat(v.pieces[:from], v.pieces[to:])}
}

// write stores v under the name CHANNEL/SESSION.
func (v venueTake) write(t *testing.T, a *store.Archive, name string) *store.View {
	t.Helper()
	channel, session, _ := strings.Cut(name, "/")
	w, err := a.RecordNew(channel, testSession(t, session))
	must(t, err)
	w.SetFeed(v.Feed)
	for _, p := range v.pieces {
		_, err := w.Append(p)
		must(t, err)
	}
	must(t, w.Close())
	return w.View()
}

func (v venueTake) datagrams(t *testing.T) (all [][]byte) {
	t.Helper()
	e, err := framing.NewEncoder(v.Feed, testSession(t, iexSession))
	must(t, err)
	for _, p := range v.pieces {
		if e.Fit(&p) != p.Msgs.Len() {
			t.Fatalf("%v is not one datagram", p.Range())
		}
		all = append(all, e.Append(nil, &p))
	}
	return all
}

// wantIn checks that a replay of a recording would send the datagrams of v.
func (v venueTake) wantIn(t *testing.T, view *store.View) {
	t.Helper()
	stored := venueTake{Feed: view.Feed()}
	for c := view.Cursor(0); ; {
		p, err := c.Next()
		if err == io.EOF {
			break
		} else if err == nil {
			stored.pieces = append(stored.pieces, p)
		}
	}
	if got, want := stored.datagrams(t), v.datagrams(t); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("the %d datagrams of %v differ from the %d expected ones", len(got), view.Ref(), len(want))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveStreams serves an archive until the test ends.
func serveStreams(t *testing.T, a *store.Archive) *retransmit.StreamServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := retransmit.NewStream(retransmit.StreamConfig{Listener: l, Recordings: retransmit.NewCatalog(a, nil, quiet)})
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return s
}

// captureFrom records the takes in the channel "ours", with a peer, until done.
func captureFrom(t *testing.T, peer net.Addr, takes []venueTake, done func([]*store.View) bool) []*store.View {
	t.Helper()
	line, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	must(t, err)
	inbox := mcast.NewInbox()
	inbox.Attach(line, 0)
	cfg := capture.Config{Channel: "ours", Lines: []capture.Line{{Addr: line.LocalAddr()}}}
	cfg.Receiver.Peers.Addrs = []string{peer.String()}
	cfg.Receiver.Framing, _ = framing.ByName(takes[0].Name)
	channel, err := capture.New(cfg, inbox)
	must(t, err)
	a := testArchive(t, t.TempDir())
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _, _ = channel.Run(ctx, a) })
	sender, err := net.Dial("udp", line.LocalAddr().String())
	must(t, err)
	defer sender.Close()
	for _, v := range takes {
		for _, d := range v.datagrams(t) {
			_, err := sender.Write(d)
			must(t, err)
		}
	}
	envtest.Eventually(t, "the capture is done", func() bool { return done(a.Resident().Views()) })
	return a.Resident().Views()
}

// The peer has other names for the channel and the session. It also has the previous day.
func TestCaptureRestoresAVenuesDatagramsFromAPeer(t *testing.T) {
	for _, units := range [][]moldcast.Feed{{iex}, {nyse}, {cboe1, cboe2}, {cme}} {
		t.Run(units[0].Name, func(t *testing.T) {
			t.Parallel()
			const n = 2500
			peer, now := testArchive(t, t.TempDir()), moldcast.StampOf(time.Now())
			var sent, received []venueTake
			for _, f := range units {
				v, channel := newVenueTake(f, 1, n, now), fmt.Sprint("theirs.", f.Unit)
				newVenueTake(f, 0, 100, now-24*hour).write(t, peer, channel+"/"+iexSession)
				v.write(t, peer, channel+"/"+iexSession)
				sent, received = append(sent, v), append(received, v.without(30, n-20).without(10, 12))
			}
			must(t, peer.Seal(t.Context(), nil))
			views := captureFrom(t, serveStreams(t, peer).Addr(), received, func(views []*store.View) bool {
				return len(views) == len(units) && !slices.ContainsFunc(views, func(v *store.View) bool {
					return v.Info().Messages != uint64(sent[0].pieces[n-1].Range().Next-1)
				})
			})
			for i, v := range sent {
				v.wantIn(t, views[i])
			}
		})
	}
}

func TestCaptureUsesNoOtherDayOfAPeer(t *testing.T) {
	now := moldcast.StampOf(time.Now())
	today, other := newVenueTake(cboe1, 1, 60, now), newVenueTake(cboe1, 0, 70, now)
	sameStart := venueTake{cboe1, slices.Concat(today.pieces[:20], other.pieces[20:])}
	for name, theirs := range map[string]venueTake{
		"different": other, "same start": sameStart, "only the hole": other.without(40, 60).without(0, 20),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			peer, received := testArchive(t, t.TempDir()), today.without(20, 40)
			theirs.write(t, peer, "ours.1/261225.1")
			s := serveStreams(t, peer)
			// A MoldUDP64 capture would trust the peer after four logins without a comparison.
			views := captureFrom(t, s.Addr(), []venueTake{received}, func([]*store.View) bool { return s.Stats().Connections > 5 })
			received.wantIn(t, views[0])
		})
	}
}

// repairFrom repairs ours from the archive peer, directly or through a recovery stream.
func repairFrom(t *testing.T, peer *store.Archive, stream bool, ours venueTake, name string) (*store.View, error) {
	t.Helper()
	dir := t.TempDir()
	a, err := store.OpenWriter(dir, store.Options{Batch: true})
	must(t, err)
	job := &repair.Job{By: "test", Log: quiet, Hurry: t.Context(), Progress: func(string) (func(store.Progress), func()) {
		return func(store.Progress) {}, func() {}
	}}
	job.Upload = func(context.Context, *store.Archive) error { return nil }
	job.Open = func(dir string) (*store.Archive, error) { return store.Open(dir, store.Options{Log: quiet}) }
	defer job.Close()
	must(t, job.Select(a, ours.write(t, a, name).Ref()))
	if stream {
		job.AddServer(t.Context(), receiver.Config{Peers: receiver.Peers{Addrs: []string{serveStreams(t, peer).Addr().String()}}}, 10*time.Second)
	} else {
		must(t, job.AddArchive(t.Context(), peer.Dir()))
	}
	_, err = job.Run(t.Context(), a)
	return openReader(t, dir).Resident().Views()[0], err
}

// The late join takes two steps of the repair, which meet within a packet.
func TestRepairRestoresAVenuesDatagrams(t *testing.T) {
	envtest.LongOnly(t)
	const n = 4400
	for f, sessions := range map[moldcast.Feed][2]string{
		iex: {iexSession, iexSession}, nyse: {"20010103", "20010101"}, cboe2: {"010101.2", "010102.2"}, cme: {"20010103", "20010101"},
	} {
		t.Run(f.Name, func(t *testing.T) {
			t.Parallel()
			peer, v := testArchive(t, t.TempDir()), newVenueTake(f, 1, n, 100*hour)
			newVenueTake(cboe1, 1, 10, 100*hour).write(t, peer, "c.1/"+sessions[0])
			v.write(t, peer, "c.2/"+sessions[1])
			newVenueTake(f, 2, 10, 124*hour).write(t, peer, "c.2/"+sessions[0])
			must(t, peer.Seal(t.Context(), nil))
			for _, stream := range []bool{false, true} {
				view, err := repairFrom(t, peer, stream, v.without(n-100, n-50).without(0, n-200), "c.2/"+sessions[0])
				must(t, err)
				v.wantIn(t, view)
			}
		})
	}
}

func TestRepairRefusesWhatItCannotShowToBeTheSameTake(t *testing.T) {
	ours := newVenueTake(raw, 1, 60, hour).without(20, 40)
	shifted := newVenueTake(raw, 1, 61, hour).without(0, 1) // The other node has missed a datagram.
	for i := range shifted.pieces {
		shifted.pieces[i].First--
	}
	for want, theirs := range map[string]venueTake{
		"differs from the stored one": shifted, "may hold another channel or day": shifted.without(40, 60).without(0, 20),
	} {
		peer := testArchive(t, t.TempDir())
		theirs.write(t, peer, "c/20010101")
		view, err := repairFrom(t, peer, false, ours, "c/20010101")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
		ours.wantIn(t, view)
	}
}

func refOf(found any, ok bool) string {
	if !ok {
		return ""
	}
	return found.(interface{ Ref() store.Ref }).Ref().String()
}

func TestCatalogMatchesTheTakeOfAClient(t *testing.T) {
	a := testArchive(t, t.TempDir())
	for _, r := range []struct {
		name     string
		feed     moldcast.Feed
		from, to moldcast.Stamp // in hours
	}{
		{"a/20010101", cme, 1, 47}, {"a/20010102", cme, 48, 60}, {"a/20010102", cme, 61, 70},
		{"b/20010102", cme, 24, 70}, {"b/20010104", cme, 72, 99},
		{"z.1/010101.1", cboe1, 1, 9}, {"x/" + iexSession, iex, 1, 9},
	} {
		v := newVenueTake(r.feed, 0, 2, r.from*hour)
		v.pieces[1].Time = r.to * hour
		v.write(t, a, r.name)
	}
	for _, c := range []struct {
		name     string
		feed     moldcast.Feed
		from, to moldcast.Stamp
		want     string
	}{
		{"a/20010102", cme, 30, 47, "a/20010101"}, {"a/20010102", cme, 48, 61, "a/20010102"},
		{"a/20010102", cme, 60, 70, "a/20010102@2"}, {"a/20010104", cme, 80, 90, "a/20010102@2"},
		{"q/20010104", cme, 80, 90, "b/20010104"}, {"q/20010102", cme, 50, 55, ""}, {"q/20010109", cme, 50, 55, ""},
		{"q.1/010102.1", cboe1, 24, 25, "z.1/010101.1"}, {"z.2/010101.2", cboe2, 1, 9, ""}, {"a/20010101", nyse, 1, 9, ""},
		{"q/" + iexSession, iex, 1, 9, "x/" + iexSession}, {"x/0000002b", iex, 1, 9, ""},
	} {
		channel, session, _ := strings.Cut(c.name, "/")
		take := soup.Take{Channel: channel, Feed: c.feed, From: c.from * hour, To: c.to * hour}
		var log bytes.Buffer // Channels share their dates, so that needs no warning.
		catalog := retransmit.NewCatalog(a, nil, slog.New(slog.NewTextHandler(&log, nil)))
		if _, rec, ok := catalog.Match(testSession(t, session), take); refOf(rec, ok) != c.want || log.Len() > 0 {
			t.Errorf("%+v gets %q, and the log has %q", c, refOf(rec, ok), &log)
		}
	}
}

func TestANameSelectsAVenuesRecordingOnlyIfItIsUnique(t *testing.T) {
	a := testArchive(t, t.TempDir())
	for name, f := range map[string]moldcast.Feed{
		"a/20010101": cme, "a.A/20010101.A": {Name: "raw", Unit: 1, LineCopy: true}, "a.310/20010101": cme,
		"z.1/010101.1": cboe1, "z.2/010101.2": cboe2,
	} {
		newVenueTake(f, 0, 2, hour).write(t, a, name)
	}
	var log bytes.Buffer
	for _, c := range [][3]string{ // the served channels, the requested session, and the recording
		{"", "20010101", ""}, {"a", "20010101", "a/20010101"}, {"a", "%20", "a/20010101"}, {"a a.A", "%20", "a/20010101"},
		{"a", "20010101.A", ""}, {"", "20010101.A", "a.A/20010101.A"},
		{"z", "010101.2", "z.2/010101.2"}, {"z.1", "010101.2", ""}, {"z", "%20", ""},
	} {
		catalog, name := retransmit.NewCatalog(a, strings.Fields(c[0]), slog.New(slog.NewTextHandler(&log, nil))), testSession(t, c[1])
		if _, rec, ok := catalog.Recording(name); refOf(rec, ok) != c[2] {
			t.Errorf("%q: a login gets %q", c, refOf(rec, ok))
		}
		if got := refOf(catalog.Lookup(name)); name != soup.Blank && got != c[2] {
			t.Errorf("%q: a request gets %q", c, got)
		}
	}
	if strings.Count(log.String(), "WARN") != 1 {
		t.Errorf("want one warning, got %s", &log)
	}
}

// A plain client follows a reader of packets, whose chunks are still in the cache.
func TestPlainClientsGetAVenuesMessagesWithoutPackets(t *testing.T) {
	a, v := testArchive(t, t.TempDir()), newVenueTake(nyse, 1, 20, hour)
	name := v.write(t, a, "c/20010101").Ref().Session
	s := serveStreams(t, a)
	for _, take := range []soup.Take{{Channel: "c", Feed: nyse}, {}} {
		want := soup.AppendAccepted(nil, name, 3)
		for _, p := range v.pieces[1:] {
			if p.Cut(int(max(p.First, 3) - p.First)); take.Feed == nyse {
				want, _ = soup.AppendPacket(want, p.Msgs, p.Header)
			} else {
				want, _ = soup.AppendData(want, p.Msgs)
			}
		}
		conn, err := net.Dial("tcp", s.Addr().String())
		must(t, err)
		defer conn.Close()
		_, err = conn.Write(soup.NewClient(0, soup.Login{Session: name, Seq: 3, Take: take}).Output(0))
		got := make([]byte, len(want))
		if _, readErr := io.ReadFull(conn, got); errors.Join(err, readErr) != nil || !bytes.Equal(got, want) {
			t.Errorf("%+v gets %q: %v", take, got, errors.Join(err, readErr))
		}
	}
	addr, _ := serveCatalog(t, retransmit.NewCatalog(a, nil, quiet))
	p := v.pieces[1]
	answer := append(moldcast.AppendHeader(nil, name, p.First, 2), p.Msgs.Framed()...)
	client, request := newAsker(t, addr), moldcast.Request{Session: name, First: p.First, Count: 2}
	client.ask(request)
	client.expect(request, answer)
}
