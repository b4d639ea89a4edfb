package capture

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// These days have a real archive and the health of a channel. The days of package arbiter
// have the same events in more variants, for all feeds and for imports.

func (d *day) next() moldcast.Seq {
	_, s := d.sender()
	return s.next
}

func (d *day) goOn() {
	d.send(1 + d.rng.IntN(2)*d.rng.IntN(60))
	d.idle(d.rng.IntN(4))
}

// mayUpgrade restarts the node between two packets, or does nothing.
func (d *day) mayUpgrade() {
	if d.rng.IntN(2) == 0 {
		d.stop()
		d.start()
	}
}

// nameHosts gives each line both hosts of the venue as its sources.
func nameHosts(c *Config) {
	for i := range c.Lines {
		c.Lines[i].Senders = []netip.Addr{hostAddr(1), hostAddr(2)}
	}
}

func (d *day) wantHealthy() {
	d.t.Helper()
	if reasons := must(d.node.channel.Status(d.t.Context())).Reasons; len(reasons) > 0 {
		d.t.Errorf("the node is degraded: %+v", reasons)
	}
}

var ordinaryEvents = map[string]func(*day){
	"a failover and back": func(d *day) {
		for range 2 {
			d.host = 1 - d.host
			d.idle(d.rng.IntN(2) * 5)
			d.goOn()
			d.mayUpgrade()
		}
	},
	"the old site sends heartbeats": func(d *day) {
		d.oldSite = control(d.next(), 0)
		d.host = 1
		d.goOn()
		d.mayUpgrade()
	},
	"the old site sends an end": func(d *day) {
		d.oldSite = control(100_000, moldcast.EndCount)
		d.idle(3)
		d.mayUpgrade()
		d.idle(1)
	},
	"the old site ends another session": func(d *day) {
		d.oldSite = moldcast.AppendHeader(nil, sessionOf(1), 100_000, moldcast.EndCount)
		d.idle(3)
		d.mayUpgrade()
	},
	"a line is cut, and the other one lags": func(d *day) {
		last := &d.lines[len(d.lines)-1]
		for range d.rng.IntN(8) {
			last.lag += time.Second / 2
			d.idle(1)
		}
		d.lines[0].isCut = len(d.lines) > 1
		for range 3 {
			d.goOn()
			d.idle(1)
		}
		d.lines[0].isCut = false
	},
}

func playEach(t *testing.T, events map[string]func(*day), play func(d *day, event func(*day))) {
	t.Parallel()
	for name, event := range events {
		for seed := range uint64(envtest.Size(100, 1)) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				runDay(t, seed, 2-int(seed%2), func(d *day) {
					d.hasServer = d.rng.IntN(2) == 0
					d.tune = nameHosts
					d.start()
					d.send(20)
					d.goOn()
					play(d, event)
				})
			})
		}
	}
}

func TestDayOnWhichEveryMessageArrivesIsComplete(t *testing.T) {
	playEach(t, ordinaryEvents, func(d *day, event func(*day)) {
		event(d)
		for range 3 {
			d.goOn()
			d.idle(2)
		}
		d.idle(5)
		d.wantHealthy()
		d.end()
		if d.rng.IntN(2) == 0 { // Heartbeats follow the end after a pause.
			time.Sleep(5 * time.Second)
			d.offer(control(d.next(), 0))
			time.Sleep(5 * time.Second)
		}
		d.stop()
		if r := d.want(store.Complete); len(r.Recordings) != 1 {
			d.t.Errorf("%d recordings", len(r.Recordings))
		}
	})
}

// unseen sends packets that no line delivers.
func (d *day) unseen(send func()) {
	d.loss = 1
	send()
	d.loss = 0
}

// replaceSender lets another sender continue at next, with messages of its own.
func (d *day) replaceSender(next moldcast.Seq) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.senders = append(d.senders, sent{next: next})
}

var signs = map[string]func(*day){
	"the venue continues after its end": func(d *day) {
		d.end()
		d.unseen(d.goOn)
		d.mayUpgrade()
	},
	"a standby lacks the last packet": func(d *day) {
		d.host = d.rng.IntN(2)
		d.replaceSender(d.next() - mostSenders)
		d.idle(5)
		d.mayUpgrade()
		d.unseen(func() { d.send(1) })
		d.send(d.rng.IntN(2) * 20)
	},
	"another address continues after a silence": func(d *day) {
		time.Sleep(5 * time.Second)
		d.mayUpgrade()
		if !d.hasServer && len(d.lines) == 2 { // Two lines that see the change would settle it.
			d.lines[1].isCut = true
		}
		d.host = 1
		d.replaceSender(d.next())
		d.idle(d.rng.IntN(3))
		d.goOn()
	},
}

// The method verify checks that a complete recording is all that one sender has sent.
func TestNoSignOfAnotherTakeIsIgnored(t *testing.T) {
	playEach(t, signs, func(d *day, event func(*day)) {
		event(d)
		d.end()
		d.stop()
		if r := d.verify(); d.hasServer && len(d.senders) == 1 && r.Verdict != store.Complete {
			d.t.Errorf("the server has proved nothing: %+v", r)
		}
	})
}

// cmePacket returns a packet with one message that is no heartbeat.
func cmePacket(q moldcast.Seq) []byte {
	b := binary.LittleEndian.AppendUint32(nil, uint32(q))
	b = binary.LittleEndian.AppendUint64(b, uint64(time.Now().UnixNano()))
	return append(b, 10, 0, 0, 0, 46, 0, 1, 0, 9, 0)
}

func TestPacketsOfANewAddressAreDurableAtOnce(t *testing.T) {
	t.Parallel()
	for _, hosts := range [][]int{{0, 1}, {0, 1, 0}} {
		eachEnd(t, fmt.Sprint(hosts), func(d *day, endNode func()) {
			d.tune = func(c *Config) { c.Receiver.Framing = feed.CME{} }
			d.start()
			for i, host := range hosts {
				time.Sleep(5 * time.Second)
				d.host = host
				d.offer(cmePacket(moldcast.Seq(i + 1)))
			}
			time.Sleep(time.Second)
			endNode()
			if r := d.wantAlways(store.Intact); r.Sessions != 1 || r.Messages != uint64(len(hosts)) {
				d.t.Errorf("%d recordings with %d messages", r.Sessions, r.Messages)
			}
		})
	}
}

func TestTwoLinesSettleAFailoverWhileTheServerIsDead(t *testing.T) {
	t.Parallel()
	for lines, verdict := range map[int]store.Verdict{1: store.Unverified, 2: store.Complete} {
		runDay(t, 1, lines, func(d *day) {
			d.hasServer = true
			d.oldest = math.MaxUint64
			d.start()
			d.send(100)
			time.Sleep(5 * time.Second)
			d.host = 1
			d.send(100)
			d.end()
			d.stop()
			d.want(verdict)
		})
	}
}
