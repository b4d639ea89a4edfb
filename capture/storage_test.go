package capture

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// lockedBuffer is a log that may be read while it is written.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), s)
}

// startStoring returns a channel that has stored the messages 1..10.
func startStoring(t *testing.T, tune func(*Config)) *rig {
	t.Helper()
	r := start(t, 1, newArchive(t), tune)
	r.send(0, packet(1, 6))
	r.send(0, packet(6, 11))
	if s := r.until("the messages", func(s Status) bool { return s.Messages == 10 }).Storage; s.State != "ok" || s.Since != nil {
		t.Fatalf("storage %+v", s)
	}
	return r
}

func degradedByStorage(st Status) bool {
	return st.State == StateDegraded && slices.ContainsFunc(st.Reasons, func(r Degradation) bool {
		return r.Reason == ReasonStorage && r.Text == st.Storage.Error
	})
}

func TestFullDiskShowsInStatusAndLog(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	r := startStoring(t, func(c *Config) { c.Receiver.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	r.fillDisk()
	if s := r.until("the reason", degradedByStorage).Storage; s.Since == nil || !strings.Contains(s.Error, "full") || !strings.Contains(s.Advice, "free some space") {
		t.Fatalf("storage %+v", s)
	}
	r.archive.disk.full.Store(false)
	r.until("room", func(s Status) bool {
		return s.Storage.State == storageOK && log.count("resolved: the archive cannot") > 0
	})
	for _, text := range []string{"degraded: the archive cannot be written", "free some space", "resolved: the archive cannot"} {
		if n := log.count(text); n != 1 {
			t.Errorf("%q is logged %d times", text, n)
		}
	}
}

func TestChannelIsAliveWhileItWaitsForTheDiskButNotWhileItHangs(t *testing.T) {
	t.Parallel()
	r, hangs := start(t, 1, newArchive(t), func(*Config) {}), make(chan struct{})
	ended, end := context.WithCancel(t.Context())
	end()
	r.archive.disk.hangs.Store(&hangs)
	r.send(0, packet(1, 6))
	<-hangs
	if err := (Channels{r.ch}).Alive(ended); err != nil {
		t.Errorf("the channel waits for the disk, but: %v", err)
	}
	close(hangs)
	r.until("the messages", func(s Status) bool { return s.Messages == 5 })

	stuck := make(chan struct{})
	defer close(stuck)
	r.ch.receiver.Post(func() { <-stuck })
	if (Channels{r.ch}).Alive(ended) == nil {
		t.Error("a channel that hangs is alive")
	}
}

func TestOpenFailureShowsAndIsRetried(t *testing.T) {
	t.Parallel()
	r := start(t, 1, newArchive(t), nil)
	r.archive.disk.noMkdir.Store(true)
	r.send(0, packet(1, 2))
	r.send(0, packet(2, 3))
	st := r.until("the failure", func(s Status) bool { return s.Storage.Failing() })
	if !strings.Contains(st.Storage.Advice, "write access") || st.Storage.Since == nil || st.QueueDropped != 0 {
		t.Fatalf("storage %+v, %d dropped", st.Storage, st.QueueDropped)
	}
	r.archive.disk.noMkdir.Store(false)
	q := moldcast.Seq(3)
	r.until("the session", func(s Status) bool {
		r.send(0, packet(q, q+1))
		q++
		return s.Storage.State == storageOK && s.Messages > 0
	})
}

func TestStopDoesNotWaitForRoom(t *testing.T) {
	t.Parallel()
	r := startStoring(t, nil)
	r.fillDisk()
	r.send(0, packet(11, 21))
	r.until("the drop", func(s Status) bool { return s.QueueDropped == 10 })
	r.cancel()
	if st := r.wait(); r.err != nil || st.Holes() != 1 {
		t.Errorf("error %v, sessions %+v; want the dropped messages as a hole", r.err, st.Sessions)
	}
	r.exactly(1, 11)
}

// The session ends while the disk is full. Its tail and its end are stored later.
func TestUntilEndWaitsForRoom(t *testing.T) {
	t.Parallel()
	srv := server(t, 21, func(int) bool { return false })
	r := startStoring(t, func(c *Config) { c.UntilEnd, c.Receiver.Servers = true, []receiver.Server{{Addr: mcast.At(srv)}} })
	r.fillDisk()
	r.send(0, packet(11, 21))
	r.send(0, control(21, moldcast.EndCount))
	r.send(0, control(21, moldcast.EndCount))
	r.until("the end", func(s Status) bool { return s.Packets == 5 })
	r.archive.disk.full.Store(false)
	if r.wait(); r.err != nil {
		t.Fatal(r.err)
	}
	r.exactly(1, 21)
	if end, ok := r.archive.take(1).Ended(); !ok || end != 21 {
		t.Errorf("end %d, %v", end, ok)
	}
}

func TestFailingSealStopsNothing(t *testing.T) {
	t.Parallel()
	r := startStoring(t, func(c *Config) { c.UntilEnd = true })
	r.archive.disk.noSegment.Store(true)
	if err := r.archive.Seal(t.Context(), nil); !errors.Is(err, syscall.EIO) {
		t.Fatalf("seal: %v", err)
	}
	if s := r.until("the reason", degradedByStorage).Storage; s.Failing() || s.Unsealed == 0 {
		t.Errorf("storage %+v", s)
	}
	r.send(0, packet(11, 21))
	r.send(0, control(21, moldcast.EndCount))
	r.send(0, control(21, moldcast.EndCount))
	if st := r.wait(); r.err != nil || st.Sessions[0].DurableSeq != 21 {
		t.Fatalf("error %v, sessions %+v", r.err, st.Sessions)
	}
	r.exactly(1, 21)
}

func TestJournalFailureEndsTheChannel(t *testing.T) {
	t.Parallel()
	r := startStoring(t, nil)
	r.archive.disk.noJournal.Store(true)
	r.send(0, packet(11, 21))
	if st := r.wait(); !errors.Is(r.err, syscall.EIO) || st.State != StateFailed || st.Sessions[0].DurableSeq > 11 {
		t.Errorf("error %v, state %s, sessions %+v", r.err, st.State, st.Sessions)
	}
}

// A forgetfulFDStore holds no socket.
type forgetfulFDStore struct{}

func (forgetfulFDStore) Claim([]string) map[string]int { return nil }
func (forgetfulFDStore) Keep(string, int)              {}

// The service's ring holds more than the write buffer, and delivers it at once after a pause.
func TestBacklogOfAPauseWaitsForTheDisk(t *testing.T) {
	t.Parallel()
	const n = 8000 // These do not fit into the write buffer.
	archive := newArchiveWithBuffer(t, 128<<10)
	clock := &skipping{Clock: mcast.NewClock()}
	r := start(t, 1, archive, func(c *Config) {
		c.FDStore = forgetfulFDStore{}
		c.Receiver.Clock = clock
	})
	r.send(0, packet(1, 2))
	r.send(0, packet(2, 3))
	r.until("the session", func(s Status) bool { return s.Messages == 2 })
	clock.by.Store(int64(2 * catchUpLimit))
	stall := make(chan struct{})
	archive.disk.stall.Store(&stall)
	resume := sync.OnceFunc(func() { close(stall) })
	defer resume()
	for q := moldcast.Seq(3); q <= n; q++ {
		r.send(0, packet(q, q+1))
		if q%200 == 0 { // The receive buffer holds this many packets.
			r.until("the packets", func(Status) bool { return r.ch.inbox.Counters().Received == uint64(q) })
		}
	}
	resume()
	st := r.until("the backlog", func(s Status) bool { return s.Packets == n })
	if st.Messages != n {
		t.Errorf("%d of %d messages are stored, and %d were dropped", st.Messages, n, st.QueueDropped)
	}
}
