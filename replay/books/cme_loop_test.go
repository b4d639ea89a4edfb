package books_test

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
)

// lossyWeek returns all packets of a week, and a copy with random holes, in which the lost ones are nil.
func lossyWeek(seed uint64, joinsLate bool) (all, held [][]byte) {
	random := envtest.Rand(seed, 100)
	venue := mdptest.NewVenue(random, midnight)
	venue.Define()
	defined := len(venue.Packets)
	venue.Run(300)
	venue.Reset()
	reset := len(venue.Packets) - 1
	venue.Run(150)
	held = slices.Clone(venue.Packets)
	if joinsLate {
		clear(held[:random.IntN(200)])
	}
	clear(held[defined:][:random.IntN(2)*10]) // These are the first entries of some instruments.
	for range 1 + random.IntN(6) {
		clear(held[defined+random.IntN(len(held)-defined-10):][:1+random.IntN(4)])
	}
	held[reset] = venue.Packets[reset] // No handler can follow RptSeq across a reset that it does not see.
	return venue.Packets, held
}

// roundOf returns the definitions and the price books of a loop.
func roundOf(image *book.Image) [][]byte {
	round := recovery.CMERound{Version: 13, Last: uint32(image.Next - 1), Instruments: image.Instruments}
	return slices.Concat(round.Definitions(), round.Prices())
}

// applyBelow applies the messages and holes that begin below next.
func applyBelow(r *books.Reader, next moldcast.Seq) {
	for m, err := r.Peek(); err == nil && m.Seq < next; m, err = r.Peek() {
		r.Queue(false)
	}
}

// After a gap in RptSeq, each handler reads the loop until that has the last RptSeq of the instrument.
func TestAHandlerThatJoinsAtAnyMomentHasEachBookThatIsOK(t *testing.T) {
	envtest.LongOnly(t)
	compared := 0
	for seed := range uint64(envtest.Size(60, 6)) {
		_, held := lossyWeek(seed, seed%2 == 0)
		v := storePackets(t, newArchive(t), moldcast.Feed{Name: feed.CMEName}, held)
		storeDefinitions(t, v.Archive(), midnight)
		r, random := openCME(t, v, 0).Reader(books.Start{}), envtest.Rand(seed, 101)
		if seed%3 == 0 { // The loop then begins at checkpoints.
			check(t, openCME(t, v, 0).Index(t.Context(), books.Start{}))
		}
		images := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.DiscardHandler))
		reference := mdptest.NewHandler(mdptest.DefinitionLoop(midnight)...)
		handlers := map[int]*mdptest.Handler{} // by the packet after which each has joined
		for n, packet := range held {
			if packet == nil {
				continue
			}
			reference.Read(packet)
			for _, h := range handlers {
				h.Read(packet)
			}
			if reference.IsInEvent {
				continue
			}
			next := moldcast.Seq(n + 2)
			image, err := images.At(t.Context(), v, next)
			check(t, err)
			round := roundOf(image)
			if image.Next == next && random.IntN(8) == 0 {
				handlers[n+1] = mdptest.NewHandler(round...)
			}
			applyBelow(r, next)
			for joined, h := range handlers {
				if len(h.Stale) > 0 {
					h.Recover(round...)
				}
				for _, i := range mdptest.Instruments {
					b := r.Books.Book(i.Symbol)
					if b == nil || b.Status() != book.OK {
						continue
					}
					compared++
					want := books.Look{Bids: b.Top(book.Bid, 0), Asks: b.Top(book.Ask, 0), ImpliedBids: b.Implied.Top(book.Bid, 0), ImpliedAsks: b.Implied.Top(book.Ask, 0)}
					if h.Stale[i.ID] || !hasLevels(want, *h.Books[i.ID], i.Divisor) {
						t.Fatalf("seed %d, packet %d: the handler from packet %d has %v for %s (stale: %v), want %+v", seed, n+1, joined, h.Books[i.ID], i.Symbol, h.Stale[i.ID], want)
					}
				}
			}
		}
	}
	if compared == 0 {
		t.Error("no book was ok")
	}
}

// splitMessages returns each message of a packet in a packet of its own.
func splitMessages(packet []byte) (packets [][]byte) {
	for rest := packet[12:]; len(rest) > 0; {
		size := binary.LittleEndian.Uint16(rest)
		packets = append(packets, slices.Concat(packet[:12], rest[:size]))
		rest = rest[size:]
	}
	return packets
}

// The loop of a replay can look ahead, and that of a capture cannot. The holes are repaired at random, and the loop may begin at
// checkpoints.
func TestTheLoopHasTheLevelsOfItsRptSeq(t *testing.T) {
	envtest.NotWithRace(t)
	for seed := range uint64(envtest.Size(40, 6)) {
		all, held := lossyWeek(seed, false)
		w, err := newArchive(t).RecordNew("es", session)
		check(t, err)
		w.SetFeed(moldcast.Feed{Name: feed.CMEName})
		v, random := w.View(), envtest.Rand(seed, 102)
		isReplay := seed%2 == 1
		for n, packet := range held {
			if isReplay && packet != nil {
				appendPacket(t, w, n, packet)
			}
		}
		images := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.DiscardHandler))
		venue := mdptest.NewHandler()
		truth := map[[2]uint32]string{} // the books by id and RptSeq
		var lost []int
		for n, packet := range all {
			for _, single := range splitMessages(packet) {
				venue.Read(single)
				for id, b := range venue.Books {
					truth[[2]uint32{uint32(id), venue.RptSeqs[id]}] = fmt.Sprint(*b)
				}
			}
			if held[n] == nil {
				lost = append(lost, n)
				continue
			}
			if !isReplay {
				appendPacket(t, w, n, packet)
			}
			if venue.IsInEvent || random.IntN(10) > 0 {
				continue
			}
			if len(lost) > 0 && random.IntN(8) == 0 {
				appendPacket(t, w, lost[0], all[lost[0]])
				lost = lost[1:]
			}
			check(t, v.Archive().Flush(t.Context()))
			check(t, openCME(t, v, 0).Index(t.Context(), books.Start{}))
			image, err := images.At(t.Context(), v, moldcast.Seq(n+2))
			check(t, err)
			h := mdptest.NewHandler(roundOf(image)...)
			for _, s := range image.Instruments {
				isEmpty := reflect.DeepEqual(slices.Compact(slices.Concat(h.Books[s.ID][:]...)), []mdptest.Level{{}})
				isRight := s.RptSeq == 0 && isEmpty || fmt.Sprint(*h.Books[s.ID]) == truth[[2]uint32{uint32(s.ID), s.RptSeq}]
				if !isRight || s.IsWhole && s.RptSeq != venue.RptSeqs[s.ID] {
					t.Fatalf("seed %d, packet %d: the loop has %+v, want %s", seed, n+1, s.State, truth[[2]uint32{uint32(s.ID), s.RptSeq}])
				}
			}
		}
	}
}

func TestTheLoopDoesNotHideAHoleThatIsStillAhead(t *testing.T) {
	venue := mdptest.NewVenue(envtest.Rand(1, 84), midnight)
	venue.Define()
	venue.Step = time.Second
	defined := len(venue.Packets)
	venue.Run(100)
	clear(venue.Packets[defined:][:100])
	images := books.NewImages(cmeOpener(t, mdptest.Schema, 0), slog.New(slog.DiscardHandler))
	image, err := images.At(t.Context(), storeCME(t, venue), moldcast.Seq(defined+1))
	check(t, err)
	for _, s := range image.Instruments {
		if s.RptSeq != 0 {
			t.Errorf("before its first entry, %s has the RptSeq %d", s.Symbol, s.RptSeq)
		}
	}
}
