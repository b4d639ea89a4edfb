package importer

import (
	"hash/maphash"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// maxMarks bounds the marks of a channel that a repeated import recognizes.
const maxMarks = 1 << 23

// knownMarks counts the stored marks of a channel by their hash.
type knownMarks struct {
	counts   map[uint64]markCount
	unread   []*take // Their stored marks are not counted yet.
	overflow bool
}

// A markCount counts equal marks. A line may deliver several with the same time.
type markCount struct {
	stored, seen int32
	file         int32 // in which they were seen
}

var markSeed = maphash.MakeSeed()

// hash identifies a mark of t. A datagram is identified without its take and position,
// because the arbiter chooses these by what is stored already.
func (t *take) hash(m moldcast.Mark, groups []string) uint64 {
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
		key.datagram = maphash.Bytes(markSeed, m.Datagram)
		if int(m.Line) < len(groups) {
			key.line, key.group = 0, groups[m.Line]
		}
	}
	return maphash.Comparable(markSeed, key)
}

// Mark stores a mark unless it is stored already.
func (t *take) Mark(m moldcast.Mark) {
	t.used = true
	m.Line = t.line(m.Line)
	switch m.Kind {
	case moldcast.End:
		if end, _ := t.View().Ended(); end != m.Next && t.beginChange() == nil {
			t.Recording.Mark(m)
		}
		return
	case moldcast.Unsequenced:
		t.result.Unsequenced++
	default:
		t.result.Heartbeats++
	}
	c := t.channel
	c.marks.unread = slices.DeleteFunc(c.marks.unread, func(o *take) bool {
		needed := o == t || c.feed.Dated()
		if needed {
			o.check(o.countMarks())
		}
		return needed
	})
	hash := t.hash(m, t.View().Groups())
	n := c.marks.counts[hash]
	if file := c.im.current.number; n.file != file || len(m.Datagram) == 0 {
		n.file, n.seen = file, 0
	}
	n.seen++
	if n.seen > n.stored && t.beginChange() == nil {
		n.stored++
		t.Recording.Mark(m)
	}
	c.setCount(hash, n)
}

func (t *take) countMarks() error {
	for cursor, groups := t.View().Marks(0), t.View().Groups(); ; {
		m, err := cursor.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		hash := t.hash(m, groups)
		n := t.channel.marks.counts[hash]
		n.stored++
		t.channel.setCount(hash, n)
	}
}

func (c *channel) setCount(hash uint64, n markCount) {
	k := &c.marks
	if _, known := k.counts[hash]; known || len(k.counts) < maxMarks {
		k.counts[hash] = n
	} else if !k.overflow {
		k.overflow = true
		c.im.report.notef("channel %s has more than %d heartbeats and unsequenced packets, so a repeated import may store some twice", c.name, maxMarks)
	}
}
