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
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds out which feed a flow carries. A flow is the datagrams to one address and port, and a framing is the
// packet format of one venue. Nothing in a capture file names it, so the Survey parses each datagram with every framing and
// counts the successes. At the end, Flow.choose accepts the flow as a stream if exactly one framing fits.
//
// That would be slow for a large file. So once a single framing fits, it becomes the leader (Flow.best), and the others see
// only the datagrams that it cannot parse.

// minLead is the number of datagrams after which one framing may take the lead.
const minLead = 64

// A candidate is one framing that a flow may have, with the result of parsing the flow with it.
type candidate struct {
	framing feed.Framing
	loop    feed.LoopDetector // detects a group on which the venue repeats snapshots or definitions

	// These count packets. An implausible one is valid but has a binary session name. merged counts the datagrams that
	// held several packets.
	valid, malformed, implausible, merged int64

	unsupported int64 // malformed datagrams that are of its venue, but of a feed that it refuses

	why        string               // explains the first malformed datagram
	binaryName moldcast.Session     // the last implausible session name
	last       *sample              // the session of the last packet
	sessions   map[sequence]*sample // A sample holds hashes of some messages, with which flows are compared later.
	order      []moldcast.Session   // the names of the sessions, in order of appearance
	overflow   bool                 // The flow has more than maxSessions.

	// skew is the largest distance between the time of a sampled packet and the venue's send time in it, or else the time
	// of its record in the file. WrongClocks uses it.
	skew time.Duration
}

// A sequence identifies one series of sequence numbers in a flow. In a feed without session names, session is zero.
type sequence struct {
	session moldcast.Session
	unit    uint32 // the venue's number for the series, if a flow may have several
}

// newFlow returns the flow that begins with first. Its candidates are all framings of the survey, unless the options name
// one for this address.
func (s *Survey) newFlow(first *dissect.Packet) *Flow {
	framings := s.framings
	if own := s.options.framingOf(first.Dst); own != nil {
		framings = []feed.Framing{own}
	}
	f := &Flow{Dst: first.Dst, Src: first.Src, appeared: math.MaxInt64, guesses: newGuesses(framings)}
	for _, framing := range framings {
		f.candidates = append(f.candidates, candidate{framing: framing, loop: feed.NewLoopDetector(framing)})
	}
	return f
}

// tryAll parses p with each framing, and reports whether it holds several packets.
// For speed, a packet that fits the leading framing counts as malformed for all others.
func (s *Survey) tryAll(f *Flow, p *dissect.Packet) (merged bool) {
	if t := f.best; t != nil && t.framing.Parse(p.Payload, &s.scratch) == nil {
		s.count(t, p.Stamp)
		f.skipped++
		return false
	}
	f.countSkipped()
	for i := range f.candidates {
		merged = s.try(&f.candidates[i], p.Payload, p) || merged
	}
	// Guesses are further framings, which may be suggested for the flow, but are never chosen.
	for i := range f.guesses {
		f.guesses[i].add(p.Payload, p.Stamp, &s.scratch)
	}
	if isRequest(p.Payload) {
		f.Requests++
	}
	isPowerOfTwo := f.Datagrams&(f.Datagrams-1) == 0 // A flow without a leader is checked less and less often.
	if f.best == nil && f.Datagrams >= minLead && isPowerOfTwo {
		if fit := f.fitting(); len(fit) == 1 {
			f.best = fit[0]
		}
	}
	return merged
}

// countSkipped counts the datagrams that only the leader has parsed as malformed for all other candidates.
func (f *Flow) countSkipped() {
	for i := range f.candidates {
		if t := &f.candidates[i]; t != f.best {
			t.malformed += f.skipped
		}
	}
	f.skipped = 0
}

// try parses b, which is the payload of p or a part of it. If that fails, the capturing host may have merged several packets
// into b, so try splits b and reports whether that worked.
func (s *Survey) try(t *candidate, b []byte, p *dissect.Packet) (merged bool) {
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
	if err == feed.ErrNYSEStreams {
		t.unsupported++
	}
	if t.why == "" {
		t.why = explain(t.framing, b, p.Frame, err)
	}
	return false
}

// count adds the valid packet in s.scratch to t.
func (s *Survey) count(t *candidate, at moldcast.Stamp) {
	p := &s.scratch
	t.valid++
	t.loop.Add(p)
	if id := (sequence{p.Session, p.Unit}); t.last == nil || id != t.last.id {
		t.last = t.session(id, at)
	}
	if t.last.hasBinaryName {
		t.binaryName = p.Session
		t.implausible++
	}
	if p.Kind == moldcast.Data || p.Kind == moldcast.Unsequenced {
		s.dataPackets++
	}
	if t.last.noteKind(p) { // The sequence numbers of p belong into the sample.
		if isSampled := t.last.add(&p.Packet, s.current); isSampled {
			sent := feed.SendTime(t.framing.Properties().Name, p.Msgs, p.Header)
			t.skew = max(t.skew, apart(at, cmp.Or(sent, s.recorded)))
		}
		t.last.extendRuns(p, at)
	}
}

// session returns the sample of a sequence, and adds one if there is none. Beyond maxSessions, a new sample is not kept.
func (t *candidate) session(id sequence, at moldcast.Stamp) *sample {
	if x := t.sessions[id]; x != nil {
		return x
	}
	if t.sessions == nil {
		t.sessions = map[sequence]*sample{}
	}
	x := &sample{id: id, hasBinaryName: !Plausible(t.framing, id.session), stride: 1, hashes: map[moldcast.Seq]timedHash{}}
	x.occurrences = map[messageID]occurrence{}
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
	case f.Properties().Spec != "": // The framing is described by a text, which may be wrong, so the bytes are shown.
		return fmt.Sprintf("%v in frame %d, whose %d bytes begin with %.40x", err, frame, len(b), b)
	case !mold: // The hints below apply only to MoldUDP64.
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
func (f *Flow) fitting() (fit []*candidate) {
	for i := range f.candidates {
		if t := &f.candidates[i]; t.valid > 0 && t.rejection() == "" {
			fit = append(fit, t)
		}
	}
	return fit
}

// nearest returns the framing that has read the most datagrams of f. Of equal ones, it prefers the first, MoldUDP64.
func (f *Flow) nearest() *candidate {
	best := &f.candidates[0]
	for i := range f.candidates {
		if t := &f.candidates[i]; t.valid+t.unsupported > best.valid+best.unsupported {
			best = t
		}
	}
	return best
}

// choose sets the feed of f, or returns why it has none. A flow that the user has selected needs only one valid datagram.
func (f *Flow) choose(selected bool) (why string) {
	f.countSkipped()
	fit, near := f.fitting(), f.nearest()
	switch {
	case near.valid+near.malformed == 0:
		return "no datagram is whole: " + f.fault.String()
	// Nearly any datagram passes for such a framing, so unrelated unicast traffic would become a stream.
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
		f.Selectable = near.valid > 0 // Selecting the flow would make it a stream.
		return "as " + near.framing.Properties().Name + ", " + near.rejection()
	}
	f.best = near
	f.Feed = near.framing
	f.Sessions = near.order
	f.Merged = near.merged
	return ""
}

// rejection returns the reason why the flow is no stream of this framing, or "".
func (t *candidate) rejection() string {
	total := t.valid + t.malformed
	// Unrelated traffic that happens to parse shows a new session name in many of its datagrams.
	hasRandomNames := t.overflow || len(t.order) > 16 && int64(len(t.order))*4 > t.valid
	switch {
	case t.valid == 0:
		return t.why
	case t.malformed*tolerateShare > total: // More than one in tolerateShare is bad.
		return fmt.Sprintf("%d of %d datagrams are malformed (%s)", t.malformed, total, cmp.Or(t.why, "they fit another feed"))
	case t.implausible*tolerateShare > t.valid:
		return fmt.Sprintf("session %x is binary", t.binaryName[:])
	case t.framing.Properties().Dated(): // The feed has no session names, and may rightly show many units in a few packets.
	case t.loop.IsLoop(): // Each round of snapshots may rightly have its own session.
	case hasRandomNames:
		return fmt.Sprintf("%d session names in %d datagrams", len(t.order), t.valid)
	}
	return ""
}
