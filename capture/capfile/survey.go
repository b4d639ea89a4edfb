package capfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	maxFlows      = 1 << 14 // in a survey
	maxSessions   = 1 << 10 // in a flow
	tolerateShare = 10      // One in so many datagrams of a stream may be malformed.

	// A random checksum is right once in 65,536 times. So a flow's checksums
	// count only if more than one in chanceShare is right.
	chanceShare = 4096
)

// Flow describes the datagrams to one address and port.
type Flow struct {
	Dst       netip.AddrPort
	Protocol  Protocol // 0 if the flow is no known stream
	Why       string   // is the reason if Protocol is 0
	Datagrams int64
	Merged    int64              // counts the datagrams that Protocol.Split divides
	Sessions  []moldcast.Session // in order of appearance, at most 1024
	Checksums Checksums

	tallies []tally
	ipBad   int64
	stray   bool // Its datagrams belong to another flow, and their destination is damaged.
	tried   [2]tried
}

// Checksums counts the UDP checksums of a flow.
type Checksums struct {
	Right       int64 `json:"right"`
	Wrong       int64 `json:"wrong"`        // These datagrams are damaged.
	NotComputed int64 `json:"not_computed"` // Damage to these datagrams cannot be detected.
}

// A tally counts the checksums of a flow in one file. Merged datagrams have their
// own tally, because receive offload usually invalidates their checksums.
type tally struct {
	file   int32
	merged bool
	count  [sumWrong + 1]int64
}

// trusted reports whether a wrong checksum means damage.
func (t *tally) trusted() bool {
	return t.count[sumRight]*chanceShare > t.count[sumWrong]+t.count[sumAbsent]
}

// tally finds or adds a tally.
func (f *Flow) tally(file int32, merged bool) *tally {
	for i := len(f.tallies) - 1; i >= 0; i-- {
		if t := &f.tallies[i]; t.file == file && t.merged == merged {
			return t
		}
	}
	f.tallies = append(f.tallies, tally{file: file, merged: merged})
	return &f.tallies[len(f.tallies)-1]
}

// tried is the result of reading a flow as one protocol.
type tried struct {
	valid, malformed, implausible, merged int64

	why      string           // explains the first malformed datagram
	binary   moldcast.Session // is an implausible name
	last     *sample          // of the last packet
	sessions map[moldcast.Session]*sample
	order    []moldcast.Session
	overflow bool // The flow has more than maxSessions.
}

// SurveyOptions configures a Survey.
type SurveyOptions struct {
	// Only restricts the survey to these flows, unless it is empty. Such a flow is
	// a stream if any of its datagrams is valid, whatever its session names are.
	Only []netip.AddrPort

	// Protocol restricts the survey to one protocol, unless it is 0.
	Protocol Protocol
}

// Survey finds the streams among the datagrams of one or more files. Call Add for
// every datagram, then Finish. The numbers of flows and sessions are bounded.
type Survey struct {
	o        SurveyOptions
	flows    map[netip.AddrPort]*Flow
	order    []*Flow
	recent   [2]*Flow // newest first
	scratch  []byte
	overflow int64

	ipGood, ipBad int64
	sums          [sumWrong + 1]int64 // of all datagrams, including those outside Only
}

// NewSurvey starts a survey.
func NewSurvey(o SurveyOptions) *Survey {
	return &Survey{o: o, flows: make(map[netip.AddrPort]*Flow)}
}

// Add examines one datagram, which must have been read with Options.Checksums.
func (s *Survey) Add(p *Packet) {
	if p.Fault == BadIPSum {
		s.ipBad++
	} else if p.Dst.IsValid() {
		s.ipGood++
	}
	s.sums[p.sum]++
	if p.NoPort || len(s.o.Only) > 0 && !slices.Contains(s.o.Only, p.Dst) {
		return
	}
	f := s.Flow(p.Dst)
	if f == nil {
		if len(s.flows) == maxFlows {
			s.overflow++
			return
		}
		f = &Flow{Dst: p.Dst}
		s.flows[p.Dst] = f
		s.order = append(s.order, f)
	}
	f.Datagrams++
	if p.Fault == BadIPSum {
		f.ipBad++
	}
	if s.headerFault(p) == Whole {
		s.examine(f, p)
	}
}

// headerFault returns the fault of p apart from its UDP checksum. If many IP
// checksums are wrong, the network card was left to compute them.
func (s *Survey) headerFault(p *Packet) Fault {
	if p.Fault == BadUDPSum || p.Fault == BadIPSum && mostly(s.ipBad, s.ipGood) {
		return Whole
	}
	return p.Fault
}

// examine counts the checksum of p, and parses p unless it is known to be damaged.
func (s *Survey) examine(f *Flow, p *Packet) {
	if p.sum == sumWrong {
		t := f.tally(p.File, s.isMerged(p))
		if t.count[sumWrong]++; !t.trusted() {
			s.tryAll(f, p)
		}
		return
	}
	if earlier := f.Datagrams - 1; p.sum == sumRight && earlier < chanceShare && f.tally(p.File, false).count[sumWrong] == earlier {
		f.tried = [2]tried{} // The first right checksum shows that all earlier datagrams were damaged.
	}
	f.tally(p.File, s.tryAll(f, p)).count[p.sum]++
}

func (s *Survey) isMerged(p *Packet) bool {
	return MoldUDP64.Split(p.Payload, &s.scratch) != nil || IEXTP.Split(p.Payload, &s.scratch) != nil
}

// Flow returns the flow to dst, or nil.
func (s *Survey) Flow(dst netip.AddrPort) *Flow {
	r := &s.recent // Nearly all packets belong to one of two lines.
	if f := r[0]; f != nil && f.Dst == dst {
		return f
	}
	f := r[1]
	if f == nil || f.Dst != dst {
		if f = s.flows[dst]; f == nil {
			return nil
		}
	}
	r[0], r[1] = f, r[0]
	return f
}

// mostly reports whether too many checksums are wrong for damage to be the cause.
func mostly(bad, good int64) bool { return bad*tolerateShare > bad+good }

// tryAll parses p as each protocol, and reports whether it holds several packets.
func (s *Survey) tryAll(f *Flow, p *Packet) (merged bool) {
	for i := range f.tried {
		switch t, proto := &f.tried[i], Protocol(i+1); {
		case s.o.Protocol != 0 && s.o.Protocol != proto:
		case proto == IEXTP && t.why != "" && !hasIEX(p.Payload): // This shortcut serves most packets.
			t.malformed++
		default:
			merged = s.try(t, proto, p.Payload, p.Stamp) || merged
		}
	}
	return merged
}

func (s *Survey) try(t *tried, proto Protocol, b []byte, at moldcast.Stamp) (merged bool) {
	p, err := proto.Parse(b, &s.scratch)
	if err != nil {
		parts := proto.Split(b, &s.scratch)
		for _, part := range parts {
			s.try(t, proto, part, at)
		}
		if parts != nil {
			t.merged++
			return true
		}
		t.malformed++
		if t.why == "" {
			t.why = explain(proto, b, err)
		}
		return false
	}
	t.valid++
	if t.last == nil || p.Session != t.last.name {
		t.last = t.session(p.Session)
	}
	if t.last.binary {
		t.binary = p.Session
		t.implausible++
	}
	t.last.add(&p, at)
	return false
}

// session finds or adds the sample of a session. A full table does not keep it.
func (t *tried) session(name moldcast.Session) *sample {
	if x := t.sessions[name]; x != nil {
		return x
	}
	if t.sessions == nil {
		t.sessions = map[moldcast.Session]*sample{}
	}
	x := &sample{name: name, binary: !Plausible(name), stride: 1, hashes: map[moldcast.Seq]timedHash{}}
	if t.overflow = len(t.order) == maxSessions; !t.overflow {
		t.sessions[name], t.order = x, append(t.order, name)
	}
	return x
}

// Plausible reports whether a session name has only printable characters, apart
// from trailing NULs. MoldUDP64 1.00 calls it alphanumeric.
func Plausible(s moldcast.Session) bool {
	name := bytes.TrimRight(s[:], "\x00")
	for _, c := range name {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return true
}

// explain describes why a datagram does not belong to the protocol.
func explain(proto Protocol, b []byte, err error) string {
	switch {
	case proto != MoldUDP64:
	case len(b) > vxlanSize+etherSize && be.Uint32(b) == 0x08000000 && leadsToIP(b[vxlanSize+12:]):
		return "it looks like VXLAN, which is decoded only on ports 4789 and 8472"
	case err == moldcast.ErrTruncated && len(b) == moldcast.RequestSize:
		return "it has a count but no messages, like a retransmission request"
	case err == moldcast.ErrTruncated && littleEndian(b):
		return "its integers are little-endian, as in an older MoldUDP"
	}
	return err.Error()
}

// littleEndian reports whether b is a packet with little-endian integers.
func littleEndian(b []byte) bool {
	le := binary.LittleEndian
	if len(b) < moldcast.HeaderSize {
		return false
	}
	n := int(le.Uint16(b[18:]))
	for b = b[moldcast.HeaderSize:]; n > 0; n-- {
		if len(b) < 2 || int(le.Uint16(b))+2 > len(b) {
			return false
		}
		b = b[int(le.Uint16(b))+2:]
	}
	return len(b) == 0
}

// Finish classifies every flow. Call it once, after the last Add.
func (s *Survey) Finish() {
	var verified []*Flow
	for _, f := range s.order {
		for _, t := range f.tallies {
			if t.trusted() {
				f.Checksums.Right += t.count[sumRight]
				f.Checksums.Wrong += t.count[sumWrong]
			} else {
				f.Checksums.NotComputed += t.count[sumRight] + t.count[sumWrong]
			}
			f.Checksums.NotComputed += t.count[sumAbsent]
		}
		if f.Checksums.Right > 0 {
			verified = append(verified, f)
		}
	}
	for _, f := range s.order {
		// A few wrong checksums next to a flow with right ones mean a damaged destination.
		f.stray = f.Datagrams < 4 && len(f.tallies) == 1 && !f.tallies[0].merged && f.tallies[0].count[sumWrong] == f.Datagrams &&
			slices.ContainsFunc(verified, func(v *Flow) bool { return v.resembles(f.Dst, BadUDPSum) })
		f.classify(s)
	}
}

// resembles reports whether dst may be the destination of f, changed by the damage
// that caused fault. Only in IPv4 does the IP checksum protect the address.
func (f *Flow) resembles(dst netip.AddrPort, fault Fault) bool {
	addressSuspect := fault == BadIPSum || fault == BadUDPSum && dst.Addr().Is6()
	return f.Dst.Addr() == dst.Addr() || addressSuspect && f.Dst.Port() == dst.Port()
}

func (f *Flow) classify(s *Survey) {
	if f.stray || f.ipBad == f.Datagrams && !mostly(s.ipBad, s.ipGood) {
		f.Why = "every checksum is wrong, while those of other flows are right"
		return
	}
	for i := range f.tried {
		t := &f.tried[i]
		if t.valid+t.malformed == 0 {
			continue
		}
		why := t.refuse(len(s.o.Only) > 0)
		if why == "" {
			f.Protocol, f.Sessions, f.Merged, f.Why = Protocol(i+1), t.order, t.merged, ""
			return
		}
		f.Why = cmp.Or(f.Why, why)
	}
	f.Why = cmp.Or(f.Why, "no datagram is whole")
	if name := tunnelPorts[f.Dst.Port()]; name != "" {
		f.Why += "; the port is that of " + name + ", which is not decoded"
	}
}

// refuse returns the reason why the flow is no stream of this protocol, or "".
func (t *tried) refuse(forced bool) string {
	total := t.valid + t.malformed
	switch {
	case t.valid == 0:
		return t.why
	case forced:
		return ""
	case t.malformed*tolerateShare > total:
		return fmt.Sprintf("%d of %d datagrams are malformed (%s)", t.malformed, total, t.why)
	case t.implausible*tolerateShare > t.valid:
		return fmt.Sprintf("session %x is binary, as in MEMX Memoir", t.binary[:])
	case t.overflow || len(t.order) > 16 && int64(len(t.order))*4 > t.valid:
		return fmt.Sprintf("%d session names in %d datagrams", len(t.order), t.valid)
	}
	return ""
}

// Flows returns every flow, in order of appearance.
func (s *Survey) Flows() []*Flow { return s.order }

// Overflow counts the datagrams that were ignored because the table of 16,384 flows was full.
func (s *Survey) Overflow() int64 { return s.overflow }

// Judge returns the stream of a datagram, or nil, and its fault. Call it after Finish.
// A checksum that the capture point did not compute is no fault. A datagram whose
// destination is damaged or unknown is attributed to a stream that it may belong to.
func (s *Survey) Judge(p *Packet) (*Flow, Fault) {
	var f *Flow
	if !p.NoPort {
		f = s.Flow(p.Dst)
	}
	fault := s.headerFault(p)
	if fault == Whole && p.sum == sumWrong && s.isDamaged(f, p) {
		fault = BadUDPSum
	}
	switch {
	case f != nil && f.Protocol != 0:
		return f, fault
	case fault == BadIPSum, fault == BadUDPSum, fault != Whole && p.NoPort:
		for _, f := range s.order {
			if f.Protocol != 0 && (!p.Dst.IsValid() || f.resembles(p.Dst, fault)) {
				return f, fault
			}
		}
	}
	return nil, fault
}

// isDamaged reports whether the wrong UDP checksum of p means damage. f may be nil.
func (s *Survey) isDamaged(f *Flow, p *Packet) bool {
	if f == nil {
		return !mostly(s.sums[sumWrong], s.sums[sumRight]) && !s.isMerged(p)
	}
	return f.stray || f.Checksums.Wrong > 0 && f.tally(p.File, s.isMerged(p)).trusted()
}
