package books_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

func cmeOpener(t *testing.T, xml []byte, depth int) *books.Opener {
	schema, err := fields.ParseSchema(xml)
	check(t, err)
	return books.NewOpener(func(*store.View) (books.Settings, error) {
		return books.Settings{Schemas: []*fields.Schema{schema}, Depth: depth}, nil
	})
}

func openCME(t *testing.T, v *store.View, depth int) *books.Recording {
	rec, err := cmeOpener(t, mdptest.Schema, depth).Open(v)
	check(t, err)
	rec.Interval = 100
	return rec
}

// storePackets leaves out those that are nil.
func storePackets(t *testing.T, a *store.Archive, f moldcast.Feed, packets [][]byte) *store.View {
	return storeIn(t, a, f.Name, f, packets)
}

func storeIn(t *testing.T, a *store.Archive, channel string, f moldcast.Feed, packets [][]byte) *store.View {
	w, err := a.RecordNew(channel, session)
	check(t, err)
	w.SetFeed(f)
	for i, p := range packets {
		if p != nil {
			appendPacket(t, w, i, p)
		}
	}
	check(t, a.Flush(t.Context()))
	return w.View()
}

// appendPacket stores the packet with an index, which counts from 0.
func appendPacket(t *testing.T, w *store.Recording, index int, p []byte) {
	at := moldcast.StampOf(mdptest.Sent(p))
	_, err := w.Append(moldcast.Piece{First: moldcast.Seq(index + 1), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, p), 1), Time: at, Arrival: at})
	check(t, err)
}

func storeCME(t *testing.T, venue *mdptest.Venue) *store.View {
	return storePackets(t, newArchive(t), moldcast.Feed{Name: feed.CMEName}, venue.Packets)
}

func storeDefinitions(t *testing.T, a *store.Archive, at time.Time) {
	rounds := slices.Repeat(mdptest.DefinitionLoop(at), 5)
	storePackets(t, a, moldcast.Feed{Name: "raw", LoopOf: feed.CMEName}, rounds[1:len(rounds)-1])
}

func cmeWeek(seed uint64) *mdptest.Venue {
	venue := mdptest.NewVenue(envtest.Rand(seed, 84), midnight)
	venue.Define()
	venue.Run(1200)
	venue.Reset()
	venue.Run(300)
	return venue
}

func quoted(levels []mdptest.Level, divisor int64) (known []book.Level) {
	for _, l := range levels {
		if l.Size > 0 {
			known = append(known, book.Level{Price: book.Price(l.Price / divisor), Size: uint64(l.Size)})
		}
	}
	return known
}

func hasLevels(l books.Look, want mdptest.Book, divisor int64) bool {
	got := [][]book.Level{l.Bids, l.Asks, l.ImpliedBids, l.ImpliedAsks}
	return slices.EqualFunc(got, want[:], func(a []book.Level, b []mdptest.Level) bool { return slices.Equal(a, quoted(b, divisor)) })
}

func cmeLook(t *testing.T, rec *books.Recording, symbol string, at time.Time) books.Look {
	t.Helper()
	look, err := rec.At(t.Context(), symbol, moldcast.StampOf(at), 0)
	check(t, err)
	return look
}

// The looks begin at checkpoints, of which most lie within an event.
func TestCMEBooksEqualTheVenuesAfterEachEvent(t *testing.T) {
	envtest.LongOnly(t)
	venue := cmeWeek(1)
	v := storeCME(t, venue)
	rec := openCME(t, v, 0)
	for n := 0; n < len(venue.Events); n += 23 {
		e := venue.Events[n]
		for i, instrument := range mdptest.Instruments {
			name := []string{instrument.Symbol, fmt.Sprint(instrument.ID)}[n%2]
			look := cmeLook(t, rec, name, e.Time)
			if look.Status != book.OK || look.Symbol != instrument.Symbol || look.AssumedDepth != 0 || !hasLevels(look, e.Books[i], instrument.Divisor) {
				t.Fatalf("event %d: got %+v, want %v", n, look, e.Books[i])
			}
		}
	}
	if n := len(books.Checkpoints(v)); n < 2 {
		t.Errorf("there are %d checkpoints", n)
	}
}

func eachEvent(r *books.Reader, visit func(*book.Event)) {
	for _, err := r.Peek(); err == nil; _, err = r.Peek() {
		r.Apply(visit)
	}
}

func TestAfterAnyLossACMEBookIsRightOrDegraded(t *testing.T) {
	envtest.NotWithRace(t)
	for seed := range uint64(envtest.Size(40, 6)) {
		venue, random := cmeWeek(seed), envtest.Rand(seed, 1)
		clear(venue.Packets[:random.IntN(200)])
		for range 10 {
			clear(venue.Packets[random.IntN(len(venue.Packets)-10):][:1+random.IntN(3)])
		}
		v := storeCME(t, venue)
		storeDefinitions(t, v.Archive(), midnight)
		r := openCME(t, v, 0).Reader(books.Start{})
		whole, hasImplied := 0, false
		for _, e := range venue.Events {
			for m, err := r.Peek(); err == nil && m.Time <= moldcast.StampOf(e.Time); m, err = r.Peek() {
				r.Queue(false)
			}
			for i, instrument := range mdptest.Instruments {
				b := r.Books.Book(instrument.Symbol)
				if b == nil || b.Status() == book.Degraded {
					continue
				}
				whole++
				hasImplied = hasImplied || b.Implied.Len() > 0
				for side := range book.Ask + 1 {
					lacksImplied := hasImplied && !slices.Equal(b.Implied.Top(side, 0), quoted(e.Books[i][2+side], instrument.Divisor))
					if lacksImplied || !slices.Equal(b.Top(side, 0), quoted(e.Books[i][side], instrument.Divisor)) {
						t.Fatalf("seed %d, packet %d: %s has %v, want %v", seed, e.Packet, b.Symbol, b.Top(side, 0), e.Books[i][side])
					}
				}
			}
		}
		if whole < len(venue.Events) || r.Books.Checks != (book.Checks{}) {
			t.Errorf("seed %d: %d books were whole; %+v", seed, whole, r.Books.Checks)
		}
	}
}

func TestAHoleDoesNotHarmTheInstrumentsWhoseRptSeqContinues(t *testing.T) {
	venue := cmeWeek(1)
	venue.Step = time.Second
	venue.SetStatus("ZZ", 17)
	lost := len(venue.Packets) - 1
	venue.Run(60)
	venue.Packets[lost] = nil
	looks, err := openCME(t, storeCME(t, venue), 0).Overview(t.Context(), 0)
	check(t, err)
	if slices.ContainsFunc(looks, func(l books.Look) bool { return l.Status != book.OK }) {
		t.Errorf("%+v", looks)
	}
}

func TestTheStatusOfAGroupReachesOnlyItsInstruments(t *testing.T) {
	venue := cmeWeek(1)
	want := map[time.Time]book.Status{}
	for i, code := range []byte{21, 103, 17, 103} {
		venue.SetStatus("ES", code)
		want[venue.Now] = []book.Status{book.Halted, book.OK}[i/2]
	}
	rec := openCME(t, storeCME(t, venue), 0)
	for at, status := range want {
		if own, other := cmeLook(t, rec, "ESH7", at), cmeLook(t, rec, "ZTH7", at); own.Status != status || other.Status != book.OK {
			t.Errorf("at %v: got %s and %s, want %s", at, own.Status, other.Status, status)
		}
	}
}

func undefinedWeek() (*mdptest.Venue, mdptest.Event) {
	venue := mdptest.NewVenue(envtest.Rand(1, 84), midnight)
	venue.Run(1000)
	return venue, venue.Events[len(venue.Events)-1]
}

func TestCheckpointsDoNotOutlastTheirDepthsAndDefinitions(t *testing.T) {
	venue, last := undefinedWeek()
	v := storeCME(t, venue)
	if look := cmeLook(t, openCME(t, v, 0), "101", last.Time); look.AssumedDepth != 10 || !hasLevels(look, last.Books[0], 1) {
		t.Errorf("without a depth: %+v", look)
	}
	if look := cmeLook(t, openCME(t, v, 5), "102", last.Time); look.AssumedDepth != 0 || look.Status != book.OK || !hasLevels(look, last.Books[1], 1) {
		t.Errorf("with the depth: %+v", look)
	}
	storeDefinitions(t, v.Archive(), midnight.AddDate(0, 0, 3))
	if look := cmeLook(t, openCME(t, v, 5), "ESH7", last.Time); look.Status != book.OK || !hasLevels(look, last.Books[0], 100) {
		t.Errorf("with the definition: %+v", look)
	}
}

func TestAWrongDepthIsNoticed(t *testing.T) {
	venue, _ := undefinedWeek()
	v := storeCME(t, venue)
	for _, depth := range []int{4, 6} {
		r := openCME(t, v, depth).Reader(books.Start{}, "102")
		isNamed := false
		eachEvent(r, func(e *book.Event) { isNamed = isNamed || strings.Contains(e.Book.Fault, "its depth may not be") })
		if !isNamed || r.Books.Checks.BadOrders == 0 {
			t.Errorf("depth %d: %+v", depth, r.Books.Checks)
		}
	}
}

func TestALateDefinitionNamesTheBook(t *testing.T) {
	venue, last := undefinedWeek()
	venue.Define()
	v := storeCME(t, venue)
	storeDefinitions(t, v.Archive(), midnight.AddDate(0, -1, 0)) // These are too old.
	rec := openCME(t, v, 0)
	if look := cmeLook(t, rec, "101", venue.Events[500].Time); look.Symbol != "101" {
		t.Errorf("before it: %+v", look)
	}
	if look := cmeLook(t, rec, "ESH7", last.Time); look.Status != book.OK || !hasLevels(look, last.Books[0], 100) {
		t.Errorf("after it: %+v", look)
	}
}

func TestARunningServerFindsTheDefinitionsThatAreRecordedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		venue, last := undefinedWeek()
		v := storeCME(t, venue)
		var log bytes.Buffer
		images := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.NewTextHandler(&log, nil)))
		check(t, images.Advance(t.Context(), v, 50))
		storeDefinitions(t, v.Archive(), midnight)
		time.Sleep(time.Minute)
		image, err := images.At(t.Context(), v, moldcast.Seq(last.Packet))
		check(t, err)
		if slices.ContainsFunc(image.Instruments, func(s mdp.Snapshot) bool { return s.Message == nil || !s.IsWhole }) || log.Len() > 0 {
			t.Errorf("%+v\n%s", image.Instruments, &log)
		}
	})
}

func TestLaterTakesKeepTheDefinitionsOfTheirWeek(t *testing.T) {
	a := storeCME(t, cmeWeek(1)).Archive()
	for _, days := range []int{1, 2, 7} {
		venue := mdptest.NewVenue(envtest.Rand(3, 84), midnight.AddDate(0, 0, days))
		venue.Reset()
		venue.Run(100 * (days - 1)) // The second take names no instrument.
		v := storePackets(t, a, moldcast.Feed{Name: feed.CMEName}, venue.Packets)
		if want := map[int]string{2: "ZTH7", 7: "102"}[days]; want != "" {
			if look := cmeLook(t, openCME(t, v, 0), "102", venue.Now); look.Symbol != want {
				t.Errorf("after %d days: %+v", days, look)
			}
		}
	}
}

func TestTheNearestDefinitionsOfTheFirstAndTheLastDayHold(t *testing.T) {
	venue, _ := undefinedWeek()
	venue.Step = 48 * time.Hour
	venue.Run(1)
	v := storeCME(t, venue)
	loop := moldcast.Feed{Name: "raw", LoopOf: feed.CMEName}
	alone := func(instrument, days int) [][]byte {
		packet := mdptest.DefinitionLoop(midnight.AddDate(0, 0, days))[instrument]
		packet[23] = 1 // TotNumReports
		return [][]byte{packet}
	}
	storeIn(t, v.Archive(), "daily", loop, alone(0, 0))
	storeIn(t, v.Archive(), "daily", loop, alone(1, 2))
	storeIn(t, v.Archive(), "old", loop, [][]byte{bytes.ReplaceAll(alone(0, -3)[0], []byte("ESH7"), []byte("ESZ6"))})
	rec := openCME(t, v, 0)
	cmeLook(t, rec, "ESH7", venue.Now)
	cmeLook(t, rec, "ZTH7", venue.Now)
}

func TestAHoleLeavesNoOldHalt(t *testing.T) {
	venue := cmeWeek(1)
	venue.Step = time.Second
	venue.SetStatus("ES", 21)
	venue.SetStatus("ES", 17)
	lost := len(venue.Packets)
	venue.Run(60)
	venue.Packets[lost-1] = nil
	v := storeCME(t, venue)
	image, err := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.DiscardHandler)).At(t.Context(), v, moldcast.Seq(lost+1))
	check(t, err)
	for _, s := range image.Instruments {
		if s.IsWhole || s.Status != 0 {
			t.Errorf("just after the hole: %+v", s)
		}
	}
	if look := cmeLook(t, openCME(t, v, 0), "ESH7", venue.Now); look.Status != book.OK {
		t.Errorf("later: %+v", look)
	}
}

func TestTheLoopHasTheRptSeqOfAnInstrumentThatIsOnlyDefined(t *testing.T) {
	venue, _ := undefinedWeek()
	missed := len(venue.Packets)
	venue.Step = time.Second
	venue.SetStatus("ES", 17)
	venue.Define()
	defined := len(venue.Packets) - missed
	venue.Run(200)
	clear(venue.Packets[:missed])
	checkLoops(t, cmeOpener(t, mdptest.Schema, 0), storeCME(t, venue), defined)
}

func packetsOf(t *testing.T, v *store.View) (packets [][]byte) {
	for _, m := range messagesOf(t, v) {
		packets = append(packets, m.data)
	}
	return packets
}

// checkLoops lets a handler join by the loops at random moments. It returns the templates of the last ones.
func checkLoops(t *testing.T, o *books.Opener, v *store.View, from int) (templates map[[2]uint16]int) {
	packets, first, random := packetsOf(t, v), v.Extent().First, envtest.Rand(2, 84)
	images := books.NewImages(o, slog.New(slog.DiscardHandler))
	want := mdptest.NewHandler(packets...)
	sent := from
	for range envtest.Size(100, 15) {
		image, err := images.At(t.Context(), v, first+moldcast.Seq(sent))
		check(t, err)
		round := recovery.CMERound{Version: mdp.Version(packets[0]), Last: uint32(image.Next - 1), Instruments: image.Instruments}
		late := mdptest.NewHandler(slices.Concat(round.Definitions(), round.Prices())...)
		templates = mdptest.NewHandler(slices.Concat(round.Definitions(), round.Orders())...).Templates
		included := int(moldcast.Seq(late.Last) + 1 - first)
		early := mdptest.NewHandler(packets[:included]...)
		if early.IsInEvent || included > sent || included < sent-100 || late.Total != len(late.Books) {
			t.Fatalf("after %d packets, the loop includes %d, and announces %d of %d books", sent, included, late.Total, len(late.Books))
		}
		for id, b := range early.Books {
			if !reflect.DeepEqual(late.Books[id], b) {
				t.Fatalf("after %d packets, the loop has %v for %d, want %v", sent, late.Books[id], id, b)
			}
		}
		late.Read(packets[included:]...)
		if late.Err != nil || !reflect.DeepEqual(late.Books, want.Books) {
			t.Fatalf("a handler that joins after %d packets ends with other books: %v", sent, late.Err)
		}
		sent = from + random.IntN(len(packets)-from)
	}
	return templates
}

func TestTheLoopAndTheLaterPacketsGiveTheSameBooksAsAllPackets(t *testing.T) {
	envtest.NotWithRace(t)
	got := checkLoops(t, cmeOpener(t, mdptest.Schema, 0), storeCME(t, cmeWeek(1)), 100)
	if fmt.Sprint(got) != "map[[52 13]:4 [53 13]:4 [54 13]:4]" {
		t.Errorf("the loops have the templates %v", got)
	}
}

// The opening of a group is one event, with many packets in a row that have only statuses.
func TestTheLoopWaitsForTheEndOfALongEvent(t *testing.T) {
	venue := cmeWeek(1)
	before := len(venue.Packets)
	venue.Step = time.Second
	venue.Run(1)
	venue.Packets = venue.Packets[:before+1]
	const flags = 12 + 10 + 8 // the offset of MatchEventIndicator
	venue.Packets[before] = splitMessages(venue.Packets[before])[0]
	venue.Packets[before][flags] = 0 // The event continues.
	for range 300 {
		venue.SetStatus("ES", 17)
	}
	v := storeCME(t, venue)
	image, err := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.DiscardHandler)).At(t.Context(), v, v.Extent().Next)
	check(t, err)
	if image.Next != moldcast.Seq(before+1) {
		t.Errorf("the loop ends before packet %d, but the event has begun in %d", image.Next, before+1)
	}
}

func TestRealCapturesOfCME(t *testing.T) {
	for _, c := range []struct {
		file, schema  string
		open          moldcast.Stamp
		all, whole    int
		loopTemplates string
	}{
		{"feeds/real/cme-ab", "1.8", 1475013601e9, 39, 15, "map[[27 8]:39 [38 8]:39 [44 8]:39]"},
		{"samples/cme-v6", "1.6", 0, 127, 29, "map[[27 6]:127 [38 6]:127]"},
	} {
		v := imported(t, "../"+c.file+".pcap.zst")
		xml, err := os.ReadFile(filepath.Join(envtest.Corpus(t), "../schemas/cme-mdp3-v"+c.schema+".xml"))
		check(t, err)
		o := cmeOpener(t, xml, 0)
		rec, err := o.Open(v)
		check(t, err)
		r := rec.Reader(books.Start{})
		eachEvent(r, func(e *book.Event) {
			if b := e.Book; b != nil && b.Time > c.open && min(b.Best(book.Bid).Size, b.Best(book.Ask).Size) > 0 && b.Best(book.Bid).Price >= b.Best(book.Ask).Price {
				t.Fatalf("%s: %s is crossed after message %d", c.file, b.Symbol, b.Seq)
			}
		})
		// The checks find a change or delete with another price, and a side that is not sorted.
		if r.Books.Checks != (book.Checks{}) || r.WrongTimes > 0 {
			t.Errorf("%s: %+v, %d wrong times", c.file, r.Books.Checks, r.WrongTimes)
		}
		whole := slices.DeleteFunc(r.Books.All(), func(b *book.Book) bool { return b.Status() != book.OK })
		if len(r.Books.All()) != c.all || len(whole) != c.whole {
			t.Errorf("%s: %d of %d books are whole", c.file, len(whole), len(r.Books.All()))
		}
		for id, want := range mdptest.NewHandler(packetsOf(t, v)...).Books {
			b := r.Books.Book(fmt.Sprint(id))
			got := books.Look{Bids: b.Top(book.Bid, 0), Asks: b.Top(book.Ask, 0), ImpliedBids: b.Implied.Top(book.Bid, 0), ImpliedAsks: b.Implied.Top(book.Ask, 0)}
			if !hasLevels(got, *want, 1) {
				t.Errorf("%s: %d has %+v, want %v", c.file, id, got, want)
			}
		}
		if got := checkLoops(t, o, v, 0); fmt.Sprint(got) != c.loopTemplates {
			t.Errorf("%s: the loops have the templates %v", c.file, got)
		}
	}
}
