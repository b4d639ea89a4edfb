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
	packets  int // so far, on both lines, with the lost ones
	messages int // so far, each counted once

	loss   float64        // the share of each line's packets that is lost; half of those are lost on the other line too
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
	next     moldcast.Seq // the number of the channel's next message

	lostFrom moldcast.Seq // begins a gap that no packet has revealed yet, or is 0
	gaps     []gap        // revealed, and not requested yet
}

// A gap is a loss on both lines. A receiver can notice it only when the next packet of the channel reveals it.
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

// queueNext queues a packet of a random channel on both lines. At the start, it goes through the channels in order, so
// that each has begun.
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
	case chance < 0.5*v.loss: // lost on both lines
		c.lostFrom = moldcast.MinNonZero(c.lostFrom, p.first)
		return
	case chance < v.loss: // lost on the second line
		lines = lines[:1]
	case chance < 1.5*v.loss: // lost on the first line
		lines = lines[1:]
	}
	if c.lostFrom != 0 {
		// This packet reveals a gap, and the time until its request is measured. So it is sent alone and at once.
		v.tx.flush()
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
		const longestBurst = 4 * batchSize // Requests are answered between two bursts.
		v.burst(min(due, longestBurst))
		if v.server != nil {
			v.server.answerSome()
		}
		if due < longestBurst {
			// The capture may need this core. time.Sleep would take a millisecond.
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 50_000}, nil) // A signal only shortens it.
		}
	}
	return float64(v.packets-before) / l.length.Seconds()
}

// end sends an End of Session on every line.
func (v *venue) end() {
	const endOfSession = math.MaxUint16 // in place of the number of messages
	for _, c := range v.channels {
		for _, line := range c.lines {
			v.tx.queue(line, packet{session: c.session, first: c.next, count: endOfSession})
		}
	}
	v.tx.flush()
}
