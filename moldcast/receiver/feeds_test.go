package receiver

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

var (
	day, _ = moldcast.ParseSession("DAY")
	venue  = netip.MustParseAddrPort("10.1.0.1:26401")
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func packet(letter byte, first, next moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, day, first, uint16(next-first))
	for q := first; q < next; q++ {
		b = moldcast.AppendMessage(b, binary.BigEndian.AppendUint64([]byte{letter}, uint64(q)))
	}
	return b
}

// A discarder is a sink, and a recording that stores nothing.
type discarder struct {
	merge.TakeWriter
}

func (*discarder) Load(arbiter.ID) ([]arbiter.Stored, error)           { return nil, nil }
func (*discarder) Create(arbiter.ID, string) (merge.TakeWriter, error) { return new(discarder), nil }
func (*discarder) Start(moldcast.Seq)                                  {}
func (*discarder) AddSender(netip.Addr)                                {}
func (*discarder) SetPeriod(moldcast.Period)                           {}
func (*discarder) SetCurrent(bool)                                     {}

func (*discarder) Compare(moldcast.Seq, moldcast.Messages) merge.Match { return merge.Same }

func (*discarder) CompareRecent(_ moldcast.Seq, m moldcast.Messages) (same, different int) {
	return m.Len(), 0
}

func (*discarder) Append(p moldcast.Piece) (int, error) {
	return p.Msgs.Len(), nil
}

func (*discarder) AppendBatch(pieces []moldcast.Piece) (int, error) {
	return int(pieces[len(pieces)-1].Range().Next - pieces[0].First), nil
}

// A waitingSink steps aside when it creates a recording, as a capture does. It keeps the bytes of the messages.
type waitingSink struct {
	discarder
	wait   func()
	stored []byte
}

func (s *waitingSink) Create(arbiter.ID, string) (merge.TakeWriter, error) {
	s.wait()
	return s, nil
}

func (s *waitingSink) Append(p moldcast.Piece) (int, error) {
	s.stored = append(s.stored, p.Msgs.Framed()...)
	return p.Msgs.Len(), nil
}

func TestPacketOutlastsItsRingWhileTheSinkWaits(t *testing.T) {
	inbox := mcast.NewInbox()
	defer inbox.Close()
	sink, copies := new(waitingSink), new(waitingSink)
	r := must(New(Config{Arbiter: arbiter.Config{Heartbeat: time.Hour}, Lines: 1, LineCopies: copies}, inbox, sink))
	d := mcast.Datagram{Data: packet('a', 1, 3), Src: venue}
	sink.wait = func() {
		r.StepAside()
		clear(d.Data) // The kernel reuses the ring.
	}
	copies.wait = sink.wait
	var batcher arbiter.Batcher
	now, _ := r.work()
	r.receive(now, &d, &batcher)
	batcher.Flush(r.Arbiter, now)
	sent := packet('a', 1, 3)
	if !bytes.Equal(sink.stored, sent[moldcast.HeaderSize:]) || !bytes.Equal(copies.stored, moldcast.AppendMessage(nil, sent)) {
		t.Errorf("sent %x\nstored %x\ncopied %x", sent, sink.stored, copies.stored)
	}
}

func TestDatagramsDoNotAllocate(t *testing.T) {
	inbox := mcast.NewInbox()
	defer inbox.Close()
	r := must(New(Config{Arbiter: arbiter.Config{Heartbeat: time.Hour}, Lines: 2}, inbox, new(discarder)))
	d, garbage, q := mcast.Datagram{Data: packet('a', 1, 41), Src: venue}, mcast.Datagram{Data: []byte{1}}, uint64(1)
	var batcher arbiter.Batcher
	twoLines := func() {
		now, _ := r.work()
		for range 3 { // The last two form a batch.
			binary.BigEndian.PutUint64(d.Data[moldcast.SessionSize:], q)
			for d.Line = range 2 {
				r.receive(now, &d, &batcher)
			}
			q += 40
		}
		r.receive(now, &garbage, &batcher)
		batcher.Flush(r.Arbiter, now)
	}
	if n := testing.AllocsPerRun(20_000, twoLines); n > 0 || r.Counters().Messages != q-1 || r.Counters().Duplicates != q-1 {
		t.Errorf("%v allocations a packet; %+v", n, r.Counters())
	}
}

// A fullDisk is a sink, and a recording that refuses every message.
type fullDisk struct {
	discarder
}

func (*fullDisk) Create(arbiter.ID, string) (merge.TakeWriter, error) { return new(fullDisk), nil }
func (*fullDisk) Append(moldcast.Piece) (int, error)                  { return 0, syscall.ENOSPC }
func (*fullDisk) Room(moldcast.Seq) bool                              { return false }

func TestRefusedDatagramsDoNotAllocate(t *testing.T) {
	inbox := mcast.NewInbox()
	defer inbox.Close()
	r := must(New(Config{Arbiter: arbiter.Config{Heartbeat: time.Hour}, Lines: 1}, inbox, new(fullDisk)))
	d := mcast.Datagram{Data: packet('a', 1, 41), Src: venue}
	q := uint64(1)
	var batcher arbiter.Batcher
	receive := func() {
		binary.BigEndian.PutUint64(d.Data[moldcast.SessionSize:], q)
		now, _ := r.work()
		r.receive(now, &d, &batcher)
		batcher.Flush(r.Arbiter, now)
		q += 40
	}
	if n := testing.AllocsPerRun(5000, receive); n > 0 || r.Counters().QueueDropped != q-1 {
		t.Errorf("%v allocations a packet; %+v", n, r.Counters())
	}
}

func TestNoFeedAllocatesForADatagram(t *testing.T) {
	for name, message := range map[string]string{
		"iex-tp": "Q1", "memx": "Q1", "cboe-pitch": "\x02Q", "nyse-pillar": "\x04\x00Q1", "cta": "\x00\x04TT", "raw": "Q1",
		"cme-mdp3": "0123456789AB\x0a\x00\x00\x00456789",
	} {
		inbox := mcast.NewInbox()
		cfg := Config{Framing: must(feed.ByName(name)), Arbiter: arbiter.Config{Heartbeat: time.Hour}, Lines: 2, LineCopies: new(discarder)}
		cfg.Timestamps.Source = moldcast.FromHPT
		r := must(New(cfg, inbox, new(discarder)))
		encoder := must(feed.NewEncoder(moldcast.Feed{Name: name, Unit: 1}, moldcast.Session([]byte("0000000a  "))))
		piece := moldcast.Piece{Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte(message)), 1)}
		d := mcast.Datagram{Src: venue, Stamp: 1, Exact: 2}
		var batcher arbiter.Batcher
		twoLines := func() {
			piece.First++
			if d.Data = encoder.Append(d.Data[:0], &piece); name == "cme-mdp3" {
				copy(d.Data, []byte{byte(piece.First), byte(piece.First >> 8), 0, 0})
			}
			now, _ := r.work()
			for d.Line = range 2 {
				r.receive(now, &d, &batcher)
			}
			batcher.Flush(r.Arbiter, now)
		}
		n := testing.AllocsPerRun(5000, twoLines)
		if c, sent := r.Counters(), 2*uint64(piece.First); n > 0 || c.Messages+c.Duplicates != sent || r.LineCopies.Counters.Messages != sent {
			t.Errorf("%s: %v allocations a packet; %+v", name, n, c)
		}
		inbox.Close()
	}
}

func TestADeliveryDoesNotAllocate(t *testing.T) {
	inbox := mcast.NewInbox()
	defer inbox.Close()
	r := must(New(Config{Peers: Peers{Addrs: []string{"127.0.0.1:1"}}}, inbox, new(discarder)))
	r.consumer = r.Arbiter
	defer close(r.calls)
	go func() {
		for call := range r.calls {
			call()
		}
	}()
	to, answers := newDelivery(r.Sources, 0), make([]fill.Answer, 1)
	if n := testing.AllocsPerRun(1000, func() { to.Deliver(answers) }); n > 0 || r.Counters().WrongSession < 1000 {
		t.Errorf("%v allocations a delivery; %+v", n, r.Counters())
	}
}
