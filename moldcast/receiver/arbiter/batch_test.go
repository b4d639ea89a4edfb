package arbiter_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A ledger is a sink whose takes keep all that they are given.
type ledger struct {
	takes   []*ledgerTake
	batched int // packets that were stored as parts of a batch
}

type ledgerTake struct {
	merge.TakeWriter
	ledger   *ledger
	unit     uint32
	ring     *moldcast.Ring
	held     moldcast.Set
	facts    []string
	messages map[moldcast.Seq]string // with the time and the line of their packet
}

func (*ledger) Load(arbiter.ID) ([]arbiter.Stored, error) { return nil, nil }

func (l *ledger) Create(id arbiter.ID, _ string) (merge.TakeWriter, error) {
	t := &ledgerTake{ledger: l, unit: id.Unit, ring: moldcast.NewRing(1 << 20), messages: map[moldcast.Seq]string{}}
	l.takes = append(l.takes, t)
	return t, nil
}

func (t *ledgerTake) Append(p moldcast.Piece) (stored int, _ error) {
	packet := fmt.Sprint(p.Range(), p.Time, p.Arrival, p.Line, p.Header)
	for p.Msgs.Len() > 0 {
		if m := p.Cut(1); !t.held.Contains(m.First) {
			t.held.Add(m.Range())
			t.ring.Add(m)
			t.messages[m.First] = fmt.Sprintf("%x %s", m.Msgs.Framed(), packet)
			stored++
		}
	}
	return stored, nil
}

func (t *ledgerTake) AppendBatch(pieces []moldcast.Piece) (stored int, _ error) {
	t.ledger.batched += len(pieces)
	for _, p := range pieces {
		n, _ := t.Append(p)
		stored += n
	}
	return stored, nil
}

func (t *ledgerTake) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return t.ring.Compare(first, m)
}

func (t *ledgerTake) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	return merge.MatchOf(t.ring.Compare(first, m))
}

func (t *ledgerTake) note(what ...any) { t.facts = append(t.facts, fmt.Sprint(what...)) }

func (t *ledgerTake) AddControl(m moldcast.ControlPacket) { t.note(m) }
func (t *ledgerTake) OpenDiscontinuity(d moldcast.Doubt)  { t.note("doubt ", d.Reason, d.Range) }
func (t *ledgerTake) EndDiscontinuity(d moldcast.Doubt)   { t.note("proved ", d.Reason, d.Range) }
func (t *ledgerTake) Withdraw()                           { t.note("withdrawn") }

func (t *ledgerTake) Close(take, _ *merge.Take) {
	t.note("head ", take.Head, take.HeadStamp, take.HighWaterMark, take.Packets)
	for _, line := range take.Stats().Lines {
		t.note(line.Packets, line.Messages, line.Bytes, line.Taken, line.Lost, line.Skips)
	}
}

func (*ledgerTake) Room(moldcast.Seq) bool                   { return true }
func (*ledgerTake) Start(moldcast.Seq)                       {}
func (*ledgerTake) SetPeriod(moldcast.Period)                {}
func (*ledgerTake) SetCurrent(bool)                          {}
func (*ledgerTake) Lose(moldcast.Range, moldcast.HoleReason) {}
func (*ledgerTake) AddSender(netip.Addr)                     {}
func (*ledgerTake) AddStaleSender(moldcast.StaleSender)      {}
func (*ledgerTake) AddSeqRegression(moldcast.SeqRegression)  {}
func (*ledgerTake) AddLineStats(measure.Second)              {}
func (*ledgerTake) Refuse(*merge.Packet)                     {}

// describe lists the takes by unit. The order in which the units begin does not matter.
func (l *ledger) describe() (lines []string) {
	slices.SortStableFunc(l.takes, func(a, b *ledgerTake) int { return cmp.Compare(a.unit, b.unit) })
	for i, t := range l.takes {
		for q, m := range t.messages {
			lines = append(lines, fmt.Sprint("take ", i, " message ", q, " ", m))
		}
		for _, fact := range t.facts {
			lines = append(lines, fmt.Sprint("take ", i, " ", fact))
		}
	}
	slices.Sort(lines)
	return lines
}

// troubledLines returns the packets of two units on two lines, in order of arrival. The lines lose and repeat packets and
// change their lead. A few packets are damaged, and the sender may restart.
func troubledLines(random *rand.Rand, first moldcast.Seq) (all []merge.Packet) {
	lag := [2]int64{0, random.Int64N(300_000)}
	jitter := 1 + random.Int64N(2)*random.Int64N(40_000)
	for unit := range uint32(1 + random.IntN(2)) {
		letter, next, at := byte('a'), first, int64(epoch)
		var arrived [2]int64
		for range 600 {
			at += 1 + random.Int64N(50_000)
			if random.IntN(1000) == 0 {
				letter, next, at = letter+1, 1, at+random.Int64N(int64(5*time.Second))
			}
			r := Range{First: next, Next: next + moldcast.Seq(random.IntN(4))}
			if r.Empty() && random.IntN(10) > 0 || feed.OnWire(r.First) > feed.OnWire(r.Next) {
				r.Next = r.First + 1
			}
			next = r.Next
			for line := range 2 {
				for copies := []int{0, 2, 1}[min(random.IntN(200), 2)]; copies > 0; copies-- {
					p := packet(line, byte(1+line), letter+byte(20*max(0, 1-random.IntN(1500))), r)
					arrived[line] = max(arrived[line]+1, at+lag[line]+random.Int64N(jitter))
					p.Stamp = moldcast.Stamp(arrived[line])
					p.Unit = unit
					p.First = feed.OnWire(p.First)
					p.Header.Sent = moldcast.Stamp(at)
					all = append(all, p)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b merge.Packet) int { return cmp.Compare(a.Stamp, b.Stamp) })
	return all
}

func TestBatchesGiveTheResultOfSinglePackets(t *testing.T) {
	batched := 0
	for seed := range uint64(envtest.Size(2000, 60)) {
		random := envtest.Rand(seed, 9)
		cfg, first := arbiter.Config{Lines: 2, Feed: feed.MoldUDP64{}.Properties()}, moldcast.Seq(1)
		if seed%3 == 0 {
			cfg.Feed.RollsOver = true
			first = feed.Lap - 400
		}
		var single, joined ledger
		var batcher arbiter.Batcher
		a, b := arbiter.New(cfg, &single), arbiter.New(cfg, &joined)
		var now moldcast.Instant
		for round := range slices.Chunk(troubledLines(random, first), 1+random.IntN(300)) {
			now = moldcast.Instant(round[len(round)-1].Stamp - epoch)
			for _, p := range round {
				a.Offer(now, new(p))
				batcher.Offer(b, now, new(p))
			}
			batcher.Flush(b, now)
			a.Poll(now)
			b.Poll(now)
		}
		a.Close(now)
		b.Close(now)
		batched += joined.batched
		want, got := single.describe(), joined.describe()
		if !slices.Equal(got, want) || a.Counters.Packets != b.Counters.Packets || a.Counters.Duplicates != b.Counters.Duplicates {
			t.Fatalf("seed %d: only single packets give\n%s\n%+v\nand only batches\n%s\n%+v", seed, only(want, got), a.Counters, only(got, want), b.Counters)
		}
	}
	if batched < 10_000 {
		t.Errorf("only %d packets were stored in batches", batched)
	}
}

// only returns the first lines of a that the sorted b lacks.
func only(a, b []string) string {
	a = slices.DeleteFunc(slices.Clone(a), func(line string) bool {
		_, found := slices.BinarySearch(b, line)
		return found
	})
	return strings.Join(a[:min(len(a), 10)], "\n")
}
