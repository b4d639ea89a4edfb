package importer

import (
	"hash/maphash"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Importing a file again must add nothing. For messages, the sequence number ensures that. But control packets (heartbeats,
// ends and unsequenced packets) have no number of their own. So this file recognizes them by a hash, and counts them: if the
// recording has two equal ones, only the third one in a file is stored.
//
// A take is a recording to which the import adds. All takes of a channel share the counts in channel.controls. Before each
// change of a take, beginChange names the current file in the audit log, and makes t.contribution the summary of what that file
// has added. failOn ends the whole import if it gets an error.

// maxControls bounds the control packets of a channel that a repeated import recognizes.
const maxControls = 1 << 23

// knownControls counts the stored control packets of a channel by their hash.
type knownControls struct {
	counts    map[uint64]controlCount
	uncounted []*take // the takes (recordings) whose stored control packets are not counted yet
	overflow  bool    // maxControls was reached, and the report has a note
}

// A controlCount counts equal control packets. A line may deliver several with the same time.
type controlCount struct {
	stored int32 // in the recording
	seen   int32 // so far in the file
	file   int32 // the number of the file to which seen applies
}

var controlSeed = maphash.MakeSeed()

// hash identifies a control packet of t. groups are the addresses of t's lines. If the whole datagram is kept, its bytes and its
// group identify it, without its take and position, because those depend on what was stored before it.
func (t *take) hash(m moldcast.ControlPacket, groups []string) uint64 {
	key := struct {
		take     *take
		next     moldcast.Seq
		stamp    moldcast.Stamp
		line     uint8
		group    string
		datagram uint64
	}{take: t, next: m.Next, stamp: m.Stamp, line: m.Line}
	if m.Kind == moldcast.Stray { // Its copy on another line or in another file is the same stray, but two days may begin alike.
		return maphash.Bytes(controlSeed, m.Datagram) + uint64(m.Next) + uint64(m.Stamp/day)<<40
	}
	if len(m.Datagram) > 0 {
		key.take, key.next = nil, 0
		key.datagram = maphash.Bytes(controlSeed, m.Datagram)
		if int(m.Line) < len(groups) {
			key.line, key.group = 0, groups[m.Line]
		}
	}
	return maphash.Comparable(controlSeed, key)
}

// AddControl stores a control packet unless it is stored already.
func (t *take) AddControl(m moldcast.ControlPacket) {
	t.isUsed = true
	m.Line = t.ownLine(m.Line) // The recording may number its lines differently from this import.
	switch m.Kind {
	case moldcast.End:
		// A new end is always stored. A repetition is stored only if the capture has missed it, and is then counted below.
		end, _ := t.View().Ended()
		isNewEnd := end != m.Next
		if isNewEnd && t.beginChange() == nil {
			t.storeControl(m)
		}
		if isNewEnd || !t.wasDownAt(m) {
			return
		}
	case moldcast.Unsequenced:
		t.result.Unsequenced++
	case moldcast.Heartbeat:
		t.result.Heartbeats++
	}
	c := t.channel
	// Count the stored packets of each take that may hold m. In a feed without session names (Dated), that is any take.
	c.controls.uncounted = slices.DeleteFunc(c.controls.uncounted, func(o *take) bool {
		needed := o == t || c.feed.Dated() || m.Kind == moldcast.Stray
		if needed {
			o.failOn(o.countControls())
		}
		return needed
	})
	hash := t.hash(m, t.View().Groups())
	n := c.controls.counts[hash]
	// Each file counts from 0. Packets without a datagram cannot be distinguished, so only one of them is stored. The same holds for strays.
	if file := c.arbiter.File(); n.file != file || len(m.Datagram) == 0 || m.Kind == moldcast.Stray {
		n.file, n.seen = file, 0
	}
	n.seen++
	if n.seen > n.stored && t.beginChange() == nil {
		n.stored++
		t.storeControl(m)
	}
	c.setCount(hash, n)
}

// wasDownAt reports whether the capture of t was down when this repetition of its End of Session was sent. The packet is then
// worth storing, because it helps `verify` to show that nothing was missed before the next session.
func (t *take) wasDownAt(end moldcast.ControlPacket) bool {
	return t.isOfCapture && !t.channel.file().lacksTimes && t.captureTimes.Lacks(store.Times{From: end.Stamp, To: end.Stamp + 1})
}

// storeControl stores m. In a recording of a live capture, it also marks the control packets of this file as imported. They
// would otherwise pass for packets of the capture's lines, and an earlier time in a later file would look like a clock that
// was set back.
func (t *take) storeControl(m moldcast.ControlPacket) {
	if t.isOfCapture && m.Kind != moldcast.Stray {
		if !t.contribution.hasControls() {
			t.AddControlImport(t.contribution.fill, store.Times{}) // The times follow when the file has ended.
		}
		t.contribution.controls.Add(m.Stamp)
	}
	t.Recording.AddControl(m)
}

// countControls adds the stored control packets and strays of t to the counts of its channel.
func (t *take) countControls() error {
	v := t.View()
	groups := v.Groups()
	for _, cursor := range []*store.ControlCursor{v.Controls(0), v.Strays()} {
		for m, err := range cursor.All {
			if err != nil {
				return err
			}
			hash := t.hash(m, groups)
			n := t.channel.controls.counts[hash]
			n.stored++
			t.channel.setCount(hash, n)
		}
	}
	return nil
}

func (c *channel) setCount(hash uint64, n controlCount) {
	k := &c.controls
	if _, known := k.counts[hash]; known || len(k.counts) < maxControls {
		k.counts[hash] = n
	} else if !k.overflow {
		k.overflow = true
		c.im.report.notef("channel %s has more than %d heartbeats and unsequenced packets, so a repeated import may store some twice", c.name, maxControls)
	}
}
