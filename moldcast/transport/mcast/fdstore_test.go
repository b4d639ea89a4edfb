package mcast

import (
	"bytes"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// fdStore holds descriptors like a service manager.
type fdStore struct {
	mu   sync.Mutex
	fds  map[string]int
	kept int // calls of Keep
}

func newFDStore(t *testing.T) *fdStore {
	k := &fdStore{fds: map[string]int{}}
	t.Cleanup(func() { k.Claim(nil) })
	return k
}

func (k *fdStore) Claim(names []string) map[string]int {
	k.mu.Lock()
	defer k.mu.Unlock()
	claimed := map[string]int{}
	for name, fd := range maps.Clone(k.fds) {
		if slices.Contains(names, name) {
			claimed[name] = fd
		} else {
			unix.Close(fd)
			delete(k.fds, name)
		}
	}
	return claimed
}

func (k *fdStore) Keep(name string, fd int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if old, ok := k.fds[name]; ok {
		unix.Close(old)
	}
	k.fds[name] = fd
	k.kept++
}

func (k *fdStore) line(n int) ListenConfig {
	c := groupLine(n)
	c.FDStore = k
	return c
}

// A numberedStream sends numbered datagrams, and checks that each arrives once and in order.
type numberedStream struct {
	t              *testing.T
	out            *Conn
	sent, received int
}

func (s *numberedStream) send(n, size int) {
	for range n {
		must[int](s.t)(s.out.Send([][]byte{numbered(s.sent, size)}))
		s.sent++
	}
}

func (s *numberedStream) check(d *Datagram) {
	s.t.Helper()
	if !bytes.HasPrefix(d.Data, numbered(s.received, 4)) {
		s.t.Fatalf("datagram %x, want number %d", d.Data[:4], s.received)
	}
	s.received++
}

func (s *numberedStream) receiveAll(in *Inbox) {
	s.t.Helper()
	for s.received < s.sent {
		s.check(pop(s.t, in))
	}
}

func (s *numberedStream) handOver(in *Inbox) {
	s.t.Helper()
	for !in.HandOver() {
		s.check(pop(s.t, in))
	}
}

func TestNextProcessContinuesWithTheFirstUnreadDatagram(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		k := newFDStore(t)
		s := &numberedStream{t: t, out: dial(t, k.line(0).Addr, SendConfig{})}
		// Each round fills more than one block, so the position goes around the ring.
		for round := range MinRingSize/blockSize + 8 {
			in := open(t, backend, k.line(0))
			s.send(3, blockSize/3)
			s.send(1, 100)
			s.receiveAll(in)
			s.send(round%4, 100)
			s.handOver(in)
			s.send(round%3, 100)
			if in.Idle(); in.Pop() != nil {
				t.Fatal("a datagram was read after the handover")
			}
			in.Close()
			s.send(round%5, 100)
		}
		s.receiveAll(open(t, backend, k.line(0)))
		if k.kept != len(k.fds) {
			t.Errorf("%d sockets were opened for %d names", k.kept, len(k.fds))
		}
	})
}

func TestDropsDuringARestartAreCountedOnce(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		k := newFDStore(t)
		line := k.line(0)
		line.RecvBuffer = 64 << 10
		s := &numberedStream{t: t, out: dial(t, line.Addr, SendConfig{})}
		open(t, backend, line).Close()
		for _, datagrams := range []int{5000, 3, 5000, 0} { // Neither the buffer nor the ring holds 5,000.
			s.send(datagrams, 1400)
			in := open(t, backend, line)
			eventually(t, "all datagrams are received or counted", func() bool {
				for in.Pop() != nil {
					s.received++ // An almost full ring may drop one datagram and accept the next.
				}
				return s.received+int(in.Counters().KernelDropped) >= s.sent
			})
			if dropped := int(in.Counters().KernelDropped); dropped != s.sent-s.received || (dropped > 0) != (datagrams == 5000) {
				t.Fatalf("%d of %d datagrams count as dropped, and %d are missing", dropped, datagrams, s.sent-s.received)
			}
			s.received = s.sent
			in.Close()
		}
	})
}

func TestLinesSurviveARestartThatAddsAndRemovesOthers(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		k := newFDStore(t)
		stays := &numberedStream{t: t, out: dial(t, k.line(1).Addr, SendConfig{})}
		added := &numberedStream{t: t, out: dial(t, k.line(2).Addr, SendConfig{})}
		open(t, backend, k.line(0), k.line(1)).Close()
		stays.send(5, 100)
		inboxes := openAll(t, backend, []ListenConfig{k.line(2)}, []ListenConfig{k.line(1)})
		added.send(5, 100)
		added.receiveAll(inboxes[0])
		stays.receiveAll(inboxes[1])
		if JoinedHere("lo", k.line(0).Addr.Addr()) {
			t.Error("the group of the removed line is still joined")
		}

		// One channel cannot stop a ring or a pump that another one still uses.
		if inboxes[0].HandOver() {
			t.Error("the handover is done before the other channel has begun it")
		}
		stays.send(5, 100)
		stays.receiveAll(inboxes[1])
		if !inboxes[1].HandOver() || !inboxes[0].HandOver() {
			t.Error("the handover is not done")
		}
	})
}

func TestLineWaitsForThePortOfADroppedSocket(t *testing.T) {
	dropped := must[*Conn](t)(Listen(ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")}))
	time.AfterFunc(20*time.Millisecond, func() { dropped.Close() }) // systemd closes it in its own time.
	open(t, UDPBackend, ListenConfig{Addr: dropped.LocalAddr(), FDStore: newFDStore(t)})
}

func TestKeptLineWorksAfterItsInterfaceWasCreatedAgain(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	for _, backend := range []Backend{UDPBackend, RingBackend} {
		line := newFDStore(t).line(0)
		line.Interface = "vb"
		open(t, backend, line).Close()
		ip(t, "link del va")
		cable(t)
		in := open(t, backend, line)
		out := must[*Conn](t)(Dial(SendConfig{Addr: line.Addr, Interface: "va", NoLoop: true}))
		s := &numberedStream{t: t, out: out}
		s.send(3, 100)
		s.receiveAll(in)
		out.Close()
		in.Close()
	}
}

func TestEveryLineOfARingLearnsOfItsDrops(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	k := newFDStore(t)
	open(t, RingBackend, k.line(0), k.line(1)).Close()
	(&numberedStream{t: t, out: dial(t, k.line(1).Addr, SendConfig{})}).send(5000, 1400)
	inboxes := openAll(t, RingBackend, []ListenConfig{k.line(0)}, []ListenConfig{k.line(1)})
	first, second := inboxes[0].Line(0), inboxes[1].Line(0)
	if second.SharedDropped == 0 || first.KernelDropped == 0 || second.KernelDropped != 0 {
		t.Errorf("the lines report %+v and %+v", first, second)
	}
}

// A hookedStore calls onKeep when a new line has joined its group, and no ring is read.
type hookedStore struct {
	*fdStore
	onKeep func()
}

func (k *hookedStore) Keep(name string, fd int) {
	k.fdStore.Keep(name, fd)
	k.onKeep()
}

func TestLineLearnsOfDropsThatWereFetchedWhileItOpened(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	hub, store := &Hub{Backend: RingBackend}, &hookedStore{newFDStore(t), func() {}}
	add := func(line ListenConfig) *Inbox {
		line.FDStore = store
		in := must[[]*Inbox](t)(hub.Open([][]ListenConfig{{line}}, nil))[0]
		t.Cleanup(func() { in.Close() })
		return in
	}
	first := add(groupLine(0))
	var dropped uint64
	store.onKeep = func() {
		(&numberedStream{t: t, out: dial(t, groupLine(1).Addr, SendConfig{})}).send(5000, 1400)
		dropped = first.Counters().KernelDropped // Each round of the Loop fetches them too.
	}
	if got := add(groupLine(1)).Dropped(0); dropped == 0 || got != dropped {
		t.Errorf("the new line knows of %d of the ring's %d drops", got, dropped)
	}
}

func TestNoChangeOfOtherLinesCostsALineItsBacklog(t *testing.T) {
	envtest.LongOnly(t)
	onBothBackends(t, func(t *testing.T, backend Backend) {
		const groups = 2*groupsOfUnit + 10
		k, random := newFDStore(t), envtest.Rand(1, 2)
		var lines []ListenConfig
		var streams []*numberedStream
		for n := range groups {
			lines = append(lines, k.line(n))
			streams = append(streams, &numberedStream{t: t, out: dial(t, lines[n].Addr, SendConfig{})})
		}
		for _, count := range []int{100, groups, 120, 1, 70, groups} {
			order := random.Perm(groups)
			var channels [][]ListenConfig
			for _, n := range order[:count] {
				channels = append(channels, lines[n:n+1])
			}
			for _, n := range order[count:] {
				streams[n].received = streams[n].sent
			}
			inboxes := openAll(t, backend, channels...)
			for i, in := range inboxes {
				streams[order[i]].send(1, 100)
				streams[order[i]].receiveAll(in)
			}
			for _, in := range inboxes {
				in.Close()
			}
			for _, n := range order[:count] {
				streams[n].send(2, 100)
			}
		}
	})
}
