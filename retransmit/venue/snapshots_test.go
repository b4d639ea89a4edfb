package venue_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/retransmit/venue/snapshottest"
	"github.com/moldtape/moldtape/store"
)

// images gives the same books for each position.
type images struct {
	books book.Image
	takes time.Duration
	err   error

	mu            sync.Mutex
	prepared      []moldcast.Seq
	running, most int
}

func (s *images) At(ctx context.Context, _ *store.View, next moldcast.Seq) (*book.Image, error) {
	s.mu.Lock()
	s.running++
	s.most = max(s.most, s.running)
	s.mu.Unlock()
	select {
	case <-time.After(s.takes):
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	image := s.books
	image.Next = next
	return &image, s.err
}

func (s *images) Prepare(_ context.Context, _ *store.View, next moldcast.Seq) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.prepared = append(s.prepared, next)
	return s.err
}

// imagesOf has a symbol for each number of orders.
func imagesOf(orders ...int) *images {
	s := new(images)
	for i, count := range orders {
		key := uint32(i + 1)
		mapping := packFields([]uint16{48, 3}, key, make([]byte, 36)) // It was of a newer version, with four more bytes.
		s.books.Symbols = append(s.books.Symbols, book.Symbol{Name: fmt.Sprint("S", i), Key: key, Unit: 100, Number: 77, Notices: [][]byte{mapping}})
		for range count {
			id := uint64(len(s.books.Orders))
			s.books.Orders = append(s.books.Orders, book.Order{ID: id, Price: book.Dollar, Size: 1, Symbol: uint32(i), Time: 1e18 + moldcast.Stamp(id)*1e6})
		}
	}
	return s
}

func (s *images) withoutNotices() *images {
	for i := range s.books.Symbols {
		s.books.Symbols[i].Notices = nil
	}
	return s
}

// requestHook keeps all exchanges.
type requestHook struct {
	mu   sync.Mutex
	seen []retransmit.Exchange
}

func (w *requestHook) see(x retransmit.Exchange) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = append(w.seen, x)
	return true
}

// await waits for an exchange whose description contains a text.
func (w *requestHook) await(t *testing.T, text string) {
	t.Helper()
	envtest.Eventually(t, "the witness has seen "+text, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return slices.ContainsFunc(w.seen, func(x retransmit.Exchange) bool {
			return strings.Contains(fmt.Sprintf("snapshot %v, next %d: %v", x.IsSnapshot, x.Next, x.Err), text)
		})
	})
}

// A stage is a snapshot service in virtual time.
type stage struct {
	world
	pipes
	*requestHook
	at *position
}

func onStage(t *testing.T, cfg venue.Config, test func(*testing.T, stage)) {
	k := take{feed: moldcast.Feed{Name: nasdaq}, session: moldcast.Session([]byte("DAY       ")), pieces: []moldcast.Piece{pieceOf(1, 1e18, []byte("m"))}}
	recordings, at := replayed(t, k) // No message is read.
	s := stage{requestHook: new(requestHook), at: at}
	renamed := recordings()[0]
	renamed.Session = moldcast.Session([]byte("RENAMED   "))
	cfg.Recordings = func() []venue.Recording { return []venue.Recording{renamed} }
	cfg.Options = recovery.Options{Product: new(uint32(11)), Channel: new(uint32(52))}
	cfg.RequestHook = s.see
	synctest.Test(t, func(t *testing.T) {
		s.pipes = pipes{t, make(chan net.Conn), new(sync.Once)}
		cfg.Sockets.TCP = s.pipes
		s.world = run(t, cfg)
		test(t, s)
	})
}

func (s stage) connect() client { return s.pipes.dial(1) }

func unhex(text string) []byte {
	b, _ := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	return b
}

func (c client) soupLogIn(password, session string) client {
	c.send(fmt.Appendf([]byte{0, 47, 'L'}, "user  %-10s%10s%20d", password, session, 1))
	return c
}

var (
	soupAccepted = fmt.Appendf([]byte{0, 31, 'A'}, "   RENAMED%20d", 1)
	soupBeat     = []byte{0, 1, 'H'}
	cboeBeat     = []byte{8, 0, 0, 0, 0, 0, 0, 0}
)

func TestGlimpseChecksTheLoginAndThePublishedSession(t *testing.T) {
	users := retransmit.NewUsers(recovery.Login{User: "user", Password: "secret"})
	onStage(t, venue.Config{Feed: nasdaq, Images: imagesOf(), Users: users}, func(t *testing.T, s stage) {
		c := s.connect().soupLogIn("guess", "")
		c.want(c.rest(), []byte{0, 2, 'J', 'A'})
		c = s.connect().soupLogIn("secret", "DAY")
		c.want(c.rest(), []byte{0, 2, 'J', 'S'})
		c = s.connect()
		c.send([]byte{0, 1, 'Q'})
		c.want(c.rest(), nil)
		s.await(t, "type: 'Q'")

		s.at.next.Store(5_000_000_000)
		c = s.connect()
		c.send([]byte{0, 3, '+', 'h', 'i'})
		c.soupLogIn("secret", "RENAMED")
		want := slices.Concat(soupAccepted, []byte("\x00\x16SG          5000000000"), soupBeat, soupBeat)
		c.want(c.read(len(want)), want)
		c.send([]byte{0, 1, 'O'})
		c.want(c.rest(), nil)
		s.await(t, "snapshot true, next 5000000000: <nil>")
		if stats := s.Stats(); stats.Requests != 4 || stats.Answered != 1 || stats.Bytes != 24 {
			t.Errorf("%+v", stats)
		}
	})
}

func TestGlimpseGivesAnOrderTheTimeOfDayInNewYork(t *testing.T) {
	at := moldcast.StampOf(time.Date(2026, 3, 8, 14, 0, 0, 1, flowtest.NewYork)) // The clocks have changed in that night.
	source := &images{books: book.Image{
		Symbols: []book.Symbol{{Name: "AAPL", Key: 13}},
		Orders:  []book.Order{{ID: 7, Price: book.Dollar, Size: 5, Side: book.Ask, Time: at, Firm: [5]byte{'G', 'S'}}},
	}}
	onStage(t, venue.Config{Feed: nasdaq, Images: source}, func(t *testing.T, s stage) {
		c := s.connect().soupLogIn("", "")
		c.read(len(soupAccepted))
		c.want(c.read(43), unhex(fmt.Sprintf("0029 53 46 000d 0000 %012x 0000000000000007 53 00000005 %x 00002710 %x", int64(14*time.Hour+1), "AAPL    ", "GS  ")))
	})
}

func TestASlowSnapshotHasHeartbeatsAndTheMomentOfItsLogin(t *testing.T) {
	source := &images{takes: 4500 * time.Millisecond}
	onStage(t, venue.Config{Feed: nasdaq, Images: source}, func(t *testing.T, s stage) {
		c := s.connect().soupLogIn("", "")
		c.want(c.read(len(soupAccepted)), soupAccepted)
		s.at.next.Store(9)
		c.want(c.read(4*3+24), fmt.Appendf(bytes.Repeat(soupBeat, 4), "\x00\x16SG%20d", 1))
	})
}

func TestClientsShareOneBuildWhichEndsWithTheLastOfThem(t *testing.T) {
	source := &images{takes: time.Hour}
	onStage(t, venue.Config{Feed: nasdaq, Images: source}, func(t *testing.T, s stage) {
		var clients []client
		for range 10 {
			c := s.connect().soupLogIn("", "")
			c.read(len(soupAccepted))
			clients = append(clients, c)
		}
		synctest.Wait()
		for _, c := range clients {
			c.Close()
		}
		s.wantRefused(retransmit.Stopped, 10)
		if source.most != 1 || source.running != 0 {
			t.Errorf("%d images at most, and %d now", source.most, source.running)
		}
	})
}

func TestAClientThatStopsReadingLosesItsSnapshot(t *testing.T) {
	onStage(t, venue.Config{Feed: nasdaq, Images: imagesOf(5000).withoutNotices()}, func(t *testing.T, s stage) {
		c := s.connect().soupLogIn("", "")
		c.read(1000)
		time.Sleep(time.Minute)
		c.want(c.rest(), nil)
		if stats := s.Stats(); stats.Answered != 0 || stats.Unanswered[retransmit.SendFailed] == 0 {
			t.Errorf("%+v", stats)
		}
	})
}

// keepAlive sends a heartbeat and reads up to 20 kB each second, until the connection ends.
func (c client) keepAlive(beat []byte) {
	_ = c.SetDeadline(time.Time{})
	go func() {
		buffer := make([]byte, 5000)
		for err := error(nil); err == nil; time.Sleep(time.Second / 4) {
			_, err = c.Read(buffer)
		}
	}()
	go func() {
		for err := error(nil); err == nil; time.Sleep(time.Second) {
			_, err = c.Write(beat)
		}
	}()
}

// A pipe has no buffer, so each client holds its image until it has read that.
func TestASlowClientDelaysOthersOnlyWithALargeImageAndOnlyForAMinute(t *testing.T) {
	for _, orders := range []int{100_000, 1_000_000} {
		source := imagesOf(100_000).withoutNotices()
		source.books.Orders = append(make([]book.Order, 0, orders), source.books.Orders...)
		for _, name := range []string{nasdaq, cboe} {
			onStage(t, venue.Config{Feed: name, Images: source, NoLimits: true}, func(t *testing.T, s stage) {
				for i := range 4 {
					s.at.next.Store(uint64(1 + i))
					c := s.requestSlowly(name)
					defer c.Close()
				}
				want := [][]moldcast.Seq{{1, 2, 3, 4}, {1, 2, 3, 4}}
				if orders == 1_000_000 { // Only a spin must be of its own moment.
					want = map[string][][]moldcast.Seq{nasdaq: {{1}, {1, 4, 4, 4}}, cboe: {{1}, {1, 2}}}[name]
				}
				for _, begun := range want {
					time.Sleep(50 * time.Second)
					if got := s.begun(); !slices.Equal(got, begun) {
						t.Errorf("%s with %d orders: the snapshots %v have begun, want %v", name, orders, got, begun)
					}
				}
				if orders == 1_000_000 {
					s.await(t, "another one needs the memory")
				}
				t.Cleanup(func() { time.Sleep(2 * time.Second) }) // The clients notice the end.
			})
		}
	}
}

func TestClientsOfOneMomentDoNotWaitForEachOther(t *testing.T) {
	onStage(t, venue.Config{Feed: nasdaq, Images: imagesOf(1_000_000).withoutNotices(), NoLimits: true}, func(t *testing.T, s stage) {
		began := time.Now()
		for range 3 {
			s.connect().soupLogIn("", "").read(1000)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the clients have waited for %v", took)
		}
	})
}

func (s stage) requestSlowly(feed string) client {
	c, beat := s.connect(), []byte{0, 1, 'R'}
	if feed == cboe {
		beat = cboeBeat
		c.cboeLogIn(cboeLogin, 'A').frame()
		c.spinRequest(0)
	} else {
		c.soupLogIn("", "")
	}
	c.keepAlive(beat)
	synctest.Wait()
	return c
}

// begun returns the position of each snapshot that the server has begun to send.
func (w *requestHook) begun() (all []moldcast.Seq) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range w.seen {
		if x.Next != 0 {
			all = append(all, x.Next)
		}
	}
	return all
}

func TestARefreshThatFailsAfterItsAcceptanceEndsTheConnectionAndTheNextIsRefused(t *testing.T) {
	for _, spoil := range []func(*images){
		func(s *images) { s.err = errors.New("no books") },
		func(s *images) { s.books = book.Image{} },
	} {
		source := imagesOf(1)
		source.takes = time.Second
		onStage(t, venue.Config{Feed: nyse, Images: source}, func(t *testing.T, s stage) {
			c := s.connect()
			c.refresh(snapshottest.Refresh, 1, '0')
			source.mu.Lock()
			spoil(source)
			source.mu.Unlock()
			c.want(c.rest(), nil)
			s.connect().refresh(snapshottest.Refresh, 1, '7')
		})
	}
}

func TestAMappingIsRefusedUntilItIsRecorded(t *testing.T) {
	source := imagesOf(1).withoutNotices()
	onStage(t, venue.Config{Feed: nyse, Images: source}, func(t *testing.T, s stage) {
		c := s.connect()
		c.refresh(snapshottest.Mapping, 1, '7')
		source.books = imagesOf(1).books
		c.refresh(snapshottest.Mapping, 1, '0')
		s.refreshed()
	})
}

func cboeOffer(last uint32) []byte { return packFields(unhex("0e000100 00000000 0680"), last) }

func (c client) spinRequest(last uint32) { c.send(cboeBlock(0x81, packFields(last))) }

func spinResponse(last uint32, status byte) []byte {
	return packFields(unhex("13000100 00000000 0b82"), last, uint32(0), status)
}

func (c client) wantEmptySpin(last uint32) {
	c.t.Helper()
	c.want(c.frame(), spinResponse(last, 'A'))
	c.want(c.frame(), packFields(unhex("0e000100 00000000 0683"), last))
}

func TestAnEmptySpinIsThatOfTheVenue(t *testing.T) {
	source := &images{books: book.Image{Time: moldcast.StampOf(time.Date(2026, 7, 1, 0, 0, 0x126b2, 5, flowtest.NewYork))}}
	onStage(t, venue.Config{Feed: cboe, Images: source}, func(t *testing.T, s stage) {
		s.at.next.Store(lap + 0x139)
		c := s.connect().cboeLogIn(cboeLogin, 'A')
		c.want(c.frame(), cboeOffer(0x138))
		c.spinRequest(0x138)
		c.want(c.read(39), unhex("13000100 00000000 0b82 38010000 00000000 41 14000200 00000000 0620 b2260100 0683 38010000"))

		c.send(cboeBlock(0x84, packFields(uint32(0))))
		c.want(c.read(29), unhex("13000100 00000000 0b85 00000000 00000000 41 0a000100 00000000 0286"))
		c.send(cboeBlock(0x84, packFields(uint32(1))))
		c.want(c.frame()[18:], []byte("O"))
	})
}

func TestASpinServerKeepsTenImagesOfThePresentTimeLine(t *testing.T) {
	onStage(t, venue.Config{Feed: cboe, Images: imagesOf()}, func(t *testing.T, s stage) {
		c := s.connect().cboeLogIn(cboeLogin, 'A')
		for last := uint32(0); last <= 120; last += 10 {
			c.want(c.frame(), cboeOffer(last))
			c.send(cboeBeat)
			s.at.next.Add(10)
		}
		for _, step := range [][2]uint32{{0, 30}, {50, 50}, {51, 60}} {
			c.spinRequest(step[0])
			c.wantEmptySpin(step[1])
		}
		c.spinRequest(125)
		c.want(c.frame(), cboeOffer(130))
		c.wantEmptySpin(130)

		s.at.next.Store(56) // The replay goes back.
		c.spinRequest(131)
		c.want(c.frame(), cboeOffer(55))
		c.want(c.frame(), spinResponse(131, 'O'))
		c.spinRequest(51)
		c.wantEmptySpin(55)
	})
}

func TestASecondSpinIsRefusedWhileTheFirstRuns(t *testing.T) {
	onStage(t, venue.Config{Feed: cboe, Images: &images{takes: 2500 * time.Millisecond}}, func(t *testing.T, s stage) {
		c := s.connect().cboeLogIn(cboeLogin, 'A')
		c.frame()
		c.spinRequest(0)
		c.spinRequest(0)
		c.want(c.frame(), spinResponse(0, 'S'))
		c.want(c.read(16), bytes.Repeat(cboeBeat, 2))
		c.wantEmptySpin(0)
		c.want(c.frame(), cboeOffer(0))
	})
}

func refreshRequest(kind uint16, symbol uint32) []byte {
	body := packFields(symbol, sourceID("FIRM"), []byte{11, 52})
	if kind == snapshottest.Mapping {
		body = append(body, 0)
	}
	return nysePacket(11, 1, kind, body)
}

func (c client) refresh(kind uint16, symbol uint32, status byte) {
	c.t.Helper()
	c.send(refreshRequest(kind, symbol))
	c.want(c.frame()[44:], []byte{status})
	if status == '0' {
		c.frame()
	}
}

func TestAClientNeverGetsAnEmptyBookForAFailure(t *testing.T) {
	for name, request := range map[string]func(client){
		nasdaq: func(c client) { c.soupLogIn("", "").read(len(soupAccepted)) },
		cboe:   func(c client) { c.cboeLogIn(cboeLogin, 'A').frame(); c.spinRequest(0) },
		nyse:   func(c client) { c.refresh(snapshottest.Refresh, 0, '7'); c.frame() }, // It ignores the heartbeat.
	} {
		onStage(t, venue.Config{Feed: name, Images: &images{err: errors.New("no books")}}, func(t *testing.T, s stage) {
			c := s.connect()
			request(c)
			c.want(c.rest(), nil)
			s.wantRefused(retransmit.ReadFailed, 1)
			s.await(t, "snapshot true, next 0: no snapshot of c/DAY")
		})
	}
}

func TestTheBooksArePreparedOneStepBehindDespiteErrors(t *testing.T) {
	source := &images{err: errors.New("no books")}
	onStage(t, venue.Config{Feed: cboe, Images: source}, func(t *testing.T, s stage) {
		time.Sleep(time.Second)
		for range 4 {
			s.at.next.Add(10)
			time.Sleep(15 * time.Second)
		}
	})
	if want := []moldcast.Seq{1, 1, 11, 21, 31}; !slices.Equal(source.prepared, want) {
		t.Errorf("%v, want %v", source.prepared, want)
	}
}

func (w world) refreshed() []byte { return w.refreshes.take(w.t, 1)[0] }

// flagsOfRefreshes returns the flags of all packets that were sent since the last call.
func (w world) flagsOfRefreshes() (flags []byte) {
	time.Sleep(time.Second)
	for len(w.refreshes.data) > 0 {
		flags = append(flags, w.refreshed()[2])
	}
	return flags
}

func TestTheFlagsOfRefreshesAndMappings(t *testing.T) {
	const refresh, mapping = snapshottest.Refresh, snapshottest.Mapping
	for _, c := range []struct {
		orders []int
		kind   uint16
		symbol uint32
		want   []byte
	}{
		{nil, refresh, 0, nil},
		{[]int{0}, refresh, 0, []byte{20}},
		{[]int{40, 0, 40}, refresh, 0, []byte{18, 19, 19, 19, 20}},
		{[]int{40, 0}, refresh, 1, []byte{19, 19}},
		{[]int{40, 0}, refresh, 2, []byte{17}},
		{[]int{40, 0}, refresh, 3, nil},
		{[]int{40, 0}, mapping, 0, []byte{20}},
		{[]int{40, 0}, mapping, 1, []byte{17}},
		{make([]int, 70), mapping, 0, []byte{18, 19, 20}},
	} {
		onStage(t, venue.Config{Feed: nyse, Images: imagesOf(c.orders...)}, func(t *testing.T, s stage) {
			status := byte('0')
			if c.want == nil {
				status = '7'
			}
			s.connect().refresh(c.kind, c.symbol, status)
			if got := s.flagsOfRefreshes(); !bytes.Equal(got, c.want) {
				t.Errorf("%+v: %v", c, got)
			}
		})
	}
}

func TestTheRefreshGroupHasItsOwnNumbers(t *testing.T) {
	source := imagesOf(1)
	onStage(t, venue.Config{Feed: nyse, Images: source}, func(t *testing.T, s stage) {
		s.at.next.Store(10)
		c := s.connect()
		c.want((<-s.refreshes.beats)[:8], unhex("1000 01 00 01000000"))
		c.refresh(snapshottest.Mapping, 0, '0')
		c.want(s.refreshed()[16:], packFields([]uint16{44, 3}, uint32(1), make([]byte, 36)))
		s.await(t, "snapshot true, next 0: <nil>")
		c.refresh(snapshottest.Refresh, 1, '0')
		d := s.refreshed()
		c.want(packFields(d[:8], d[16:32]), unhex("7700 11 03 02000000 1000 2300 0100 0100 09000000 4d000000"))
		c.want((<-s.refreshes.beats)[:8], unhex("1000 01 00 05000000"))
		s.await(t, "snapshot true, next 10: <nil>")
		c.refresh(snapshottest.Refresh, 8, '7')
		s.await(t, "no symbol with the index 8")
	})
}

func TestARefreshWithoutSymbolsIsNamed(t *testing.T) {
	onStage(t, venue.Config{Feed: nyse, Images: imagesOf()}, func(t *testing.T, s stage) {
		s.connect().refresh(snapshottest.Refresh, 0, '7')
		s.await(t, "it may have begun after the symbol mappings")
	})
}

func TestRefreshesArePacedAndNeitherInterleaveNorDelayOtherRequests(t *testing.T) {
	const packets = 1000
	onStage(t, venue.Config{Feed: nyse, Images: imagesOf(31*packets - 1), NoLimits: true}, func(t *testing.T, s stage) {
		began := time.Now()
		first, second := s.connect(), s.connect()
		first.refresh(snapshottest.Refresh, 0, '0')
		second.refresh(snapshottest.Refresh, 0, '0')
		second.Close() // Its answer is still sent.
		first.nyseRequest(nyseRange(0, 1), '3')
		if took := time.Since(began); took > 0 {
			t.Errorf("the responses took %v", took)
		}
		for i := range 2 * packets {
			if header := s.refreshed()[16:]; int(le.Uint16(header[4:])) != i%packets+1 {
				t.Fatalf("packet %d has the header %x", i, header[:8])
			}
		}
		if took := time.Since(began); took != 2*packets*500*time.Microsecond {
			t.Errorf("the packets took %v", took)
		}
	})
}

func TestRefreshesHaveTheirOwnQuotas(t *testing.T) {
	onStage(t, venue.Config{Feed: nyse, Images: imagesOf(0)}, func(t *testing.T, s stage) {
		c := s.connect()
		spend := func(kind uint16, symbol uint32, requests int) {
			for range requests {
				c.refresh(kind, symbol, '0')
				s.refreshed()
			}
			c.refresh(kind, symbol, '5')
		}
		spend(snapshottest.Refresh, 0, 500)
		spend(snapshottest.Mapping, 0, 500)
		spend(snapshottest.Refresh, 1, 4000)
	})
}

func TestTwoMillionOrdersAreStreamed(t *testing.T) {
	envtest.LongOnly(t)
	source := imagesOf(2_000_000).withoutNotices()
	for _, protocol := range []string{"ITCH", "PITCH"} {
		recordings, _ := replayed(t, madeTake(t, cboe, 1, 1, 1))
		w := run(t, venue.Config{Feed: feedOf[protocol], Recordings: recordings, Images: source})
		began := time.Now()
		if s := w.snapshot(protocol); len(s.Messages) < 2_000_000 {
			t.Errorf("%d messages", len(s.Messages))
		}
		t.Log(protocol, time.Since(began))
	}
}

func TestAnUnknownRequestIsNamed(t *testing.T) {
	login := cboeBlock(1, []byte(cboeLogin))
	logon := fix(1, "35=A|553=firm|554=secret|")
	for _, c := range []struct {
		feed, schema string
		isSpin       bool
		sent         []byte
		want         string
	}{
		{feed: cboe, sent: packFields(login, cboeBlock(0x63, nil)), want: "request of type 0x63"},
		{feed: cboe, sent: packFields(login, cboeBlock(0x81, make([]byte, 4))), want: "(type 0x81) has come to the request server; send it to the port of snapshot_listen"},
		{feed: cboe, isSpin: true, sent: packFields(login, cboeBlock(3, make([]byte, 7))), want: "(type 0x03) has come to the spin server"},
		{feed: nyse, sent: nysePacket(11, 1, 77, nil), want: "request of type 77 with 4 bytes"},
		{feed: nyse, sent: refreshRequest(snapshottest.Refresh, 0), want: "(type 15) needs a refresh group; set the key snapshot_group"},
		{feed: cme, sent: packFields(logon, fix(1, "35=0|"), fix(1, "35=x|")), want: `request of type 35="x"`},
		{feed: cme, sent: logon, want: "use schema=core"},
		{feed: cme, sent: packFields(logon, fix(1, "35=5|")), schema: "core", want: "use schema=recovery"},
		{feed: iex, sent: packFields([]byte{1, 2}, make([]byte, 14)), want: "type 2 (bytes)"},
	} {
		seen := new(requestHook)
		cfg := venue.Config{Feed: c.feed, RequestHook: seen.see, Options: recovery.Options{Schema: recovery.CMESchema(c.schema)}}
		if c.isSpin {
			cfg.Images = imagesOf()
		}
		virtual(t, cfg, func(w world, p pipes) {
			client := p.dial(1)
			go client.Write(c.sent) // A pipe has no buffer.
			client.rest()
			seen.await(w.t, c.want)
		})
	}
}

func TestCMEsLoopFollowsTheReplayWithoutASchema(t *testing.T) {
	recordings, at := replayed(t, madeTake(t, cme, 0, 1, 5))
	snapshots, definitions := newGroup(), newGroup()
	log := slog.New(slog.DiscardHandler)
	loop := venue.Loop{
		Recordings: recordings, Images: books.NewImages(nil, log), Rounds: venue.NewRounds(), Log: log,
		Channel: 310, Snapshots: snapshots, Definitions: definitions,
	}
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- loop.Run(ctx) }()
	defer func() {
		stop()
		must(t, <-result)
	}()
	d := snapshots.take(t, 1)[0]
	wantPackets(t, [][]byte{d[22:26]}, [][]byte{{0, 0, 0, 0}})
	at.next.Store(4)
	for le.Uint32(d[22:]) == 0 {
		d = snapshots.take(t, 1)[0]
	}
	const third, first, day, null = uint64(1_800_000_002e9), uint64(1_800_000_000e9), uint16(20833), uint64(1<<63 - 1)
	wantPackets(t, [][]byte{d, definitions.take(t, 1)[0]}, [][]byte{
		packFields(uint32(1), third,
			[]uint16{72, 59, 52, 1, 9}, []uint32{3, 1, 1, 0}, third, third, day, byte(17), null, null, null, unhex("160000"),
			[]uint16{41, 28, 53, 1, 9}, []uint32{3, 1, 1, 1, 1}, third, unhex("1d0000")),
		packFields(uint32(1), first,
			[]uint16{254, 224, 54, 1, 9}, byte(0), uint32(1), byte('A'), first, byte(17), uint16(310), make([]byte, 18),
			[]byte("MOLDTAPE"), make([]byte, 12), uint32(1), make([]byte, 40), int64(1e9), make([]byte, 117),
			unhex("090000 040002 4742580a 47424902 040000 050000")),
	})
	var p feed.Packet
	parseErr := feed.CME{}.Parse(d, &p)
	detector := feed.NewLoopDetector(feed.CME{})
	detector.Add(&p)
	if parseErr != nil || !detector.IsLoop() {
		t.Errorf("%+v, %v", p, parseErr)
	}
}
