package venues_test

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
)

// sendTake sends messages of the first unit from the venue's address. The take 0 is the recorded one.
func (w *world) sendTake(take byte, first, last moldcast.Seq) {
	w.take = take
	for q := first; q <= last; q++ {
		must(w.group.Send([][]byte{w.packet(1, q, true)}))
	}
	w.take = 0
}

// wantForeignDoubted wants each stored message to be the sent one, or in doubt.
func (w *world) wantForeignDoubted() {
	w.Helper()
	for _, v := range w.archive.Resident().Views() {
		cursor := v.Cursor(1)
		for p, err := cursor.NextHeld(); err != io.EOF; p, err = cursor.NextHeld() {
			for q := must(p, err).First; p.Msgs.Len() > 0; q++ {
				isForeign := string(p.Msgs.Next()) != w.sent[place{v.Feed().Unit, q}]
				if isForeign && v.DiscontinuitiesIn(moldcast.Range{First: q, Next: q + 1}).Empty() {
					w.Fatalf("%v: message %d is foreign, and the doubts are %v", v.Ref(), q, v.Info().Doubts)
				}
			}
		}
	}
}

// The venue's address sends another day. Neither a capture nor any repair calls that ours.
func TestAnAddressAloneIsNoEvidence(t *testing.T) {
	envtest.LongOnly(t)
	ways := map[string]func(w *world, delay time.Duration){
		"no neighbours": func(w *world, delay time.Duration) {
			w.start()
			w.gap(1, time.Second)
			w.serveOtherDay()
			lower, size := uint64(w.next-1), uint64(delay.Milliseconds()*5)
			w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == lower || q == lower+size+1 }})
			w.lose(int(size))
			w.run(30 * time.Second)
		},
		"a client's request": func(w *world, delay time.Duration) {
			w.lose(300)
			w.start()
			w.run(time.Second)
			w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q <= 300 }})
			w.delay.Store(int64(delay))
			w.channel.Want(w.archive.Resident().Views()[0].Ref().Session, moldcast.Range{First: 291, Next: 301})
			time.Sleep(delay * 3 / 2)
			w.sendTake(1, 291, 300)
			w.run(20 * time.Second)
		},
		"a long hole": func(w *world, delay time.Duration) {
			_, w.stop = w.capture("test")
			w.gap(1500, 15*time.Second)
			w.delay.Store(int64(delay))
			sent := make(chan struct{})
			w.stop()
			time.AfterFunc(delay+60*time.Millisecond, func() { w.sendTake(1, 21, 1520); close(sent) })
			_ = w.repair()
			<-sent
		},
	}
	for name, record := range ways {
		for _, delay := range []time.Duration{time.Millisecond, 80 * time.Millisecond, 20 * time.Millisecond}[:envtest.Size(3, 2)] {
			t.Run(fmt.Sprint(name, delay), func(t *testing.T) {
				each(t, groupFeeds, func(w *world) {
					record(w, delay)
					w.stop()
					w.wantForeignDoubted()
					w.SetFaults(venuetest.Faults{})
					w.loseEvery.Store(0)
					_ = w.repair()
					w.wantForeignDoubted()
				})
			})
		}
	}
}

// An honest server lacks neighbours. The hole is 21..3020.
func TestRepairGetsWhatAServerHolds(t *testing.T) {
	envtest.LongOnly(t)
	lacks := func(match func(uint64) bool) func(*world) {
		return func(w *world) { w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return match(q) }}) }
	}
	for name, c := range map[string]struct {
		prepare   func(*world)
		isInDoubt bool
	}{
		"one neighbour": {lacks(func(q uint64) bool { return q == 20 }), false},
		"no neighbour":  {lacks(func(q uint64) bool { return q == 20 || q == 3021 }), true},
	} {
		t.Run(name, func(t *testing.T) {
			each(t, groupFeeds, func(w *world) {
				_, stop := w.capture("test")
				w.gap(3000, 15*time.Second)
				stop()
				c.prepare(w)
				_ = w.repair()
				if c.isInDoubt {
					w.wantDoubt(1500)
				} else {
					w.wantAll()
				}
			})
		})
	}
}

func TestRepairKeepsThePartThatAServerHolds(t *testing.T) {
	envtest.LongOnly(t)
	each(t, allFeeds, func(w *world) {
		_, stop := w.capture("test")
		w.gap(3000, 15*time.Second)
		stop()
		w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == 500 || q > 1020 }})
		_ = w.repair()
		for _, v := range w.archive.Resident().Views() {
			if holes := v.Holes(); len(holes) != 2 || holes[0].Range.Len()+holes[1].Range.Len() != 2001 {
				w.Errorf("%v has the holes %v", v.Ref(), holes)
			}
		}
	})
}
