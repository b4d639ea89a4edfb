package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file finds the busiest moments of a recording, which are what a network and a feed handler must be sized for.

// What a datagram takes on Ethernet, in bytes.
const (
	wireOverhead = 8 + 14 + 20 + 8 + 4 + 12 // preamble, Ethernet, IPv4, UDP, checksum, gap
	wireMinimum  = 84                       // the shortest frame of 64 bytes, with preamble and gap
)

// Bursts is the result of `show --bursts --json`.
type Bursts struct {
	Recording string   `json:"recording"`
	Bursts    []Burst  `json:"bursts"`
	Notes     []string `json:"notes"` // why the figures may differ from what the venue has sent
}

// A Burst is a run of packets that have arrived within one window.
type Burst struct {
	Window    float64      `json:"window_seconds"`
	Most      []string     `json:"most"` // the measures in which no other window is higher: packets, messages or bits
	Time      time.Time    `json:"time"`
	FirstSeq  moldcast.Seq `json:"first_seq"`
	LastSeq   moldcast.Seq `json:"last_seq"`
	Packets   uint64       `json:"packets"`
	Messages  uint64       `json:"messages"`
	WireBytes uint64       `json:"wire_bytes"`
	Mbits     float64      `json:"mbit_per_second"`
	Repaired  uint64       `json:"repaired"` // those of Messages that were first lost, and filled in later
	Missing   uint64       `json:"missing"`  // messages within the burst that the recording lacks; they are not in Messages
	Replay    string       `json:"replay"`   // the command line; the caller sets it
}

// Seqs returns the messages of the burst.
func (b Burst) Seqs() moldcast.Range { return moldcast.Range{First: b.FirstSeq, Next: b.LastSeq + 1} }

// A burstFinder reads the packets once, keeps running totals, and passes them to one sliding window for each width.
// The totals between two packets are a position, with one count for each measure: inPackets, inMessages and inBytes. An interval
// is two positions, and its amount is their difference. Each window keeps its busiest interval for each measure.
type burstFinder struct {
	windows  []burstWindow
	encoder  *feed.Encoder // rebuilds the venue's datagrams to get their sizes; nil for MoldUDP64
	datagram []byte

	at        position       // the totals after the last packet
	lastTime  moldcast.Stamp // of the last packet that was not repaired
	stepsBack uint64         // packets with an earlier time than their predecessor
	missing   uint64         // messages of the range that the recording lacks
}

// FindBursts reads a range, and returns its busiest 100 µs, 1 ms and 1 s. Progress is in
// sequence numbers.
func FindBursts(ctx context.Context, v *store.View, in moldcast.Range, progress func(done, total uint64)) (Bursts, error) {
	f := burstFinder{windows: []burstWindow{{width: 100 * time.Microsecond}, {width: time.Millisecond}, {width: time.Second}}}
	if err := f.scan(ctx, v, in, progress); err != nil {
		return Bursts{}, err
	}
	return Bursts{v.Ref().String(), f.bursts(), f.notes(v)}, nil
}

// ErrUntimed means that a recording has no arrival times.
var ErrUntimed = errors.New("imported without times")

// Busiest reads a range, and returns the window of a given width that has the most messages.
// The error wraps ErrUntimed if no message has a measured time.
func Busiest(ctx context.Context, v *store.View, in moldcast.Range, width time.Duration) (Burst, error) {
	f := burstFinder{windows: []burstWindow{{width: width}}}
	if err := f.scan(ctx, v, in, func(_, _ uint64) {}); err != nil {
		return Burst{}, err
	}
	s := f.windows[0].busiest[inMessages]
	if s.amount(inMessages) == 0 {
		return Burst{}, ErrUntimed // The range is empty, or has only repaired messages, whose times are guesses.
	}
	return s.burst(width, inMessages), nil
}

func (f *burstFinder) scan(ctx context.Context, v *store.View, in moldcast.Range, progress func(done, total uint64)) (err error) {
	info := v.Info()
	// An import of a file without times may have given all messages the same time.
	if info.Messages > 1 && isUntimed(v) && info.FirstTime != nil && info.FirstTime.Equal(*info.LastTime) {
		return fmt.Errorf("%v was %w, so it has no bursts; import a pcap, or use `moldtape import --itch`", v.Ref(), ErrUntimed)
	}
	if v.Feed().Name != moldcast.DefaultFeed {
		f.encoder, err = feed.NewEncoder(v.Feed(), v.Ref().Session)
		if err != nil {
			return err
		}
	}
	for pieces, err := range v.Scan(in.First).HeldBelow(ctx, in.Next) {
		if err != nil {
			return err
		}
		for i := range pieces {
			f.add(&pieces[i])
		}
		progress(uint64(f.at.seq-in.First), in.Len())
	}
	f.missing = in.Len() - f.at.traffic[inMessages]
	return nil
}

// add passes one stored packet to the windows.
func (f *burstFinder) add(p *moldcast.Piece) {
	before := f.at
	before.seq = p.First // Messages may be missing since the last packet.
	f.count(p)
	// A repaired packet was lost and filled in later, so its time is a guess. It adds to the totals, but does not move the
	// windows. So it counts only in a burst that has received packets on both sides of it.
	if p.Flags&moldcast.Repaired != 0 {
		f.at.repaired += uint64(p.Msgs.Len())
		return
	}
	if p.Time < f.lastTime {
		f.stepsBack++
	}
	f.lastTime = p.Time
	for i := range f.windows {
		f.windows[i].add(&before, &f.at, p.Time)
	}
}

// count counts the datagrams that a replay makes of p.
func (f *burstFinder) count(p *moldcast.Piece) {
	f.at.seq = p.First + moldcast.Seq(p.Msgs.Len())
	f.at.traffic[inMessages] += uint64(p.Msgs.Len())
	if f.encoder == nil {
		f.countDatagram(moldcast.HeaderSize + len(p.Msgs.Framed()))
		return
	}
	for rest := *p; rest.Msgs.Len() > 0; {
		part := rest.Cut(f.encoder.Fit(&rest))
		f.datagram = f.encoder.Append(f.datagram[:0], &part)
		f.countDatagram(len(f.datagram))
	}
}

func (f *burstFinder) countDatagram(size int) {
	f.at.traffic[inPackets]++
	f.at.traffic[inBytes] += uint64(max(size+wireOverhead, wireMinimum))
}

// bursts lists the busiest intervals of each window. One that is the busiest in several measures is listed once.
func (f *burstFinder) bursts() []Burst {
	list := []Burst{}
	for _, w := range f.windows {
		indexOf := map[interval]int{}
		for m, s := range w.busiest {
			if i, isListed := indexOf[s]; isListed {
				list[i].Most = append(list[i].Most, measureNames[m])
			} else if s.amount(m) > 0 {
				indexOf[s] = len(list)
				list = append(list, s.burst(w.width, m))
			}
		}
	}
	return list
}

func (s *interval) burst(width time.Duration, measure int) Burst {
	return Burst{
		Window: width.Seconds(), Most: []string{measureNames[measure]},
		Time: s.from.time.Time(), FirstSeq: s.from.seq, LastSeq: s.to.seq - 1,
		Packets: s.amount(inPackets), Messages: s.amount(inMessages), WireBytes: s.amount(inBytes),
		Mbits:    float64(8*s.amount(inBytes)) / float64(width.Microseconds()), // A bit per µs is a Mbit/s.
		Repaired: s.to.repaired - s.from.repaired,
		Missing:  uint64(s.to.seq-s.from.seq) - s.amount(inMessages),
	}
}

func (f *burstFinder) notes(v *store.View) []string {
	notes := []string{}
	note := func(count uint64, format string) {
		if count > 0 {
			notes = append(notes, fmt.Sprintf(format, count))
		}
	}
	if isUntimed(v) {
		notes = append(notes, "An imported file had no arrival times. The figures describe a replay of it, not the venue's line.")
	}
	note(f.missing, "Lost or damaged messages: %d. They may hide a larger burst.")
	note(f.at.repaired, "Repaired messages: %d. They count only between two received packets, in the packets of the answer.")
	note(f.stepsBack, "Times that step back: %d. A step that is longer than a window divides a burst.")
	note(v.Info().Unsequenced, "Packets without a sequence number: %d. They are not counted.")
	note(f.windows[len(f.windows)-1].dropped, "Packets that were not tried as the start of a second: %d. Each is within 1 µs of one that was.")
	return notes
}

// NoteUntimed warns the user, through notef, if an import has made up some of the arrival times.
func NoteUntimed(v *store.View, notef func(format string, args ...any)) {
	if isUntimed(v) {
		notef("%v: an imported file had no arrival times, so the import has assigned them", v.Ref())
	}
}

// isUntimed reports whether an import has assigned some of the arrival times.
func isUntimed(v *store.View) bool {
	for f := range v.Files() {
		if slices.ContainsFunc(f.Notes.Imports, func(i store.Fill) bool { return i.Untimed }) {
			return true
		}
	}
	return false
}
