package capfile

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A Survey is the first pass of an import over its capture files. A file holds any traffic and describes none of it, so the
// Survey must find the feeds before a message can be stored. A flow is the datagrams to one address and port. A stream is a
// flow that fits a framing, the packet format of one venue.
//
// This file keeps the table of flows and judges their checksums. A wrong checksum need not mean damage, because the
// capturing host may have left checksums to its network card. So they count only where enough of them are right. The import
// then reads the files a second time to store the messages, and calls Judge for each datagram.
//
// A datagram is merged if the capturing host has joined several packets under one UDP header (receive offload).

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
	Dst        netip.AddrPort
	Src        netip.AddrPort // of its first datagram
	Feed       feed.Framing   // nil if the flow is no stream
	Why        string         // is the reason if Feed is nil
	Ambiguous  bool           // Feed is nil because several framings fit.
	Resends    bool           // It is a retransmission group, on which the venue only repeats packets on request.
	Loops      bool           // The venue repeats snapshots or definitions on it, so Feed is a feed.Loop.
	Selectable bool           // SurveyOptions.Only would make it a stream
	Unreadable dissect.Fault  // why most of its datagrams could not be examined, or Whole
	Datagrams  int64
	From, To   moldcast.Stamp     // the lowest and the highest time
	Merged     int64              // counts the datagrams that Split divides
	Sessions   []moldcast.Session // in order of appearance, at most 1024; a feed without names gets them from its first day
	Checksums  Checksums

	// These describe a flow that is no stream.
	Fits     []feed.Framing // suggestions: framings that were no candidates, but read the flow best
	Evident  feed.Framing   // the only one of Fits, if the packets are evidently of it; else nil
	CountsUp bool           // One of Fits finds sequence numbers that count up.
	Requests int64          // datagrams that request a retransmission

	appeared moldcast.Stamp // when the flow first appears, if the files are merged by time
	tallies  []tally        // of the checksums
	faulty   int64          // datagrams that were not examined
	fault    dissect.Fault  // of the last of them

	guesses    []guess     // the framings that are only considered for Fits
	candidates []candidate // the framings that may become Feed
	best       *candidate  // the leading candidate during the survey, and that of Feed afterwards
	skipped    int64       // datagrams that only best has read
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
	count  [dissect.SumWrong + 1]int64
}

// trusted reports whether a wrong checksum means damage.
func (t *tally) trusted() bool {
	return t.count[dissect.SumRight]*chanceShare > t.count[dissect.SumWrong]+t.count[dissect.SumAbsent]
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

// SurveyOptions configures a Survey.
type SurveyOptions struct {
	// Only restricts the survey to these flows, unless it is empty. Such a flow is
	// a stream if any of its datagrams is valid, whatever its session names are.
	Only []netip.AddrPort

	// Feed is the framing of all streams. If it is nil, those of feed.Detectable are tried.
	Feed feed.Framing

	// Known has the framings of single flows. For such a flow it replaces Feed, and one valid datagram is enough, as with
	// Only.
	Known map[netip.AddrPort]feed.Framing

	// Recognized is like Known, but comes from Flow.Evident of an earlier survey. Unlike Known, it has no effect on isLoop.
	Recognized map[netip.AddrPort]feed.Framing
}

// framingOf returns the framing of a single flow, or nil.
func (o SurveyOptions) framingOf(dst netip.AddrPort) feed.Framing {
	return cmp.Or(o.Known[dst], o.Recognized[dst])
}

// Survey finds the streams among the datagrams of one or more files. Call Add for
// every datagram, then Finish. The numbers of flows and sessions are bounded.
type Survey struct {
	options  SurveyOptions
	flows    map[netip.AddrPort]*Flow
	order    []*Flow
	recent   [2]*Flow // a cache for Flow, newest first
	framings []feed.Framing
	scratch  feed.Packet    // the result of the last parse
	current  occurrence     // the file, frame and time of the datagram that is examined
	recorded moldcast.Stamp // the time of its record

	file  int32          // of the last datagram
	clock moldcast.Stamp // the highest time in that file so far

	// For these, see Overflow and DataPackets.
	overflow, dataPackets int64

	ipGood, ipBad int64 // count the right and the wrong IP header checksums
}

// NewSurvey starts a survey.
func NewSurvey(o SurveyOptions) *Survey {
	framings := []feed.Framing{o.Feed}
	if o.Feed == nil {
		framings = feed.Detectable
	}
	return &Survey{options: o, framings: framings, flows: make(map[netip.AddrPort]*Flow)}
}

// Add examines one datagram, which must have been read with Options.Checksums.
func (s *Survey) Add(p *dissect.Packet) {
	if p.Fault == dissect.BadIPSum {
		s.ipBad++
	} else if p.Dst.IsValid() {
		s.ipGood++
	}
	if p.NoPort || len(s.options.Only) > 0 && !slices.Contains(s.options.Only, p.Dst) { // Without a UDP header, the flow is unknown.
		return
	}
	f := s.Flow(p.Dst)
	if f == nil {
		if len(s.flows) == maxFlows {
			s.overflow++
			return
		}
		f = s.newFlow(p)
		s.flows[p.Dst] = f
		s.order = append(s.order, f)
	}
	f.Datagrams++
	s.noteAppearance(f, p)
	if f.From == 0 || p.Stamp < f.From {
		f.From = p.Stamp
	}
	f.To = max(f.To, p.Stamp)
	if fault := s.headerFault(p); fault != dissect.Whole {
		f.faulty++
		f.fault = fault
		return
	}
	s.current = occurrenceOf(p)
	s.recorded = p.Recorded
	s.examine(f, p)
}

// noteAppearance finds the time at which f would first appear if the files were merged by time.
func (s *Survey) noteAppearance(f *Flow, p *dissect.Packet) {
	if p.File != s.file {
		s.file = p.File
		s.clock = 0
	}
	s.clock = max(s.clock, p.Stamp)
	f.appeared = min(f.appeared, s.clock)
}

// headerFault returns the fault of p apart from its UDP checksum. It excuses a wrong IP checksum if many are wrong, because
// the network card was then left to compute them.
func (s *Survey) headerFault(p *dissect.Packet) dissect.Fault {
	if p.Fault == dissect.BadUDPSum || p.Fault == dissect.BadIPSum && exceedsTolerance(s.ipBad, s.ipGood) {
		return dissect.Whole
	}
	return p.Fault
}

// examine counts the checksum of p, and parses p with all framings (tryAll) unless it is known to be damaged.
func (s *Survey) examine(f *Flow, p *dissect.Packet) {
	if p.Sum == dissect.SumWrong {
		t := f.tally(p.File, s.isMerged(f, p))
		t.count[dissect.SumWrong]++
		if !t.trusted() {
			s.tryAll(f, p)
		}
		return
	}
	isMerged := s.tryAll(f, p)
	f.tally(p.File, isMerged).count[p.Sum]++
}

func (s *Survey) isMerged(f *Flow, p *dissect.Packet) bool {
	return slices.ContainsFunc(f.candidates, func(t candidate) bool { return Split(t.framing, p.Payload, &s.scratch) != nil })
}

// Flow returns the flow to dst, or nil.
func (s *Survey) Flow(dst netip.AddrPort) *Flow {
	r := &s.recent // Nearly all packets belong to one of two lines.
	if f := r[0]; f != nil && f.Dst == dst {
		return f
	}
	f := r[1]
	if f == nil || f.Dst != dst {
		f = s.flows[dst]
		if f == nil {
			return nil
		}
	}
	r[0], r[1] = f, r[0]
	return f
}

// exceedsTolerance reports whether more than one in tolerateShare is bad, which is too many for occasional damage.
func exceedsTolerance(bad, good int64) bool { return bad*tolerateShare > bad+good }

// Finish classifies every flow. Call it once, after the last Add.
func (s *Survey) Finish() {
	slices.SortStableFunc(s.order, func(a, b *Flow) int { return cmp.Compare(a.appeared, b.appeared) })
	for _, f := range s.order {
		for _, t := range f.tallies {
			if t.trusted() {
				f.Checksums.Right += t.count[dissect.SumRight]
				f.Checksums.Wrong += t.count[dissect.SumWrong]
			} else {
				f.Checksums.NotComputed += t.count[dissect.SumRight] + t.count[dissect.SumWrong]
			}
			f.Checksums.NotComputed += t.count[dissect.SumAbsent]
		}
		f.classify(s)
	}
	for _, f := range s.order {
		if f.Feed == nil {
			continue
		}
		f.Resends = f.onlyResends()
		if s.isLoop(f) {
			f.becomeLoop()
		}
	}
}

// isLoop reports whether a stream is to be stored as a loop: a group on which the venue repeats snapshots or definitions.
// If the options name the group and its feed, and the venue's numbers never start again, it is stored under those numbers
// instead, as in a live capture.
func (s *Survey) isLoop(f *Flow) bool {
	isNamed := s.options.Known[f.Dst] != nil || len(s.options.Only) > 0 && s.options.Feed != nil
	return f.best.loop.IsLoop() && !(isNamed && f.best.loop.CountsOn()) // CountsOn: the numbers never start again
}

// becomeLoop changes the feed of f to a loop. It forgets the venue's sessions, because a loop is stored as a single one.
// That session is marked as live, so that it does not pass for one with only heartbeats.
func (f *Flow) becomeLoop() {
	f.Loops = true
	f.Feed = feed.Loop{Venue: f.Feed}
	f.best = &candidate{framing: f.Feed}
	f.best.session(sequence{}, f.From).isLive = true
	f.Sessions = f.best.order
}

// streamTo returns the first stream to an address, or nil. An invalid address fits any stream.
func (s *Survey) streamTo(addr netip.Addr) *Flow {
	for _, f := range s.order {
		if f.Feed != nil && (!addr.IsValid() || f.Dst.Addr() == addr) {
			return f
		}
	}
	return nil
}

// classify decides whether f is a stream, and of which feed.
func (f *Flow) classify(s *Survey) {
	if 2*f.faulty > f.Datagrams {
		f.Unreadable = f.fault
	}
	f.weighGuesses()
	// Selecting a flow lets one valid datagram decide its feed. That must not happen if a suggested framing finds rising
	// numbers, because that datagram may pass for another feed by chance.
	awaitsGuess := s.options.Feed == nil && f.CountsUp
	isSelected := len(s.options.Only) > 0 && !awaitsGuess
	f.Why = f.choose(isSelected || s.options.framingOf(f.Dst) != nil)
}

// DataPackets counts the packets with messages that any framing has read so far.
func (s *Survey) DataPackets() int64 { return s.dataPackets }

// Flows returns every flow, in order of appearance. After Finish, the files count as merged by time.
func (s *Survey) Flows() []*Flow { return s.order }

// HasLeader reports whether the datagrams to dst so far fit exactly one framing.
func (s *Survey) HasLeader(dst netip.AddrPort) bool {
	f := s.Flow(dst)
	return f != nil && f.best != nil
}

// Confirms reports whether s has the same streams in the same channels as the survey of a part of its datagrams, and whether
// Judge gives the same results in both. Both must be finished.
func (s *Survey) Confirms(part *Survey) bool {
	isEqual := func(f, o *Flow) bool {
		isTrustedAlike := !slices.ContainsFunc(f.tallies, func(t tally) bool {
			return t.count[dissect.SumWrong] > 0 && t.trusted() != o.tally(t.file, t.merged).trusted()
		})
		return f.Dst == o.Dst && f.Feed == o.Feed && f.Resends == o.Resends && f.IsLive() == o.IsLive() && isTrustedAlike
	}
	hasSameChannels := slices.EqualFunc(s.Channels(), part.Channels(), func(c, o Channel) bool { return slices.EqualFunc(c, o, isEqual) })
	hasFurtherFeed := slices.ContainsFunc(s.order, func(f *Flow) bool { return f.Feed == nil && f.Evident != nil })
	return hasSameChannels && !hasFurtherFeed && exceedsTolerance(s.ipBad, s.ipGood) == exceedsTolerance(part.ipBad, part.ipGood)
}

// Overflow counts the datagrams that were ignored because the table of 16,384 flows was full.
func (s *Survey) Overflow() int64 { return s.overflow }

// Judge returns the stream of a datagram, or nil, and its fault. Call it after Finish.
// A checksum that the capture point did not compute is no fault. A datagram whose
// UDP header is missing is attributed to a stream that it may belong to.
func (s *Survey) Judge(p *dissect.Packet) (*Flow, dissect.Fault) {
	fault := s.headerFault(p)
	if p.NoPort {
		return s.streamTo(p.Dst.Addr()), cmp.Or(fault, p.Fault)
	}
	f := s.Flow(p.Dst)
	switch {
	case f == nil || f.Feed == nil:
		return nil, fault
	case fault == dissect.Whole && p.Sum == dissect.SumWrong && f.tally(p.File, s.isMerged(f, p)).trusted():
		return f, dissect.BadUDPSum
	}
	return f, fault
}
