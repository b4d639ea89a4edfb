package capfile

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/escape"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds the framing of a flow.

// minLead is the number of datagrams after which one framing may take the lead.
const minLead = 64

// tried is the result of reading a flow with one framing.
type tried struct {
	framing feed.Framing
	loop    feed.LoopDetector

	valid, malformed, implausible, merged int64

	why      string           // explains the first malformed datagram
	binary   moldcast.Session // is an implausible name
	last     *sample          // of the last packet
	sessions map[sequence]*sample
	order    []moldcast.Session
	overflow bool // The flow has more than maxSessions.

	skew time.Duration // the largest of a sampled packet, from its send time or else from the time of its record
}

// A sequence is what has its own numbers in a flow. In a dated feed, session is zero.
type sequence struct {
	session moldcast.Session
	unit    uint32
}

func (s *Survey) newFlow(first *Packet) *Flow {
	framings := s.framings
	if own := s.o.framingOf(first.Dst); own != nil {
		framings = []feed.Framing{own}
	}
	f := &Flow{Dst: first.Dst, Src: first.Src, appeared: math.MaxInt64, guesses: newGuesses(framings)}
	for _, framing := range framings {
		f.tried = append(f.tried, tried{framing: framing, loop: feed.NewLoopDetector(framing)})
	}
	return f
}

// tryAll parses p with each framing, and reports whether it holds several packets.
// For speed, a packet that fits the leading framing counts as malformed for all others.
func (s *Survey) tryAll(f *Flow, p *Packet) (merged bool) {
	if t := f.best; t != nil && t.framing.Parse(p.Payload, &s.scratch) == nil {
		s.count(t, p.Stamp)
		f.skipped++
		return false
	}
	f.countSkipped()
	for i := range f.tried {
		merged = s.try(&f.tried[i], p.Payload, p) || merged
	}
	for i := range f.guesses {
		f.guesses[i].add(p.Payload, p.Stamp, &s.scratch)
	}
	if isRequest(p.Payload) {
		f.Requests++
	}
	if n := f.Datagrams; f.best == nil && n >= minLead && n&(n-1) == 0 {
		if fit := f.fitting(); len(fit) == 1 {
			f.best = fit[0]
		}
	}
	return merged
}

func (f *Flow) countSkipped() {
	for i := range f.tried {
		if t := &f.tried[i]; t != f.best {
			t.malformed += f.skipped
		}
	}
	f.skipped = 0
}

// try parses b, which is the payload of p or a part of it.
func (s *Survey) try(t *tried, b []byte, p *Packet) (merged bool) {
	err := t.framing.Parse(b, &s.scratch)
	if err == nil {
		s.count(t, p.Stamp)
		return false
	}
	parts := Split(t.framing, b, &s.scratch)
	for _, part := range parts {
		s.try(t, part, p)
	}
	if parts != nil {
		t.merged++
		return true
	}
	t.malformed++
	if t.why == "" {
		t.why = explain(t.framing, b, p.Frame, err)
	}
	return false
}

// count adds the valid packet in s.scratch to t.
func (s *Survey) count(t *tried, at moldcast.Stamp) {
	p := &s.scratch
	t.valid++
	t.loop.Add(p)
	if id := (sequence{p.Session, p.Unit}); t.last == nil || id != t.last.id {
		t.last = t.session(id, at)
	}
	if t.last.binary {
		t.binary = p.Session
		t.implausible++
	}
	if p.Kind == moldcast.Data || p.Kind == moldcast.Unsequenced {
		s.dataPackets++
	}
	if t.last.note(p) {
		if t.last.add(&p.Packet, s.current) {
			sent := feed.SendTime(t.framing.Properties().Name, p.Msgs, p.Header)
			t.skew = max(t.skew, apart(at, cmp.Or(sent, s.recorded)))
		}
		t.last.follow(p, at)
	}
}

// session finds or adds a sample. A full table does not keep it.
func (t *tried) session(id sequence, at moldcast.Stamp) *sample {
	if x := t.sessions[id]; x != nil {
		return x
	}
	if t.sessions == nil {
		t.sessions = map[sequence]*sample{}
	}
	x := &sample{id: id, binary: !Plausible(t.framing, id.session), stride: 1, hashes: map[moldcast.Seq]timedHash{}}
	x.sightings = map[message]sighting{}
	name := t.framing.Properties().TakeName(id.session, id.unit, at)
	t.overflow = len(t.order) == maxSessions
	if !t.overflow {
		t.sessions[id] = x
		t.order = append(t.order, name)
	}
	return x
}

// Plausible reports whether a feed may have a session name. In MoldUDP64 it has only
// printable characters, apart from trailing NULs. That distinguishes it from MEMX.
func Plausible(f feed.Framing, s moldcast.Session) bool {
	if _, mold := f.(feed.MoldUDP64); !mold {
		return true
	}
	return !slices.ContainsFunc(bytes.TrimRight(s[:], "\x00"), escape.IsUnprintable)
}

// explain describes why a datagram does not have a framing.
func explain(f feed.Framing, b []byte, frame int64, err error) string {
	switch _, mold := f.(feed.MoldUDP64); {
	case f.Properties().Spec != "":
		return fmt.Sprintf("%v in frame %d, whose %d bytes begin with %.40x", err, frame, len(b), b)
	case !mold:
	case err == moldcast.ErrTruncated && len(b) == moldcast.RequestSize:
		return "it has a count but no messages, like a retransmission request"
	case err == moldcast.ErrTruncated && littleEndianMold.Parse(b, new(feed.Packet)) == nil:
		return "its integers are little-endian, as in an older MoldUDP"
	}
	return err.Error()
}

// littleEndianMold is MoldUDP64 with little-endian integers. It serves only to explain a refusal.
var littleEndianMold = feed.MustFramingSpec("mold", "order=little header=20 session=0:10 sequence=10:8 count=18:2 length=0:2+2")

// fitting returns the framings of which f may be a stream.
func (f *Flow) fitting() (fit []*tried) {
	for i := range f.tried {
		if t := &f.tried[i]; t.valid > 0 && t.refuse() == "" {
			fit = append(fit, t)
		}
	}
	return fit
}

// nearest returns the framing that has read the most datagrams of f. Of equal ones, it prefers MoldUDP64.
func (f *Flow) nearest() *tried {
	best := &f.tried[0]
	for i := range f.tried {
		if t := &f.tried[i]; t.valid > best.valid {
			best = t
		}
	}
	return best
}

// choose sets the feed of f, or returns why it has none. A selected flow needs only one valid datagram.
func (f *Flow) choose(selected bool) (why string) {
	f.countSkipped()
	fit, near := f.fitting(), f.nearest()
	switch {
	case near.valid+near.malformed == 0:
		return "no datagram is whole: " + f.fault.String()
	case near.framing.Properties().AcceptsAny && !selected && !f.Dst.Addr().IsMulticast():
		return "it is not multicast"
	case len(fit) > 1:
		f.Ambiguous = true
		var names []string
		for _, t := range fit {
			names = append(names, t.framing.Properties().Name)
		}
		return "it fits " + strings.Join(names, " and ") + ", so choose one with --feed NAME"
	case len(fit) == 1:
		near = fit[0]
	case !selected || near.valid == 0:
		f.Selectable = near.valid > 0
		return "as " + near.framing.Properties().Name + ", " + near.refuse()
	}
	f.best = near
	f.Feed = near.framing
	f.Sessions = near.order
	f.Merged = near.merged
	return ""
}

// refuse returns the reason why the flow is no stream of this framing, or "".
func (t *tried) refuse() string {
	total := t.valid + t.malformed
	switch {
	case t.valid == 0:
		return t.why
	case t.malformed*tolerateShare > total:
		return fmt.Sprintf("%d of %d datagrams are malformed (%s)", t.malformed, total, cmp.Or(t.why, "they fit another feed"))
	case t.implausible*tolerateShare > t.valid:
		return fmt.Sprintf("session %x is binary", t.binary[:])
	case t.framing.Properties().Dated(): // A few packets may show many units.
	case t.loop.IsLoop(): // Each round may have its own session.
	case t.overflow || len(t.order) > 16 && int64(len(t.order))*4 > t.valid:
		return fmt.Sprintf("%d session names in %d datagrams", len(t.order), t.valid)
	}
	return ""
}
