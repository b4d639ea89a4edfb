package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// Backend is a way to receive.
type Backend uint8

const (
	// Auto selects RingBackend where it is possible, and UDPBackend elsewhere. Outside
	// amd64, it selects a ring only for the lines that need one.
	Auto Backend = iota

	// UDPBackend reads one UDP socket for each group.
	UDPBackend

	// RingBackend reads the groups of an interface from memory shared with the
	// kernel. It uses far less CPU time and adds up to 2 ms of delay, or 4 ms after a
	// silence. It needs CAP_NET_RAW, multicast, and an Ethernet or loopback interface.
	// Firewall rules and the reverse-path filter do not apply to it.
	//
	// Outside amd64, it adds another 8 ms, and needs at least 16 MiB for each second that it is not read.
	RingBackend
)

var backendNames = []string{"auto", "udp", "ring"}

// String returns "auto", "udp" or "ring".
func (b Backend) String() string { return backendNames[b] }

// ParseBackend is the inverse of Backend.String.
func ParseBackend(s string) (Backend, error) {
	if i := slices.Index(backendNames, s); i >= 0 {
		return Backend(i), nil
	}
	return 0, fmt.Errorf("%q: want auto, udp or ring", s)
}

// ErrNoRing means that RingBackend was required but is not possible.
var ErrNoRing = errors.New("no receive ring")

const (
	maxRingGroups = 64  // The kernel limits the size of a filter.
	maxKeptRings  = 128 // of one interface
)

// OpenInboxes opens one Inbox for each channel. The number of a line is its
// index in its channel. Lines with the same address and interface share a socket
// and must differ in Senders. Channels share receive rings, if they agree in Tap and
// Timestamps. Their queues share twice the largest RingSize of memory, which is
// allocated on demand. With an FDStore, that is at least twice KeptRingSize.
//
// Errors wrap ErrSameLine, ErrNoRing, or an error of Listen or ListenConfig.Check.
// Nothing stays open after an error.
func OpenInboxes(channels [][]ListenConfig, backend Backend) ([]*Inbox, error) {
	all, size := slices.Concat(channels...), MinRingSize
	for _, c := range all {
		size = max(size, cmp.Or(c.RingSize, DefaultRingSize))
	}
	isKept := len(all) > 0 && all[0].FDStore != nil
	if isKept { // The receivers must first load what their predecessors have stored.
		size = max(size, KeptRingSize)
	}
	memory := newPool(2 * size)
	o := opener{backend: backend}
	inboxes := make([]*Inbox, len(channels))
	for i, lines := range channels {
		inboxes[i] = newInbox(memory)
		for number, c := range lines {
			if c.Name == "" {
				c.Name = moldcast.LineName(number)
			}
			if err := o.plan(inboxes[i].addLine(number, c)); err != nil {
				if len(all) > 1 {
					err = fmt.Errorf("line %s: %w", c.Name, err)
				}
				return nil, err
			}
		}
	}
	if isKept {
		o.claim(all[0].FDStore)
	}
	for _, set := range o.sets {
		if err := o.open(set); err != nil {
			for _, p := range o.pumps {
				p.close()
			}
			return nil, err
		}
	}
	for _, p := range o.pumps {
		p.running.Go(p.run)
	}
	return inboxes, nil
}

// opener is the state of OpenInboxes.
type opener struct {
	backend   Backend
	sets      [][]*binding // the bindings of a set have the same path
	pumps     []*pump
	inherited inheritance
	explained bool // the fallback to UDP was logged
}

// A path is the way of a line through the kernel. Lines with the same path share a pump.
type path struct {
	iface          string
	suitsRing, tap bool
	timestamps     moldcast.TimeSource
}

func (c *ListenConfig) path() path { return path{c.Interface, c.suitsRing(), c.Tap, c.Timestamps} }

func (c *ListenConfig) suitsRing() bool { return c.Tap || c.Addr.Addr().IsMulticast() }

func (c *ListenConfig) needsRing() bool { return c.Tap || c.Timestamps == moldcast.FromNIC }

// Check returns an error if Tap or Timestamps do not suit the other settings of a line.
// It does not examine the host.
func (c *ListenConfig) Check(backend Backend) error {
	isIncomplete := c.Interface == "" || c.Addr.Port() == 0 || c.Addr.Addr().IsUnspecified()
	switch {
	case c.Tap && isIncomplete:
		return errors.New("a tap needs the packets' destination address and port, and interface=NAME")
	case !c.Tap && c.Timestamps.IsSwitch():
		return fmt.Errorf("only a passive line reads timestamps: %s; add ,tap to the line", c.Timestamps)
	case c.needsRing() && !c.suitsRing():
		return errors.New("timestamps: nic needs a group; add ,tap to a unicast line")
	case c.needsRing() && backend == UDPBackend:
		return errors.New("a tap and timestamps: nic need a receive ring; remove rx: udp")
	}
	return nil
}

// socketsOf returns the bindings of a set that have a UDP socket.
func socketsOf(set []*binding) []*binding {
	if set[0].config().Tap {
		return nil
	}
	return set
}

// plan assigns a line to a binding, and a new binding to a set.
func (o *opener) plan(l *line) (err error) {
	c := &l.config
	if err := c.prepare(); err != nil {
		return err
	}
	if err := c.Check(o.backend); err != nil {
		return err
	}
	if c.Addr.Addr().IsMulticast() && c.Interface == "" {
		c.Interface, err = routeInterface(c.Addr.Addr())
	} else {
		_, err = lookupInterface(c.Interface)
	}
	if err != nil {
		return err
	}
	room := slices.IndexFunc(o.sets, func(set []*binding) bool { return set[0].config().path() == c.path() })
	if room < 0 {
		room = len(o.sets)
		o.sets = append(o.sets, nil)
	}
	for _, b := range o.sets[room] {
		if b.config().Addr == c.Addr && c.Addr.Port() != 0 {
			return b.add(l)
		}
	}
	b := new(binding)
	o.sets[room] = append(o.sets[room], b)
	return b.add(l)
}

// triesRing reports whether a line gets a receive ring if the host allows one.
func (o *opener) triesRing(c *ListenConfig) bool {
	isPreferred := o.backend == Auto && readsOpenBlocks && c.suitsRing()
	return isPreferred || o.backend == RingBackend || c.needsRing()
}

// open opens the sockets of a set, with a receive ring if possible.
func (o *opener) open(set []*binding) error {
	c := set[0].config()
	if o.backend == RingBackend && !c.suitsRing() {
		return fmt.Errorf("%w for line %s: %w %v is unicast", ErrNoRing, c.Name, ErrAddress, c.Addr)
	}
	if o.triesRing(c) {
		err := o.addPump(&pump{backend: RingBackend, bindings: set})
		switch {
		case err == nil:
			return nil
		case o.backend == RingBackend, c.needsRing():
			return fmt.Errorf("%w for line %s: %w", ErrNoRing, c.Name, err)
		case !o.explained:
			o.explained = true
			c.Log.Info("lines are received by UDP sockets, which need more CPU time than a receive ring", "why", err)
		}
	}
	return o.addPump(&pump{backend: UDPBackend, bindings: set})
}

func (o *opener) addPump(p *pump) error {
	p.sockets = socketsOf(p.bindings)
	p.batch = newBatch(BatchSize)
	p.epoll = -1
	if err := p.open(o.inherited); err != nil {
		p.close()
		return err
	}
	o.pumps = append(o.pumps, p)
	return nil
}

// binding is one address on one interface: a UDP socket and the lines that share
// it. It implements origin.
type binding struct {
	lines []*line
	conn  *Conn // nil for a tap
	pump  *pump
	ring  *receiveRing // nil with UDPBackend
	name  string       // for an FDStore

	adopted bool // conn is that of the previous process
}

func (b *binding) config() *ListenConfig { return &b.lines[0].config }

// ShareSenders reports whether two lines on one socket would claim the same datagram.
// A line without senders gets only those that no other line names.
func ShareSenders(a, b []netip.Addr) bool {
	isInB := func(sender netip.Addr) bool { return slices.Contains(b, sender) }
	return len(a)+len(b) == 0 || slices.ContainsFunc(a, isInB)
}

func (b *binding) add(l *line) error {
	for _, other := range b.lines {
		if c := other.config; ShareSenders(c.Senders, l.config.Senders) {
			return fmt.Errorf("%w: %s and %s are both %v on one interface, with the same source= or none", ErrSameLine, c.Name, l.config.Name, c.Addr)
		}
	}
	b.lines = append(b.lines, l)
	l.origin = b
	return nil
}

// senders returns the senders to join, in order, or nil if a line accepts every sender.
func (b *binding) senders() (senders []netip.Addr) {
	for _, l := range b.lines {
		if len(l.config.Senders) == 0 {
			return nil
		}
		senders = append(senders, l.config.Senders...)
	}
	slices.SortFunc(senders, netip.Addr.Compare)
	return slices.Compact(senders)
}

// listen adopts the socket of the previous process, or else opens one.
func (b *binding) listen(backend Backend, ifi *net.Interface, inherited inheritance) (err error) {
	c := *b.config()
	c.Senders = b.senders()
	c.ring = backend == RingBackend
	fd, adopted := inherited.take(b.name)
	if adopted {
		b.conn, err = adopt(fd, c, ifi)
		if err != nil {
			c.Log.Warn("a socket of the previous process cannot be used and is replaced", "line", c.Name, "err", err)
		}
	}
	b.adopted = adopted && err == nil
	if !b.adopted {
		b.conn, err = listenWhenFree(c)
		if err != nil {
			return fmt.Errorf("line %s: %w", c.Name, err)
		}
		if c.FDStore != nil {
			b.conn.kept = true
			c.FDStore.Keep(b.name, b.conn.fd)
		}
	}
	for _, l := range b.lines {
		l.config.Addr = b.conn.local
	}
	return nil
}

// lineFor returns the line that names src, else the line that accepts every
// sender, else nil.
func (b *binding) lineFor(src netip.Addr) (fallback *line) {
	for _, l := range b.lines {
		switch {
		case slices.Contains(l.config.Senders, src):
			return l
		case len(l.config.Senders) == 0:
			fallback = l
		}
	}
	return fallback
}

func (b *binding) collect() (isComplete bool) { return b.pump.collect(b) }

func (b *binding) detach(l *line) error {
	b.pump.detach(b, l)
	return nil
}

func (b *binding) describe(l *line) (Backend, Counters) {
	switch p := b.pump; {
	case l != l.first():
		return p.backend, Counters{}
	case p.backend == UDPBackend:
		return p.backend, b.conn.Counters()
	default:
		return p.backend, b.ring.counters()
	}
}
