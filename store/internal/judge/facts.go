package judge

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has the input and the output of Day. Package verify collects the Facts from an archive, and the tests read them
// from the timelines in testdata. Each time names the Clock that has measured it, because the clocks of two sites may differ.
//
// A unit is a part of a feed with its own sequence numbers. A source is another site, from which a repair has copied packets
// and their times. The verdicts are, from the best to the worst: complete, intact, unverified and incomplete.

// Times is a period. It includes From, and excludes To.
type Times = ledger.Times

// Forever is the end of a period that has none.
const Forever = ledger.Forever

// A Kind says what a verdict is about.
type Kind int

// The kinds.
const (
	DateWithHours    Kind = iota // The channel has trading hours, although the date may be a holiday.
	DateWithoutHours             // The recordings of the date are judged whole.
	PeriodAlone                  // A user has named a period. Date, Hours and Usual are all that period.
)

// Facts are all that is known about one channel or unit on one date.
type Facts struct {
	Kind Kind
	Now  moldcast.Stamp

	Date  Times // all of the date, also before the open and after the close
	Hours Times // the trading hours; zero on a day without trading; a PeriodAlone may begin at 0, or end at Forever
	Usual Times // the hours that the date would have if it were no holiday, widened to include Hours

	// OtherHours must be proved too, unless they are zero. Version 1.1 has not stored which hours an imported date had.
	OtherHours Times

	// MayHaveLostHours says that a DateWithoutHours may have had hours, because the audit log, which stores them, is damaged.
	MayHaveLostHours bool

	// IsExpected says that the configuration of that date names the channel or the unit.
	IsExpected bool

	// Lines are the configured lines. They are set only if the feed has units, and the configuration does not list those.
	Lines []Line

	HasVanishedUnit bool // a unit of an earlier date has no recording on this one

	Takes []Take // each recording that has a message, a loss or another packet on the date

	Processes []uptime.Process // of our capture; in a bucket, those of all nodes
	IsRunning bool             // the last of these processes still records the channel
	Watched   []Period         // the times in which a capture was running at a source, and those within imported files
	Restarts  []Restart        // of the captures at the sources

	IsImported   bool            // all takes are from files
	BetweenFiles []uptime.Outage // the times between the imported files

	Offsets           []Offset // all that were measured
	HasUncomparedPeer bool     // a source without a site name has supplied times, and none of the offsets is its own

	// hidden has the outages that a step of a clock hides. They are found once, from the given times, and stay the same when
	// the times are converted to another clock.
	hidden []Unproved
}

// A Period is a time that one clock has measured.
type Period struct {
	Times
	Clock Clock
}

// A Restart is the change from one capture process of a site to the next, with the clock that has timed it.
type Restart struct {
	ledger.Restart
	Clock Clock
}

// A Line is a multicast group of the channel.
type Line struct {
	Name         string
	IsStandby    bool
	HasDelivered bool // a packet of any unit
}

// A Take has the facts of one recording, which is one run of a sender's numbers.
type Take struct {
	Contents

	// OnDate and InHours say that the take's messages reach into the date and into its hours. Lost and pruned messages count
	// too. Without hours, the whole date counts as the hours.
	OnDate, InHours bool

	Seqs      moldcast.Range // from its first message to the last known one; First is above 1 after a late join
	HasEnded  bool           // an End of Session is stored
	Heartbeat time.Duration  // the longest time between two packets of the idle feed

	// Packets has at least the first and the last packet, and those on both sides of each border of
	// Date, Hours, Usual and of its node's Stops. The order does not matter. Estimated and invented times are left out,
	// and so are the venue's times in a replay, which differ from ours by more than a second.
	Packets []Packet

	// Repeated has the times in which the lines kept delivering the heartbeats or ends that follow its last message.
	Repeated []Period

	// Awaited has the times in which the lines kept delivering heartbeats with the number 1.
	Awaited []Period

	// Estimated has the messages before and after those that the date selects. A side is listed only if a repair has supplied
	// the message at that border. The time of that message may be an estimate, so the border may be wrong. If the date
	// selects nothing, all messages are listed.
	Estimated []moldcast.Range

	// IsStoredTwice says that another take of the date has one of these messages too. Two takes that merely begin with the
	// same messages do not count, if a later message or the times of the packets show the difference.
	IsStoredTwice bool

	// Refused has messages that arrived while the disk was full.
	Refused []ledger.Observation

	isConverted bool // its times are converted to another clock
}

// Contents say what a recording lacks, and what is wrong with it.
type Contents struct {
	Holes  []moldcast.Hole  // messages that are known to exist, and are missing
	Doubts []moldcast.Doubt // possible restarts of the sender, and losses of unknown size
	Faults []verdict.Fault  // damaged, replaced or missing files
	Pruned []moldcast.Range // messages that retention has deleted

	IsUnreadable bool   // it has a fault that Faults cannot describe
	LostPackets  uint64 // counts lost packets that have no sequence numbers
	IsRaw        bool   // it has no numbers of the venue, so a loss on the network does not show
	IsUnsynced   bool   // some of it is not durable or not uploaded yet
}

// A Packet is an observation, together with its clock and its origin. It shows which numbers were current at its time.
type Packet struct {
	ledger.Observation
	Clock     Clock
	IsFetched bool // it is the answer to a request, so it does not show that any line was working
	IsCopied  bool // a repair or an import has supplied it
}

func (p Packet) hasMessages() bool { return p.First < p.Next }

// isOurs reports whether the packet was stored from our own lines. In a bucket, those are the lines of any node.
func (p Packet) isOurs() bool { return !p.IsCopied && !p.IsFetched }

// A Clock says who has measured a time. The zero value is that of the capture in a directory.
type Clock struct {
	Node  string // the ID of a node in the bucket, or of a site whose times were copied
	Owner Owner
}

// An Owner says whose clock a node has used.
type Owner int

// The owners.
const (
	Us    Owner = iota // the node's own
	Peer               // that of a site which has not named itself, or of a file that was added to a recording
	Venue              // the time within a fetched message
)

// An Offset says how far a clock is ahead of that of a node. It is measured on a message that both have timed.
type Offset struct {
	Clock Clock
	Base  string // the node
	Ahead time.Duration
}

// A Result is a verdict with its reasons.
type Result struct {
	Verdict verdict.Verdict // empty if nothing was expected, and nothing is wrong
	Absence Absence
	Hours   Times // that were judged; zero if the date needs no proof

	Parts    []Part     // one for each of Facts.Takes
	Unproved []Unproved // the times that may hide messages

	// Unlinked has the outages within the hours before which only heartbeats with the number 1 had arrived. A whole session
	// may have passed in each, so the verdict is at best intact.
	Unlinked []Times

	// MayBeMisdated says that estimated times may have put messages of the hours on another date. The verdict is then at best intact.
	MayBeMisdated bool

	UnusedLines []string      // may carry a missing unit, so the verdict is at best intact
	ClockAhead  time.Duration // the offset of a clock, if it has made the verdict worse
	Trusted     []Clock       // the verdict rests on these clocks, which could not be compared with ours
}

// An Absence says why a date has no recording to judge.
type Absence string

// The reasons.
const (
	Closed      Absence = "closed"       // It is a weekend or a holiday.
	NotBegun    Absence = "not_begun"    // The trading hours lie in the future.
	NotRecorded Absence = "not_recorded" // It is a trading day, so the check fails.
	Unknown     Absence = "unknown"      // The channel has no hours, so it may have had a holiday.
)

// Unproved is a time for which no packets show what the venue has sent.
type Unproved struct {
	Times
	Cause Cause
}

// A Cause says why a time is not proved.
type Cause string

// The causes.
const (
	Down         Cause = "down"           // No capture is known to have run.
	Silent       Cause = "silent"         // A capture was running, but its lines delivered nothing of the channel.
	DiskFull     Cause = "disk_full"      // A capture was running, but could not store its packets.
	NoFile       Cause = "no_file"        // The time lies between two imported files.
	ClockOffset  Cause = "clock_offset"   // Only another clock covers the time, and that clock differs from ours.
	ClockSetBack Cause = "clock_set_back" // The clock was set back across a restart, so the capture was down for an unknown time.
)
