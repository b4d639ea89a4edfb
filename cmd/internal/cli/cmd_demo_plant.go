package cli

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/store/verify"
)

// "moldtape demo --console" needs something to look at. This file generates a small plant, which is a site with several
// channels, each on two lines. It covers the first half minute of yesterday's open. On one channel, line A is congested for
// three seconds, and then both lines lose some packets. The packets are written as a pcap, and imported.

const (
	plantChannels = 6
	plantMessages = 20_000 // of each channel
	plantSlowdown = 70     // The generator's times are stretched by this factor, so that the messages fill half a minute.
	plantOpen     = 9*time.Hour + 30*time.Minute
	plantLatency  = 40 * time.Microsecond // of line A; line B has twice as much
	faultyChannel = 4
)

// An incident is a period of the faulty channel, counted from the open.
type incident struct{ from, to time.Duration }

var (
	congestion = incident{12 * time.Second, 15 * time.Second}
	blackout   = incident{14500 * time.Millisecond, 14700 * time.Millisecond}
)

func (e incident) hits(channel byte, at time.Duration) bool {
	return channel == faultyChannel && e.from <= at && at < e.to
}

type plantDatagram struct {
	at      time.Duration // after the open
	line    netip.AddrPort
	payload []byte
}

// showPlant imports and verifies the plant, and serves its console.
func showPlant(ctx context.Context, e *env, o demoOptions) error {
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return err
	}
	defer remove()
	open := fields.ITCHMidnight(e.zone.Now().AddDate(0, 0, -1)).Add(plantOpen)
	var datagrams []plantDatagram
	e.cfg.Listed = nil // The import names the channels after these entries.
	for i := range byte(plantChannels) {
		channel, sent := plantChannel(i+1, open, o.Seed)
		e.cfg.Listed = append(e.cfg.Listed, channel)
		datagrams = append(datagrams, sent...)
	}
	file := filepath.Join(dir, "plant.pcap")
	if err := writePlant(file, open, datagrams); err != nil {
		return err
	}
	temporary := filepath.Join(dir, "archive")
	a, _, err := e.importInto(ctx, cmp.Or(o.Archive, temporary), fileImport{files: []string{file}})
	if err != nil {
		return err
	}
	defer a.Close()
	date := open.In(e.zone.Location).Format(time.DateOnly)
	if _, err := verify.Judge(ctx, a, verify.Request{Names: []string{date}, Now: e.zone.Now()}); err != nil {
		return err
	}
	e.notef("One of %d channels had an incident at yesterday's open. Click \"Show the hole\", then the timeline, and type the symbol ZAA.", plantChannels)
	return o.serveConsole(ctx, e, a, nil)
}

// plantChannel returns the configuration of channel n, counted from 1, and the datagrams that arrive on its two lines.
func plantChannel(n byte, open time.Time, seed uint64) (c config.Channel, datagrams []plantDatagram) {
	lineA := netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 255, 1, n}), 26400)
	lineB := netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 255, 2, n}), 26400)
	session, _ := moldcast.ParseSession(fmt.Sprintf("%s-%d", open.Format("060102"), n)) // The name is valid.
	var at time.Duration
	send := func(payload []byte) {
		delayA := plantLatency
		if congestion.hits(n, at) {
			delayA += min(4*time.Millisecond, (congestion.to-at)/10) // The queue drains in order.
		}
		if !blackout.hits(n, at) {
			datagrams = append(datagrams, plantDatagram{at + delayA, lineA, payload}, plantDatagram{at + 2*plantLatency, lineB, payload})
		}
	}
	generator := itchgen.Day{Messages: plantMessages, Seed: seed + uint64(n), Symbols: 8, Orders: 80, TradesAtBest: true}.Generator()
	for i := range moldcast.Seq(plantMessages) {
		message, _ := generator.Next()
		generated, _ := fields.ITCHTime(message)
		at = (generated - plantOpen) * plantSlowdown
		fields.PutITCHTime(message, plantOpen+at)
		send(moldcast.AppendMessage(moldcast.AppendHeader(nil, session, i+1, 1), message)) // a packet with one message
	}
	// The last packet is End of Session.
	send(moldcast.AppendHeader(nil, session, plantMessages+1, moldcast.EndCount))
	c.Name = config.ChannelName(fmt.Sprint("itch", n))
	c.Framing = feed.MoldUDP64{}
	c.Lines = []capture.Line{{Addr: lineA}, {Addr: lineB}}
	return c, datagrams
}

func writePlant(name string, open time.Time, datagrams []plantDatagram) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	w, err := capfile.NewWriter(file, capfile.Pcap)
	if err != nil {
		return err
	}
	slices.SortStableFunc(datagrams, func(a, b plantDatagram) int { return cmp.Compare(a.at, b.at) })
	for _, d := range datagrams {
		if err := w.Write(moldcast.StampOf(open.Add(d.at)), d.line, d.payload); err != nil {
			return err
		}
	}
	return w.Flush()
}
