package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A venue simulates an exchange. It sends some channels, each on two redundant lines. Its rates count the packets of both lines.
type venue struct {
	tx       *sender
	feed     *bench.Feed
	random   *rand.Rand
	channels []*channel
	datagram []byte
	packets  int // so far, on both lines
	messages int // so far, each counted once
}

// A channel repeats the venue's feed endlessly, with numbers that continue. Each channel begins at another packet of it.
type channel struct {
	name     string
	lines    [2]netip.Addr
	encoder  *feed.Encoder
	position int          // of the next packet in the feed
	next     moldcast.Seq // the number of the channel's next message
}

// newVenue returns a venue that has sent nothing. The caller closes the socket of its sender.
func newVenue(sc scene) *venue {
	v := &venue{tx: newSender(), feed: sc.feed, random: rand.New(rand.NewPCG(1, 2))}
	for i := range sc.channels {
		c := &channel{name: fmt.Sprint("c", i), position: i * len(sc.feed.Pieces) / sc.channels, next: 1}
		session := sc.feed.Session
		if sc.channels > 1 {
			session = must(moldcast.ParseSession(fmt.Sprint("PLANT", i)))
		}
		c.encoder = must(feed.NewEncoder(sc.feed.Framing, session))
		for line := range c.lines {
			c.lines[line] = netip.AddrFrom4([4]byte{239, byte(1 + line), byte(i >> 8), byte(i)})
		}
		v.channels = append(v.channels, c)
	}
	return v
}

// queueNext queues a packet of a random channel on both lines. At the start, it goes through the channels in order, so
// that each has begun.
func (v *venue) queueNext() {
	i := v.packets / 2
	if i >= len(v.channels) {
		i = v.random.IntN(len(v.channels))
	}
	c := v.channels[i]
	p := v.feed.Packet(c.position)
	p.First = c.next
	if headers := v.feed.Headers; headers != nil {
		p.Header = headers[c.position%len(headers)]
	}
	c.position++
	c.next = p.Range().Next
	v.datagram = c.encoder.Append(v.datagram[:0], &p)
	if v.feed.Framing.Name == feed.CMEName { // Its message is the whole datagram, which begins with the number.
		binary.LittleEndian.PutUint32(v.datagram, uint32(p.First))
	}
	for _, line := range c.lines {
		v.tx.queue(line, v.datagram)
	}
	v.packets += len(c.lines)
	v.messages += p.Msgs.Len()
}

// burst sends packets at top speed.
func (v *venue) burst(packets int) {
	for range packets / 2 {
		v.queueNext()
	}
	v.tx.flush()
}

// send sends so many packets per second for some time, and returns the rate that it has reached.
func (v *venue) send(rate float64, length time.Duration) float64 {
	runtime.GC()
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A collection would delay packets, and there is little garbage.
	before := v.packets
	for start, elapsed := time.Now(), time.Duration(0); elapsed < length; elapsed = time.Since(start) {
		v.burst(before + int(rate*elapsed.Seconds()) - v.packets)
		_ = unix.Nanosleep(&unix.Timespec{Nsec: 50_000}, nil) // time.Sleep would take a millisecond. A signal only shortens it.
	}
	return float64(v.packets-before) / length.Seconds()
}
