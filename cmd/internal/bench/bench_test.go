package bench

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func TestStoredFeedIsReadBackUnchanged(t *testing.T) {
	f, dir := Generate(1000, 4), t.TempDir()
	s, err := f.Store(t.Context(), dir, store.Options{}, f.Messages)
	check(t, err)
	if s.Messages != f.Messages || s.Bytes != f.Bytes || s.Disk == 0 {
		t.Fatalf("stored %+v of %d messages and %d bytes", s, f.Messages, f.Bytes)
	}
	a, err := store.Open(dir, store.Options{})
	check(t, err)
	defer a.Close()
	check(t, a.Resident().Update())
	for limit, want := range map[int][]moldcast.Piece{math.MaxInt: f.Pieces, 1: f.Pieces[:1]} {
		got, err := ReadRecording(a.Resident().Views()[0], limit)
		check(t, err)
		if !reflect.DeepEqual(got.Pieces, want) {
			t.Errorf("limit %d: the %d packets differ from the %d stored ones", limit, len(got.Pieces), len(want))
		}
	}
}

func TestRepeatedFeedContinuesNumbersAndTimes(t *testing.T) {
	f := Generate(10, 4)
	for i := 1; i < 10; i++ {
		p, before := f.Packet(i), f.Packet(i-1)
		if p.First != before.Range().Next || p.Time <= before.Time || p.Arrival != p.Time {
			t.Fatalf("packet %d is %v at %d, after %v at %d", i, p.Range(), p.Time, before.Range(), before.Time)
		}
		if !bytes.Equal(p.Msgs.Framed(), f.Pieces[i%3].Msgs.Framed()) {
			t.Fatalf("packet %d has other messages", i)
		}
	}
}

func TestGeneratedPacketsHaveTheRequestedSize(t *testing.T) {
	if got := Generate(20_000, 1.35).messagesPerPacket(); math.Abs(got-1.35) > 0.02 {
		t.Errorf("a packet has %.3f messages, want 1.35", got)
	}
	full := Generate(20_000, FullPackets).Pieces
	for _, p := range full[:len(full)-1] {
		if size := len(p.Msgs.Framed()); size > packetRoom || size < packetRoom-60 {
			t.Fatalf("a full packet has %d of %d bytes", size, packetRoom)
		}
	}
}

func TestEveryPartStopsWhenInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, part := range []string{"receive", "store", "seal", "answer", "replay"} {
		o := Options{Feed: Generate(100, 4), Dir: t.TempDir(), Only: []string{part}, Time: time.Hour, Rate: 1, Log: slog.New(slog.DiscardHandler)}
		if _, err := Run(ctx, o); !errors.Is(err, context.Canceled) {
			t.Errorf("%s returned %v", part, err)
		}
	}
}

// Such messages need answers above the MTU, and a block holds only a few of them.
func TestLargeMessagesAreAnsweredAndReplayed(t *testing.T) {
	o := Options{Feed: noiseFeed(2, 30_000), Dir: t.TempDir(), Only: []string{"answer", "replay"}, Time: time.Millisecond, Rate: 1000, Log: slog.New(slog.DiscardHandler)}
	_, err := Run(t.Context(), o)
	check(t, err)
}
