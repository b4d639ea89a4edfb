package mcast

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Hub owns the sockets and receive rings of one process. Many channels may use the same interface, and a goroutine or a
// ring for each of them would be wasteful. So the Hub shares them:
//
//	Hub ─▶ pump (one interface) ─▶ binding (one address) ─▶ line ─▶ Inbox (one channel)
//
// One Loop reads all pumps, and serves all inboxes. Inboxes can be added and removed while the others receive, as a
// reload does. A line that cannot be opened is tried again every second. A Hub needs no Close, because each socket closes
// with its last inbox.
type Hub struct {
	Backend Backend

	// Replaces says that a reload may replace receivers. A new receiver must load what has been stored before it reads, so
	// the queues get as much memory as for a restart with an FDStore.
	Replaces bool

	// mu is held while anything is opened or closed. It is taken before the mutex of a pump. The
	// lists of bindings and lines change only under both, so either one suffices to read them.
	mu                sync.Mutex
	loop              *Loop
	pumps             []*pump
	memory            *pool       // shared by the queues of all lines
	store             FDStore     // may be nil
	retry             *time.Timer // set while another attempt to open lines is scheduled
	hasLoggedFallback bool        // the fallback from a ring to UDP sockets is logged only once
}

// OpenInboxes is Hub.Open for a caller that needs every line. Its errors also
// include those of Inbox.LineErr. Nothing stays open after an error.
func OpenInboxes(channels [][]ListenConfig, backend Backend) ([]*Inbox, error) {
	inboxes, err := (&Hub{Backend: backend}).Open(channels, nil)
	for _, l := range linesOf(inboxes) {
		if fault := l.state.Load().err; fault != nil {
			for _, in := range inboxes {
				in.Close()
			}
			return nil, fmt.Errorf("line %s: %w", l.config.Name, fault)
		}
	}
	return inboxes, err
}

// Open opens one Inbox for each channel. The number of a line is its
// index in its channel. Lines with the same address and interface share a socket
// and must differ in Senders. Channels share receive rings, if they agree in Tap and
// Timestamps. Their queues share twice the largest RingSize of memory, which is
// allocated on demand. With an FDStore, that is at least twice KeptRingSize.
//
// The new inboxes may repeat the lines of the replaced ones. A new line on an earlier
// socket receives nothing until the next Remove. So the caller can either complete the
// change by removing the replaced inboxes, or undo it by removing the new ones.
// In both cases, each datagram reaches exactly one inbox.
//
// Only wrong settings are an error, which wraps ErrSameLine, ErrNoRing or ErrAddress,
// or is that of ListenConfig.Check. Too many senders for an open socket count as a wrong setting, too.
// A fault of the host, such as a missing interface, shows in Inbox.LineErr instead, and the line is tried again.
func (h *Hub) Open(channels [][]ListenConfig, replaced []*Inbox) ([]*Inbox, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.memory == nil {
		h.setUp(slices.Concat(channels...))
	}
	inboxes := make([]*Inbox, len(channels))
	for i, lines := range channels {
		inboxes[i] = newInbox(h.loop, h.memory)
		for number, c := range lines {
			if c.Name == "" {
				c.Name = moldcast.LineName(number)
			}
			if err := h.assign(inboxes[i].addLine(number, c), replaced); err != nil {
				h.removeLines(inboxes)
				return nil, fmt.Errorf("line %s: %w", c.Name, err)
			}
		}
	}
	h.connect()
	return inboxes, nil
}

// setUp sizes the memory of the queues and notes the FDStore. The lines of the first Open decide both.
func (h *Hub) setUp(lines []ListenConfig) {
	size := MinRingSize
	for _, c := range lines {
		size = max(size, cmp.Or(c.RingSize, DefaultRingSize))
		h.store = c.FDStore
	}
	if h.store != nil || h.Replaces {
		size = max(size, KeptRingSize)
	}
	h.memory = newPool(2 * size)
	h.loop = NewLoop()
}

// Remove ends the delivery to some inboxes, and frees the sockets that no other line needs, also in
// the FDStore. The receivers can still pop all that has arrived before, and then close their inboxes.
func (h *Hub) Remove(inboxes []*Inbox) {
	for _, l := range linesOf(inboxes) {
		l.origin.collect() // Move what still waits in the kernel to the queue.
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removeLines(inboxes)
	h.connect()
}

// SetDelay calls Loop.SetDelay. It must follow the first Open.
func (h *Hub) SetDelay(delay Delay) { h.loop.SetDelay(delay) }

func linesOf(inboxes []*Inbox) (lines []*line) {
	for _, in := range inboxes {
		lines = append(lines, in.lines...)
	}
	return lines
}

// assign assigns a line to a pump and to a binding. It opens nothing.
func (h *Hub) assign(l *line, replaced []*Inbox) error {
	c := &l.config
	if err := c.prepare(); err != nil {
		return err
	}
	if err := c.Check(h.Backend); err != nil {
		return err
	}
	if h.Backend == RingBackend && !c.suitsRing() {
		return fmt.Errorf("%w: %w %v is unicast", ErrNoRing, ErrAddress, c.Addr)
	}
	if c.Addr.Addr().IsMulticast() && c.Interface == "" {
		l.isRouted = true
		l.routeSource, _ = routeSource(c.Addr.Addr()) // The join reports a missing route, and is tried again.
		c.Interface = interfaceWith(l.routeSource).Name
	}
	// Lines share a pump if they have the same path: the interface, and the settings that decide how the kernel delivers
	// them.
	i := slices.IndexFunc(h.pumps, func(p *pump) bool { return p.config.path() == c.path() })
	if i < 0 {
		i = len(h.pumps)
		h.pumps = append(h.pumps, newPump(h, *c))
	}
	return h.pumps[i].add(l, replaced)
}

// removeLines takes the lines of some inboxes from their pumps.
func (h *Hub) removeLines(inboxes []*Inbox) {
	for _, p := range h.pumps {
		p.removeLines(inboxes)
	}
	h.pumps = slices.DeleteFunc(h.pumps, func(p *pump) bool { return len(p.bindings) == 0 })
}

// connect opens every socket and ring that a line still lacks, and schedules another attempt if one fails.
func (h *Hub) connect() {
	inherited, isComplete := h.claim(), true // inherited has the descriptors that the FDStore holds.
	for _, p := range h.pumps {
		isComplete = p.connect(inherited) && isComplete
	}
	if !isComplete && h.retry == nil {
		h.retry = time.AfterFunc(linkRetry, h.connectAgain)
	}
}

func (h *Hub) connectAgain() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retry = nil
	if slices.ContainsFunc(h.pumps, (*pump).isInUse) {
		h.connect()
	}
}

// triesRing reports whether a line gets a receive ring if the host allows one.
func (h *Hub) triesRing(c *ListenConfig) bool {
	// Auto prefers a ring only on processors that can read the kernel's unfinished blocks. Elsewhere a ring adds more delay.
	isPreferred := h.Backend == Auto && readsOpenBlocks && c.suitsRing()
	return isPreferred || h.Backend == RingBackend || c.needsRing()
}
