package importer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// This file is the dry run. It reads the files like an import, but only counts each packet, and so reports what the files hold.
// It also checks a spec, which is a packet format that the user has described in the configuration.
//
// A channel gets the packets of the lines of one feed, and counts them in the map contents of its importer (c.im). At the end,
// addContents copies that map into the Report, which the user sees.

// Content is what the files hold of one session, or of one UTC day in a feed without session names.
type Content struct {
	Channel   string       `json:"channel"`
	Session   string       `json:"session"`
	Feed      string       `json:"feed"`
	Groups    []string     `json:"groups"`
	Packets   uint64       `json:"packets"`   // of all lines
	FirstSeq  moldcast.Seq `json:"first_seq"` // This and the next two are 0 if no message has a number.
	LastSeq   moldcast.Seq `json:"last_seq"`
	Missing   uint64       `json:"missing"` // numbers between them that no line has
	FirstTime time.Time    `json:"first_time"`
	LastTime  time.Time    `json:"last_time"`

	numbers  moldcast.Set   // the sequence numbers that any line has carried
	from, to moldcast.Stamp // become FirstTime and LastTime

	// These show whether the spec of a feed finds the numbers.
	isOfSpec  bool                 // the user has given the spec; the import has not detected it
	next      map[int]moldcast.Seq // the expected number on each line
	jumps     uint64               // packets that do not continue their line
	firstJump jump
}

// A jump is a packet that does not have the expected number of its line.
type jump struct {
	frame     int64
	got, want moldcast.Seq
}

type contentKey struct {
	channel *channel
	id      arbiter.ID
	day     moldcast.Stamp // the number of the UTC day in a feed without session names, or else 0
}

// count adds p to the contents.
func (c *channel) count(p *merge.Packet) {
	key := contentKey{channel: c, id: positionOf(p).id}
	if c.feed.Dated() {
		key.day = p.Stamp / day
	}
	x := c.im.contents[key]
	if x == nil {
		x = &Content{Channel: c.feed.Channel(c.name, p.Unit), Session: c.sessionOf(p).String(), Feed: c.feed.FullName(), from: p.Stamp}
		x.Groups = append([]string{}, c.groups...)
		x.isOfSpec = c.feed.Spec != "" && !slices.ContainsFunc(c.groups, c.im.isRecognized)
		x.next = map[int]moldcast.Seq{}
		c.im.contents[key] = x
	}
	x.Packets++
	x.from = min(x.from, p.Stamp)
	x.to = max(x.to, p.Stamp)
	if p.First == 0 { // The packet has no sequence number.
		return
	}
	x.numbers.Add(p.Range())
	if want := x.next[p.Line]; want != 0 && p.First != want {
		x.jumps++
		if x.jumps == 1 {
			x.firstJump = jump{p.Origin.Frame, p.First, want}
		}
	}
	x.next[p.Line] = p.Range().Next
}

// noteFit reports whether the numbers that a spec has found continue each other. A spec that reads the wrong field often
// parses without an error, so only its numbers reveal the mistake.
func (r *Report) noteFit(x *Content) {
	name := x.Channel + "/" + x.Session
	where := fmt.Sprintf("%d of %d packets do not continue the numbers of their line; the first is frame %d, with %d in place of %d",
		x.jumps, x.Packets, x.firstJump.frame, x.firstJump.got, x.firstJump.want)
	switch {
	case x.jumps == 0:
		r.notef("%s: the framing %s fits: each of %d packets continues the numbers of its line", name, x.Feed, x.Packets)
	case 2*x.jumps > x.Packets: // Losses would not explain jumps in most packets.
		r.faultf("", "%s: the framing %s does not fit: %s; check order, sequence and numbers", name, x.Feed, where)
	default:
		r.notef("%s: %s; unless the file has a loss, a restart or a loop there, check numbers and the heartbeat of the framing %s", name, where, x.Feed)
	}
}

// addContents completes the contents, and lists them by name.
func (r *Report) addContents(contents map[contentKey]*Content) {
	for _, x := range contents {
		if all := x.numbers.Bounds(); !all.Empty() {
			x.FirstSeq = all.First
			x.LastSeq = all.Next - 1
			x.Missing = all.Len() - x.numbers.Count()
			r.Holes += x.numbers.Len() - 1 // Len counts ranges, and a hole lies between each two.
		}
		x.FirstTime = x.from.Time().UTC()
		x.LastTime = x.to.Time().UTC()
		r.Contents = append(r.Contents, x)
	}
	slices.SortFunc(r.Contents, func(a, b *Content) int {
		return cmp.Or(cmp.Compare(a.Channel, b.Channel), cmp.Compare(a.Session, b.Session))
	})
	for _, x := range r.Contents {
		if x.isOfSpec {
			r.noteFit(x)
		}
	}
}
