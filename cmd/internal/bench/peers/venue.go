package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
)

// A venue simulates an exchange for the measurements with many channels. It sends MoldUDP64 channels, each on two redundant
// lines, and can lose packets on purpose. Its rates count the packets of both lines. One goroutine sends and answers
// requests, so nothing is locked.
type venue struct {
	tx       *sender
	random   *rand.Rand
	channels []*channel
	packets  int
	messages int

	loss   float64        // the share of each line's packets; half of them are lost on both lines
	server *requestServer // may be nil
}

// A channel repeats the generated feed endlessly, and each channel begins at another packet of it. So it can compute the
// answer to any request, and need not store what it has sent.
type channel struct {
	name     string
	session  moldcast.Session
	lines    [2]netip.Addr
	feed     *bench.Feed
	skipped  moldcast.Seq // messages of the feed before the channel's first one
	position int          // of the next packet in the feed
	next     moldcast.Seq

	lostFrom moldcast.Seq // begins a gap that no packet has revealed yet, or is 0
	gaps     []gap        // revealed, and not requested yet
}

type gap struct {
	first    moldcast.Seq
	revealed time.Time
}

func newVenue(tx *sender, channels int) *venue {
	v := &venue{tx: tx, random: rand.New(rand.NewPCG(1, 2))}
	for i := range channels {
		c := &channel{name: fmt.Sprint("c", i), session: must(moldcast.ParseSession(fmt.Sprint("PLANT", i))), feed: tx.feed, next: 1}
		c.position = i * len(c.feed.Pieces) / channels
		c.skipped = c.feed.Packet(c.position).First - 1
		for line := range c.lines {
			c.lines[line] = netip.AddrFrom4([4]byte{239, byte(1 + line), byte(i >> 8), byte(i)})
		}
		v.channels = append(v.channels, c)
	}
	return v
}

func (c *channel) nextPacket() packet {
	messages := c.feed.Packet(c.position).Msgs
	p := packet{c.session, c.next, uint16(messages.Len()), messages.Framed()}
	c.position++
	c.next += moldcast.Seq(p.count)
	return p
}

// queueNext queues a packet of a random channel on both lines. The first packets begin all channels.
func (v *venue) queueNext() {
	i := v.packets / 2
	if i >= len(v.channels) {
		i = v.random.IntN(len(v.channels))
	}
	c := v.channels[i]
	p := c.nextPacket()
	v.packets += 2
	v.messages += int(p.count)
	lines := c.lines[:]
	switch chance := v.random.Float64(); {
	case chance < 0.5*v.loss:
		c.lostFrom = moldcast.MinNonZero(c.lostFrom, p.first)
		return
	case chance < v.loss:
		lines = lines[:1]
	case chance < 1.5*v.loss:
		lines = lines[1:]
	}
	if c.lostFrom != 0 {
		v.tx.flush() // Other packets must not delay this one.
		defer v.tx.flush()
		c.gaps = append(c.gaps, gap{c.lostFrom, time.Now()})
		c.lostFrom = 0
	}
	for _, line := range lines {
		v.tx.queue(line, p)
	}
}

// burst sends packets at top speed.
func (v *venue) burst(packets int) {
	for range packets / 2 {
		v.queueNext()
	}
	v.tx.flush()
}

// send sends a load and answers requests. It calls tick ten times a second.
// It returns the rate that it has reached.
func (v *venue) send(l load, tick func(elapsed time.Duration)) float64 {
	runtime.GC()
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A collection would delay packets, and there is little garbage.
	before := v.packets
	var nextTick time.Duration
	for start, elapsed := time.Now(), time.Duration(0); elapsed < l.length; elapsed = time.Since(start) {
		if elapsed >= nextTick {
			tick(elapsed)
			nextTick = elapsed + 100*time.Millisecond
		}
		due := before + int(l.rate*elapsed.Seconds()) - v.packets
		v.burst(min(due, 4*batchSize))
		if v.server != nil {
			v.server.answerSome()
		}
		if due < 4*batchSize {
			// The capture may need this core. time.Sleep would take a millisecond.
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 50_000}, nil) // A signal only shortens it.
		}
	}
	return float64(v.packets-before) / l.length.Seconds()
}

// end sends an End of Session on every line.
func (v *venue) end() {
	for _, c := range v.channels {
		for _, line := range c.lines {
			v.tx.queue(line, packet{session: c.session, first: c.next, count: math.MaxUint16})
		}
	}
	v.tx.flush()
}
