package retransmit

import (
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// Each chunk is read and encoded once, wherever the readers begin.
func TestReadersShareReadsAndEncoding(t *testing.T) {
	const crowd, head, end = 30, 20_001, 26_001
	v := &tape{first: 1, head: head, cold: head, disk: 5 * time.Millisecond, growing: true}
	world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
		var all sync.WaitGroup
		for i := range crowd {
			all.Go(func() {
				from := moldcast.Seq(1 + i*50)
				c := connect(p, soup.Login{Session: day1, Seq: from}).run(nil)
				if c.check(t, from, end); c.end != end {
					t.Errorf("end %d", c.end)
				}
			})
		}
		for range 60 {
			<-time.After(10 * time.Millisecond)
			v.set(func() { v.head += 100 })
		}
		<-time.After(time.Second)
		for _, r := range s.Readers() {
			if r.State != ReaderLive || r.Lag != 0 || r.Next != end || r.Session != day1 {
				t.Errorf("%+v", r)
			}
		}
		v.set(func() { v.end = v.head })
		all.Wait()
		w := s.Stats()
		// Only the first chunk of each reader is its own.
		const own = crowd*(chunkMessages-1) - 50*crowd*(crowd-1)/2
		if cells := uint64(head/chunkMessages + 1); w.MessagesEncoded != end-chunkMessages+own || w.Reads > crowd+cells || w.Chunks < crowd*cells {
			t.Errorf("%+v", w)
		}
	})
}

// A waiting reader receives heartbeats and its place in the queue. A live reader
// does not wait for the disk.
func TestReadersTakeTurnsAtTheDisk(t *testing.T) {
	const crowd = 20
	v := &tape{first: 1, head: 100*chunkMessages + 1, cold: 100 * chunkMessages, disk: 200 * time.Millisecond, growing: true}
	world(t, v, StreamConfig{Reads: 1}, func(t *testing.T, s *StreamServer, p *pipes) {
		live := connect(p, soup.Login{Session: day1, Seq: 0})
		var all sync.WaitGroup
		all.Go(func() { live.run(nil) })
		<-time.After(time.Second)
		var took [crowd]time.Duration
		var others sync.WaitGroup
		start := time.Now()
		for i := range crowd {
			c := connect(p, soup.Login{Session: day1, Seq: moldcast.Seq(1 + i*3*chunkMessages)})
			others.Go(func() {
				c.run(func() bool { return len(c.got) >= 2*chunkMessages+1 })
				took[i] = time.Since(start)
				place := slices.IndexFunc(c.debug, func(d string) bool { return strings.HasPrefix(d, "waiting for the archive: place ") })
				if c.check(t, moldcast.Seq(1+i*3*chunkMessages), c.m.Next()); i > 10 && (place < 0 || c.beats == 0) {
					t.Errorf("reader %d: %d heartbeats, debug texts %q", i, c.beats, c.debug)
				}
			})
		}
		<-time.After(7 * time.Second)
		waiting := 0
		for _, r := range s.Readers() {
			if r.State == ReaderWaiting && r.Place > 0 {
				waiting++
			}
		}
		if waiting < crowd/2 {
			t.Errorf("%d wait: %+v", waiting, s.Readers())
		}
		synctest.Wait()
		gotBefore := len(live.got)
		v.set(func() { v.head += 10 })
		<-time.After(100 * time.Millisecond)
		synctest.Wait()
		if len(live.got) != gotBefore+10 {
			t.Errorf("the live reader got %d, not 10", len(live.got)-gotBefore)
		}
		others.Wait()
		if lo, hi := slices.Min(took[:]), slices.Max(took[:]); hi-lo > crowd*2*v.disk {
			t.Errorf("from %v to %v", lo, hi)
		}
		v.set(func() { v.end = v.head })
		all.Wait()
	})
}

// A wrong login is rejected after a delay.
func TestStreamAcceptsOnlyAuthorisedUsers(t *testing.T) {
	v := &tape{first: 1, head: 10, end: 10}
	users := NewUsers(recovery.Login{User: "ann", Password: "secret"})
	world(t, v, StreamConfig{Users: users}, func(t *testing.T, s *StreamServer, p *pipes) {
		connect(p, soup.Login{User: "ann", Password: "secret", Session: day1, Seq: 1}).run(nil).check(t, 1, 10)
		start := time.Now()
		c := connect(p, soup.Login{User: "ann", Password: "Secret", Session: day1, Seq: 1}).run(nil)
		var r *soup.RejectedError
		if !errors.As(c.err, &r) || r.Code != soup.NotAuthorised || len(c.got) > 0 || time.Since(start) < denyAfter {
			t.Errorf("%v after %v", c.err, time.Since(start))
		}
		synctest.Wait()
		if st := s.Stats(); st.Ends[StreamUnauthorised] != 1 || st.Ends[StreamComplete] != 1 {
			t.Errorf("%+v", st)
		}
	})
}

// tcp runs a server on a socket.
func tcp(t *testing.T, cfg StreamConfig) *StreamServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Listener = l
	s := NewStream(cfg)
	stop := serving(s.Run)
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Each reader gets exactly its messages up to the next hole, whatever the sizes
// of the messages, the other readers and the state of the cache.
func TestEachOfManyReadersGetsExactlyItsMessages(t *testing.T) {
	for seed := range uint64(envtest.Size(200, 12)) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		padding := []int{0, 100, 1400, 65_000}[seed%4]
		n := moldcast.Seq(min(8000, 4<<20/(padding+1)))
		pick := func() moldcast.Seq { return 1 + moldcast.Seq(rnd.IntN(int(n))) }
		hole := pick()
		v := &tape{first: 1, head: n + 1, cold: pick(), disk: time.Millisecond, padding: padding, growing: true,
			holes: []moldcast.Hole{{Range: moldcast.Range{First: hole, Next: hole + 1}, Reason: moldcast.Unrecoverable}}}
		world(t, v, StreamConfig{Cache: 1 << 20}, func(t *testing.T, s *StreamServer, p *pipes) {
			var all sync.WaitGroup
			for range 8 {
				from, to := pick(), n+1+8*(n/16)
				c := connect(p, soup.Login{Session: day1, Seq: from})
				if from < hole {
					to = hole
				} else if from == hole {
					from++
				}
				all.Go(func() { c.run(nil).check(t, from, to) })
				time.Sleep(time.Duration(rnd.IntN(30)) * time.Millisecond)
				v.set(func() { v.head += n / 16 })
				if size := s.Stats().CacheBytes; size > 3<<19 {
					t.Errorf("seed %d: the cache has %d bytes", seed, size)
				}
			}
			v.set(func() { v.end = v.head })
			all.Wait()
			synctest.Wait()
			if size := s.Stats().CacheBytes; size != 0 {
				t.Errorf("seed %d: %d bytes stay cached", seed, size)
			}
		})
	}
}
