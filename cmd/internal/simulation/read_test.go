package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// content is what a user can read from an archive, a backup or a bucket.
type content struct {
	isReadable     map[*message]bool
	isStray        map[*message]bool
	copies         map[*message][]string    // the recordings that have it, and that count for a verdict
	replayed       map[int]map[*message]int // by day; nil unless the check is thorough
	foreign        []string                 // describes the messages that the venue has not sent with their numbers
	days           map[int][]*verify.Day    // those that have closed, with one report for each unit
	holes          moldcast.Set             // of all recordings
	hasUnknownLoss bool                     // A recording doubts messages whose numbers it does not know.
	sessions       []string
	err            error
}

// find returns the messages that the venue has sent with a number and some bytes. The caller holds the mutex.
func (v *venue) find(seq int, data []byte) []*message {
	if equal := v.messages[string(data)]; equal != nil && equal[0].seq == seq {
		return equal
	}
	return nil
}

// identify returns nil for a foreign message. If several takes have begun with that message, it prefers the latest one that fits.
func (c *content) identify(w *plant, where any, seq int, data []byte, fits func(*packet) bool) (m *message) {
	w.locked(func() {
		for _, equal := range w.venue.find(seq, data) {
			if m == nil || fits(equal.packet) {
				m = equal
			}
		}
		// A capture cannot tell which take of a day has sent such a message, and need not store an equal one again.
		for _, equal := range w.venue.find(seq, data) {
			if equal != m && dayOf(equal.packet.sent) == dayOf(m.packet.sent) && equal.packet.take.unit == m.packet.take.unit {
				c.isReadable[equal] = true
			}
		}
	})
	if m == nil {
		c.foreign = append(c.foreign, fmt.Sprintf("%v has %q as message %d", where, data, seq))
	}
	return m
}

// read opens a folder or a bucket with the clock and the disk of the site.
func (s *site) read(name string, d depth) *content {
	w := s.plant
	c := &content{isReadable: map[*message]bool{}, isStray: map[*message]bool{}, copies: map[*message][]string{}, days: map[int][]*verify.Day{}}
	var p *process
	w.locked(func() { p = s.machine.newReader() })
	defer w.locked(p.end)
	a, err := bucket.Open(name, bucket.Options{FS: p.disk, Clock: p.Now, Dial: p.DialStream})
	if err != nil {
		c.err = err
		return c
	}
	defer a.Close()
	c.err = c.readMessages(w, a)
	if d == thorough {
		c.replayed = map[int]map[*message]int{}
	}
	for day := 0; day < w.days() && moment(day)*dayLength+closes+s.longestLag < w.now(); day++ {
		report, err := verify.Judge(context.Background(), a, verify.Request{Names: []string{dateOf(day)}, Now: a.Now(), NeedsProof: true})
		if !errors.Is(err, store.ErrNotFound) {
			c.err = errors.Join(c.err, err)
		}
		c.days[day] = report.Days
		w.traceReport(name, report, d)
		if d == thorough {
			c.replay(w, a, day)
		}
	}
	return c
}

// readLocal returns the messages for which a folder needs no bucket.
func (s *site) readLocal(dir string) *content {
	w := s.plant
	c := &content{isReadable: map[*message]bool{}, isStray: map[*message]bool{}, copies: map[*message][]string{}}
	var p *process
	w.locked(func() { p = s.machine.newReader() })
	defer w.locked(p.end)
	a, err := store.Open(dir, store.Options{FS: p.disk, Clock: p.Now})
	if err != nil {
		c.err = err
		return c
	}
	defer a.Close()
	c.err = c.readMessages(w, a)
	return c
}

func (c *content) readMessages(w *plant, a *store.Archive) error {
	loaded, failure := a.Load(store.Query{})
	infos := loaded.Infos()
	for _, info := range infos {
		c.sessions = append(c.sessions, info.Session)
		for block, err := range loaded.View(info.Ref()).Scan(0).HeldBelow(context.Background(), math.MaxUint64) {
			failure = errors.Join(failure, err)
			for _, piece := range block {
				fits := func(p *packet) bool { return w.mayArriveAt(p, piece.Time.Time()) }
				for seq := int(piece.First); piece.Msgs.Len() > 0; seq++ {
					c.add(c.identify(w, info.Ref(), seq, piece.Msgs.Next(), fits), info)
				}
			}
		}
		c.addLosses(loaded.View(info.Ref()))
		c.readUnsequenced(w, loaded.View(info.Ref()), info)
		failure = errors.Join(failure, c.readStrays(w, loaded.View(info.Ref())))
	}
	return failure
}

func (c *content) addLosses(v *store.View) {
	for _, h := range v.Holes() {
		c.holes.Add(h.Range)
	}
	for _, d := range v.Info().Doubts {
		mayHaveFilledHole := d.Reason == moldcast.Replaced // The messages of a later take may lie in the hole of a lost one.
		c.hasUnknownLoss = c.hasUnknownLoss || d.IsOpenLoss() || mayHaveFilledHole
	}
}

func (c *content) countsAsLost(m *message) bool {
	return c.hasUnknownLoss || c.holes.Contains(moldcast.Seq(m.seq))
}

// mayArriveAt reports whether a stored time fits a packet. Only the day counts for the first take of a day,
// because a message that a server has supplied after a late join may have the time of that join.
func (w *plant) mayArriveAt(p *packet, stored time.Time) bool {
	if p.take.resets > 0 {
		return !stored.Before(w.script.wall(p.take.packets[0].sent))
	}
	return dayOf(p.sent) <= int(stored.Sub(firstDate)/(24*time.Hour))
}

// readUnsequenced finds the messages that are stored without a number. CME may use the number of a heartbeat again, and a reset after message 1 looks the same.
func (c *content) readUnsequenced(w *plant, v *store.View, info store.Info) {
	for controls := v.Controls(0); info.Unsequenced > 0; {
		p, err := controls.Next()
		if err != nil { // A message that is unreadable for that reason is reported as lost.
			return
		}
		w.locked(func() {
			for _, m := range w.venue.messages[string(p.Datagram)] {
				if !c.isReadable[m] { // Each line may deliver it, and no number shows a duplicate.
					c.add(m, info)
				}
			}
		})
	}
}

// readStrays finds the messages that are kept beside a recording. They count for no verdict, and no site copies them.
func (c *content) readStrays(w *plant, v *store.View) error {
	for stray, err := range v.Strays().All {
		if err != nil {
			return err
		}
		piece := stray.Piece()
		w.locked(func() {
			for seq := int(piece.First); piece.Msgs.Len() > 0; seq++ {
				for _, m := range w.venue.find(seq, piece.Msgs.Next()) {
					c.isStray[m] = true
				}
			}
		})
	}
	return nil
}

func (c *content) add(m *message, in store.Info) {
	if m == nil {
		return
	}
	c.isReadable[m] = true
	if !in.IsVoid() {
		c.copies[m] = append(c.copies[m], in.Ref().String())
	}
}

// isTwiceOn reports whether two of the recordings that a report lists have a message.
func (c *content) isTwiceOn(report *verify.Day, m *message) bool {
	isUnlisted := func(name string) bool { return !slices.Contains(report.Names, name) }
	return len(c.copies[m]) > 1 && len(slices.DeleteFunc(slices.Clone(c.copies[m]), isUnlisted)) > 1
}

func (w *plant) traceReport(name string, report verify.Report, d depth) {
	if d == quick || w.trace == io.Discard {
		return
	}
	for _, day := range report.Days {
		w.tracef("CHECK %s: %s/%s is %s with %d messages; not proved: %v", name, day.Channel, day.Date, day.Verdict, day.Messages, day.Blind)
	}
	for _, r := range report.Recordings {
		w.tracef("CHECK   %v: %s, %+v, doubts %v", r.Ref(), r.Verdict, r.Extent, r.Doubts)
	}
	for _, fault := range report.Faults {
		w.tracef("CHECK   fault: %v", fault)
	}
}

// replay plays a date as MoldUDP64. A replay that fails has given nothing, which is wrong only for a complete date.
func (c *content) replay(w *plant, a *store.Archive, day int) {
	c.replayed[day] = map[*message]int{}
	repeats := map[string]int{} // by their bytes, which tells apart the takes of one day that begin alike
	spans, _ := span.Named(a, span.Request{Names: []string{dateOf(day)}, Now: a.Now(), Check: store.OwnLines})
	for _, part := range spans {
		stream := replay.StreamOf(part)
		stream.Convert = true
		stream.Sender = sender(func(datagram []byte) {
			for seq, data := range messagesOf(datagram) {
				fits := func(p *packet) bool { return dayOf(p.sent) <= day && p.take.resets <= repeats[string(data)] }
				c.replayed[day][c.identify(w, "a replay", seq, data, fits)]++
				repeats[string(data)]++
			}
		})
		cfg := replay.Config{Streams: []replay.Stream{stream}, Pace: pace.Config{Max: true}, ReadAhead: 256 << 10, Waiter: &hasty{SystemClock: mcast.NewClock()}}
		player, err := replay.New(cfg)
		if err == nil {
			_, err = player.Run(context.Background())
		}
		if err != nil {
			w.tracef("CHECK the replay of %v has failed: %v", part.View.Ref(), err)
		}
	}
}

type sender func(datagram []byte)

func (send sender) Send(batch [][]byte) (int, error) {
	for _, datagram := range batch {
		send(datagram)
	}
	return len(batch), nil
}

// hasty is a replay.Waiter that skips each wait, so that no virtual time passes during a check.
type hasty struct {
	*mcast.SystemClock
	now moldcast.Instant
}

func (h *hasty) Now() moldcast.Instant { return h.now + 1 }

func (h *hasty) Until(t moldcast.Instant, wake <-chan struct{}) {
	if t.Sub(h.now) > 100*time.Millisecond { // The player waits for its read-ahead.
		select {
		case <-wake:
			return
		case <-time.After(time.Nanosecond):
		}
	}
	h.now = t
}

// messagesOf returns the numbers and bytes of the messages in a packet of MoldUDP64.
func messagesOf(datagram []byte) iter.Seq2[int, []byte] {
	const header = 20
	return func(yield func(int, []byte) bool) {
		seq := int(be.Uint64(datagram[10:]))
		for rest := datagram[header:]; len(rest) > 0; seq++ {
			end := 2 + int(be.Uint16(rest))
			if !yield(seq, rest[2:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}
