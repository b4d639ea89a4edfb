package venue_test

import (
	"bytes"
	"io"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/retransmit/venue/snapshottest"
)

var feedOf = map[string]string{"ITCH": nasdaq, "PITCH": cboe, "Pillar": nyse}

// position is that of a replay, which a test moves.
type position struct {
	venue.Served
	next atomic.Uint64
}

func (p *position) Position() moldcast.Seq { return moldcast.Seq(p.next.Load()) }

// replayed returns the recordings of a replay that is about to send the first message of a take.
func replayed(t *testing.T, k take) (func() []venue.Recording, *position) {
	a := newArchive(t)
	must(t, k.record(t, a).Close())
	must(t, a.Flush(t.Context()))
	rec := recordingsOf(a, k.feed.Name, "")()[0]
	p := &position{Served: rec.Served}
	p.next.Store(uint64(k.pieces[0].First))
	rec.Served = p
	return func() []venue.Recording { return []venue.Recording{rec} }, p
}

func messagesOf(pieces []moldcast.Piece) (messages [][]byte) {
	for _, p := range pieces {
		for p.Msgs.Len() > 0 {
			messages = append(messages, p.Msgs.Next())
		}
	}
	return messages
}

func pieceOf(first moldcast.Seq, at moldcast.Stamp, messages ...[]byte) moldcast.Piece {
	var framed []byte
	for _, m := range messages {
		framed = moldcast.AppendMessage(framed, m)
	}
	return moldcast.Piece{First: first, Msgs: moldcast.MessagesOf(framed, len(messages)), Time: at, Arrival: at}
}

// generatedTake has firms, and all the ways in which an order keeps or loses its priority.
func generatedTake(t *testing.T, random *rand.Rand, protocol string, events int) take {
	k := take{feed: moldcast.Feed{Name: feedOf[protocol]}}
	start := time.Date(2026, time.Month(1+random.IntN(12)), 10, 14, 0, 0, 0, flowtest.NewYork)
	for _, d := range flowtest.Encode(flowtest.Venues[protocol](), flowtest.Generate(random, start, events)) {
		k.add(t, d.Payload, 0, moldcast.StampOf(d.Time))
	}
	for i, p := range k.pieces {
		messages := messagesOf(k.pieces[i : i+1])
		for j, m := range messages {
			if random.IntN(2) == 0 {
				messages[j] = varied(protocol, bytes.Clone(m))
			}
		}
		k.pieces[i].Msgs = pieceOf(p.First, p.Time, messages...).Msgs
	}
	return k
}

func varied(protocol string, m []byte) []byte {
	switch {
	case protocol == "ITCH" && m[0] == 'A':
		m[0] = 'F'
		return append(m, "GS  "...)
	case protocol == "PITCH" && (m[1] == 0x27 || m[1] == 0x28):
		m[len(m)-1] |= 2 // Maintain Priority
	case protocol == "PITCH" && m[1] == 0x24 && le.Uint32(m[18:]) > 0:
		m[14]++ // More was executed than the order has lost.
	case protocol == "PITCH" && m[1] == 0x2F:
		copy(m[36:], "     ")
	case protocol == "PITCH" && m[1] == 0x21:
		return slices.Concat([]byte{41, 0x2F}, m[2:25], []byte("  "), m[25:], []byte("RTAL "))
	case protocol == "Pillar" && m[2] == 100:
		copy(m[33:], "FIRM5")
	case protocol == "Pillar" && m[2] == 101:
		m[32] ^= 1 // the change of position
	}
	return m
}

func (w world) snapshot(protocol string) snapshottest.Snapshot {
	c := snapshottest.Dial(w.t, w.Addr().String())
	defer c.Close()
	switch protocol {
	case "ITCH":
		return c.Glimpse("user", "", "")
	case "PITCH":
		return c.Spin("0001", "FIRM", "secret")
	}
	if status := c.RequestNYSE(snapshottest.Refresh, 0, "FIRM"); status != '0' {
		w.t.Fatalf("the status is %q", status)
	}
	return c.ReadRefresh(w.refreshed)
}

// joinAtRandom checks that a snapshot and the messages after it give the book of all messages.
func joinAtRandom(t *testing.T, random *rand.Rand, protocol string, k take, joins int) {
	recordings, at := replayed(t, k)
	w := run(t, venue.Config{Feed: k.feed.Name, Recordings: recordings, Images: books.NewImages(nil, slog.New(slog.DiscardHandler))})
	messages, first := messagesOf(k.pieces), uint64(k.pieces[0].First)
	positions := []int{len(messages)}
	if protocol != "Pillar" { // A channel without symbols sends nothing.
		positions = append(positions, 0)
	}
	for range joins {
		positions = append(positions, 2+random.IntN(len(messages)-2))
	}
	orders := 0
	for _, sent := range positions {
		at.next.Store(first + uint64(sent))
		s := w.snapshot(protocol)
		if s.Next != at.next.Load() {
			t.Fatalf("the snapshot lacks %d, want %d", s.Next, at.next.Load())
		}
		orders += s.WantBooks(t, protocol, messages[:sent], messages[sent:])
	}
	if orders < joins {
		t.Errorf("%d snapshots had only %d orders", len(positions), orders)
	}
}

func TestAHandlerCanJoinAGeneratedDayAtAnyMessage(t *testing.T) {
	for protocol := range feedOf {
		t.Run(protocol, func(t *testing.T) {
			random := envtest.Rand(6, 3)
			for range envtest.Size(8, 1) {
				joinAtRandom(t, random, protocol, generatedTake(t, random, protocol, 2500), envtest.Size(40, 8))
			}
		})
	}
}

func TestAHandlerCanJoinNasdaqInTheCorpus(t *testing.T) {
	in, err := capfile.OpenBinaryInput(filepath.Join(envtest.Corpus(t), "../feeds/real/01302020.aapl.itch.zst"), nil)
	must(t, err)
	defer in.Close()
	k := take{feed: moldcast.Feed{Name: nasdaq}, session: moldcast.Session([]byte("AAPL      "))}
	midnight := time.Date(2020, 1, 30, 0, 0, 0, 0, flowtest.NewYork)
	for m, err := in.Next(); err != io.EOF; m, err = in.Next() {
		must(t, err)
		sinceMidnight, _ := fields.ITCHTime(m)
		k.pieces = append(k.pieces, pieceOf(moldcast.Seq(len(k.pieces)+1), moldcast.StampOf(midnight.Add(sinceMidnight)), m))
	}
	joinAtRandom(t, envtest.Rand(6, 4), "ITCH", k, envtest.Size(100, 8))
}

// The capture joins late, so both books lack the older orders.
func TestAHandlerCanJoinCboeInTheCorpus(t *testing.T) {
	joinAtRandom(t, envtest.Rand(6, 5), "PITCH", realTake(t, cboe, "real/cboe-bzx.pcap.zst"), envtest.Size(100, 8))
}

func TestASnapshotBesideACaptureEndsBeforeItsFirstOpenGap(t *testing.T) {
	for protocol := range feedOf {
		t.Run(protocol, func(t *testing.T) {
			random := envtest.Rand(6, 6)
			k := generatedTake(t, random, protocol, 1000)
			half := len(k.pieces) / 2
			a := newArchive(t)
			capture := k.without(half, len(k.pieces)).record(t, a)
			w := run(t, venue.Config{Feed: k.feed.Name, Recordings: recordingsOf(a, k.feed.Name, ""), Images: books.NewImages(nil, slog.New(slog.DiscardHandler))})
			messages := messagesOf(k.pieces)
			missing := slices.Clone(k.pieces[half:])
			for range 20 {
				i := random.IntN(4)
				_, err := capture.Append(missing[i])
				must(t, err)
				missing = slices.Delete(missing, i, i+1)
				s := w.snapshot(protocol)
				if s.Next != uint64(missing[0].First) {
					t.Fatalf("the snapshot lacks %d, want %d", s.Next, missing[0].First)
				}
				s.WantBooks(t, protocol, messages[:s.Next-1], messages[s.Next-1:])
			}

			// A gap that the capture has given up must not hold the snapshots back.
			last := missing[len(missing)-1]
			_, err := capture.Append(last)
			must(t, err)
			for _, hole := range capture.View().Holes() {
				capture.AddHole(moldcast.Hole{Range: hole.Range, Reason: moldcast.NotCaptured, Time: last.Time})
			}
			if s := w.snapshot(protocol); s.Next != uint64(last.Range().Next) {
				t.Errorf("the snapshot lacks %d, want %d", s.Next, last.Range().Next)
			}
		})
	}
}
