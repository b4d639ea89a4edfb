package reader_test

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/reader"
)

// A capture writes Day1 with an Archive of its own.
type capture struct {
	*store.Recording
	archive *store.Archive
}

func startCapture(dir string) capture {
	a := Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	return capture{Must(a.Record(Day1)), a}
}

func (c capture) stop() { Check(errors.Join(c.Close(), c.archive.Close())) }

// follow starts a loop in virtual time. The result waits, and returns what the loop has yielded since its last call:
// sequence numbers, the texts of errors, and at the end the verdict.
func follow(ctx context.Context, t *testing.T, dir string, from uint64) func() []string {
	r := Must(reader.Open(dir, Day1.String()))
	seen := make(chan string, 100)
	go func() {
		defer r.Close()
		for m, err := range r.Follow(ctx, from) {
			if err != nil {
				seen <- err.Error()
				continue
			}
			if !bytes.Equal(m.Data, Message(Day1, Seq(m.Seq))) {
				t.Errorf("message %d is wrong", m.Seq)
			}
			seen <- strconv.FormatUint(m.Seq, 10)
		}
		seen <- string(r.Verdict())
	}()
	return func() []string {
		Pass(time.Second)
		var news []string
		for len(seen) > 0 {
			news = append(news, <-seen)
		}
		return news
	}
}

func TestFollowOutlastsGapsSealsAndARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := startCapture(dir)
		Fill(c.Recording, 1, 3)
		Check(c.archive.Flush(Ctx))
		news := follow(t.Context(), t, dir, 2)
		Equal(t, "stored", news(), []string{"2"})
		Fill(c.Recording, 3, 4)
		Fill(c.Recording, 6, 8)
		Equal(t, "up to a gap", news(), []string{"3"})
		Check(c.archive.Seal(Ctx, nil))
		Fill(c.Recording, 4, 5)
		Equal(t, "half a repair after a seal", news(), []string{"4"})
		c.stop()
		Equal(t, "without a capture", news(), nil)

		c = startCapture(dir)
		defer c.stop()
		Fill(c.Recording, 10, 11)
		Equal(t, "after the restart", news(), nil)
		Fill(c.Recording, 5, 6)
		Equal(t, "the repair", news(), []string{"5", "6", "7"})
		c.AddHole(moldcast.Hole{Range: Between(8, 10), Reason: moldcast.Unrecoverable})
		Equal(t, "a loss", news(), []string{"hole 8..9 (unrecoverable)", "10"})
		c.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 12, Stamp: Stamp(12)})
		Equal(t, "an end after a gap", news(), nil)
		Fill(c.Recording, 11, 12)
		Equal(t, "the end", news(), []string{"11", "incomplete"})
	})
}

func TestFollowReportsALateJoinAndEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := startCapture(dir)
		defer c.stop()
		ctx, cancel := context.WithCancel(t.Context())
		fromOne, fromAny := follow(ctx, t, dir, 1), follow(ctx, t, dir, 0)
		Equal(t, "empty", fromOne(), nil)
		Fill(c.Recording, 7, 9)
		Equal(t, "from 1", fromOne(), []string{"hole 1..6 (not_captured)", "7", "8"})
		Equal(t, "from 0", fromAny(), []string{"7", "8"})
		cancel()
		Equal(t, "canceled", fromOne(), []string{"context canceled", "intact"})
	})
}

func TestFollowDoesNotWaitAtTheHolesOfAnOldRecording(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := startCapture(dir)
		Fill(c.Recording, 1, 2)
		Fill(c.Recording, 3, 4)
		c.stop()
		news := follow(t.Context(), t, dir, 0)
		Equal(t, "stopped", news(), []string{"1", "hole 2..2 (not_captured)", "3"})
		c = startCapture(dir)
		c.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 5, Stamp: Stamp(5)})
		c.stop()
		Equal(t, "ended", news(), []string{"hole 4..4 (not_captured)", "incomplete"})
	})
}
