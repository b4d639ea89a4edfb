package importer

import (
	"hash/maphash"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Importing a file again must add nothing. For messages, the sequence number ensures that. But control packets (heartbeats,
// ends and unsequenced packets) have no number of their own. So this file recognizes them by a hash, and counts them: if the
// recording has two equal ones, only the third one in a file is stored.

// maxControls bounds the control packets of a channel that a repeated import recognizes.
const maxControls = 1 << 23

// knownControls counts the stored control packets of a channel by their hash.
type knownControls struct {
	counts   map[uint64]controlCount
	unread   []*take // the takes whose stored control packets are not counted yet
	overflow bool    // maxControls was reached, and the report has a note
}

// A controlCount counts equal control packets. A line may deliver several with the same time.
type controlCount struct {
	stored, seen int32
	file         int32 // to which seen applies
}

var controlSeed = maphash.MakeSeed()

// hash identifies a control packet of t. A datagram is identified without its take and position,
// because the arbiter chooses these by what is stored already.
func (t *take) hash(m moldcast.ControlPacket, groups []string) uint64 {
	key := struct {
		take     *take
		next     moldcast.Seq
		stamp    moldcast.Stamp
		line     uint8
		group    string
		datagram uint64
	}{take: t, next: m.Next, stamp: m.Stamp, line: m.Line}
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
	t.used = true
	m.Line = t.ownLine(m.Line)
	switch m.Kind {
	case moldcast.End:
		end, _ := t.View().Ended()
		if end != m.Next && t.beginChange() == nil {
			t.storeControl(m)
		}
		if end != m.Next || !t.hasMissed(m) {
			return
		}
	case moldcast.Unsequenced:
		t.result.Unsequenced++
	default:
		t.result.Heartbeats++
	}
	c := t.channel
	c.controls.unread = slices.DeleteFunc(c.controls.unread, func(o *take) bool {
		needed := o == t || c.feed.Dated()
		if needed {
			o.failOn(o.countControls())
		}
		return needed
	})
	hash := t.hash(m, t.View().Groups())
	n := c.controls.counts[hash]
	if file := c.arbiter.File(); n.file != file || len(m.Datagram) == 0 {
		n.file, n.seen = file, 0
	}
	n.seen++
	if n.seen > n.stored && t.beginChange() == nil {
		n.stored++
		t.storeControl(m)
	}
	c.setCount(hash, n)
}

// hasMissed reports whether the capture of t was down when this repetition of its End of Session was sent. The packet is then
// worth storing, because it helps a verdict to link the next session.
func (t *take) hasMissed(end moldcast.ControlPacket) bool {
	return t.isOfCapture && !t.channel.file().lacksTimes && t.watched.Lacks(store.Times{From: end.Stamp, To: end.Stamp + 1})
}

// storeControl stores m. In a recording of a live capture, it also marks the control packets of this file as imported. They
// would otherwise pass for packets of the capture's lines, and an earlier time in a later file would look like a clock that
// was set back.
func (t *take) storeControl(m moldcast.ControlPacket) {
	if t.isOfCapture {
		if !t.contribution.hasControls() {
			t.AddControlImport(t.contribution.fill, store.Times{})
		}
		t.contribution.controls.Add(m.Stamp)
	}
	t.Recording.AddControl(m)
}

// countControls adds the stored control packets of t to the counts of its channel.
func (t *take) countControls() error {
	for cursor, groups := t.View().Controls(0), t.View().Groups(); ; {
		m, err := cursor.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		hash := t.hash(m, groups)
		n := t.channel.controls.counts[hash]
		n.stored++
		t.channel.setCount(hash, n)
	}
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
