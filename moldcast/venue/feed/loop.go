package feed

import (
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// LoopSuffix follows the name of a feed to name its loops: cme-mdp3/loop.
const LoopSuffix = "/loop"

// Loop is the framing of a group on which a venue repeats its snapshots or instrument definitions in endless rounds, for
// handlers that join late. The sequence numbers there may begin again in each round, so they identify no message. A loop is
// therefore recorded like a raw feed, datagram by datagram, but remembers its venue so that it can be decoded.
//
// A LoopDetector tells an import which groups of a capture file are loops.
type Loop struct {
	Raw
	Venue Framing
}

// Properties implements Framing.
func (l Loop) Properties() Properties {
	p, venue := l.Raw.Properties(), l.Venue.Properties()
	p.LoopOf = venue.Name
	p.loopSpec = venue.Spec
	return p
}

// Messages returns what a recording of the venue's feed would store of a datagram, even if that
// is outside the sequence. A malformed datagram is one message. The result lies in scratch.
func (l Loop) Messages(datagram []byte, scratch *Packet) moldcast.Messages {
	if l.Venue.Parse(datagram, scratch) != nil {
		_ = l.Raw.Parse(datagram, scratch) // It was stored, so it is not too long.
	}
	if scratch.Kind == moldcast.Unsequenced {
		return scratch.unnumbered
	}
	return scratch.Msgs
}

// StoresDatagrams reports whether a stored message is a whole datagram. That is so if the numbers do not count
// messages, or if the messages cannot be separated.
func (p Properties) StoresDatagrams() bool { return p.Counts != CountsMessages || p.minWhole > 0 }

// FullName returns the name that ByName accepts. It differs from Name only for a Loop.
func (p Properties) FullName() string {
	if p.LoopOf != "" {
		return p.LoopOf + LoopSuffix
	}
	return p.Name
}

// loopSigns say how the packets of a venue's loops differ from those of its incremental feeds (the ordinary ones).
// Each condition tests the packet's flags, or the template or type of its first message.
type loopSigns struct {
	snapshot   condition // Only a loop has such a packet.
	definition condition // An incremental feed has these too, above all after a reset.
	state      condition // Loops of snapshots and incremental feeds have it, but no loop of definitions.
	neutral    condition // Any group has it, like a heartbeat.

	// total is the field of a definition that counts those of its round. In an incremental feed, it is null (all ones).
	total field

	countsOn bool // The numbers do not begin again in each round.
}

// littleIs returns the condition that the little-endian field at offset has one of the values.
func littleIs(offset, width int, values ...uint64) condition {
	return condition{offset: offset, width: width, isLittle: true, values: values}
}

// loopSignsOf has the venues that send snapshots to a group. HKEX and Euronext mark only the end of a round,
// and their numbers are unique, so their loops are ordinary recordings.
//
// In each littleIs, the first two numbers are the offset and the width of a field in the datagram. The others are the venue's
// own codes for its templates, types or flags.
var loopSignsOf = map[string]*loopSigns{
	// The templates below 45 are those before version 9.
	CMEName: {
		snapshot:   littleIs(16, 2, 38, 44, 52, 53, 59, 69),
		definition: littleIs(16, 2, 27, 29, 41, 54, 55, 56, 57, 58, 63),
		neutral:    littleIs(16, 2, cmeHeartbeat),
		total:      field{offset: 23, width: 4, isLittle: true}, // TotNumReports
	},
	// The delivery flags of a refresh.
	NYSEName: {snapshot: littleIs(2, 1, 17, 18, 19, 20), neutral: littleIs(2, 1, nyseReset)},
	// The packet flags.
	"coinbase": {snapshot: littleIs(18, 1, 2)},
	// A SequenceReset (1) separates the rounds. A snapshot includes the status and statistics.
	"b3-umdf": {
		snapshot:   littleIs(22, 2, 30, 71),
		definition: littleIs(22, 2, 4, 12),
		neutral:    littleIs(22, 2, 1),
		state:      littleIs(22, 2, 3, 10, 15, 16, 17, 19, 20, 21, 22, 24, 25, 27, 28, 29, 56),
	},
	// Product Summary, Instrument Summary and Snapshot Order; Heartbeat.
	"eurex-eobi": {snapshot: littleIs(34, 2, 13600, 13601, 13602), neutral: littleIs(34, 2, 13001), countsOn: true},
	// Market Snapshot with its orders or levels; Special Field.
	"ice-impact": {snapshot: littleIs(16, 1, 'C', 'D', 'm'), neutral: littleIs(16, 1, 'b'), countsOn: true},
}

// A LoopDetector finds out from the packets of one group whether it is a loop. Numbers that
// begin again prove nothing by themselves, because a reset has those too.
type LoopDetector struct {
	signs *loopSigns // nil if the venue has no loops

	snapshots, states, updates int64 // the packets of each sort; an update is one that only an incremental feed has

	repeatsDefinitions bool
	lowest             moldcast.Seq // the lowest sequence number of any definition
	last               definitionID // of the previous packet with a definition
}

// A definitionID identifies a packet. If the same one arrives twice in a row, that is a duplicate, and no new round.
type definitionID struct {
	session moldcast.Session
	first   moldcast.Seq
}

// NewLoopDetector returns a detector for the packets that f has parsed.
func NewLoopDetector(f Framing) LoopDetector {
	return LoopDetector{signs: loopSignsOf[f.Properties().Name]}
}

// Add examines the next packet.
func (d *LoopDetector) Add(p *Packet) {
	switch m := d.signs; {
	case m == nil, p.Kind == moldcast.Heartbeat: // There is nothing to learn.
	case m.snapshot.holds(p.Datagram):
		d.snapshots++
	case m.definition.holds(p.Datagram):
		d.addDefinition(p)
	case m.state.holds(p.Datagram):
		d.states++
	case !m.neutral.holds(p.Datagram):
		d.updates++
	}
}

// addDefinition looks for proof that definitions are repeated: a definition states the size of its round, or the numbers
// begin again. A null size shows an incremental feed instead.
func (d *LoopDetector) addDefinition(p *Packet) {
	var total uint64
	if f := d.signs.total; f.next() <= len(p.Datagram) {
		total = f.get(p.Datagram)
	}
	id := definitionID{p.Session, p.First}
	beginsAgain := p.First <= d.lowest && id != d.last
	if isNull := total == math.MaxUint32; isNull {
		d.updates++
	} else if total > 0 || beginsAgain {
		d.repeatsDefinitions = true
	}
	d.lowest = moldcast.MinNonZero(d.lowest, p.First)
	d.last = id
}

// IsLoop reports whether the group has mostly snapshots, or repeats definitions and nothing else.
func (d *LoopDetector) IsLoop() bool {
	return d.snapshots > d.updates || d.repeatsDefinitions && d.states+d.updates == 0
}

// CountsOn reports whether the loop can also be recorded under the venue's numbers, because they do not begin again.
// IsLoop must be true.
func (d *LoopDetector) CountsOn() bool { return d.signs.countsOn }
