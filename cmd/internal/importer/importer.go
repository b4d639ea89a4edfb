// Package importer writes the packets of files into an archive. An arbiter for
// each channel judges them as in a capture, with the times of the file as its
// clock. Every message is stored, found to be stored already, or reported.
package importer

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/store"
)

const (
	pollEvery   = 25 * time.Millisecond
	untimedStep = 100 * time.Microsecond // between the packets of a file without times
	maxStep     = 24 * time.Hour         // keeps damaged times from overflowing the clock
	maxRewind   = time.Minute            // A line that goes further back in time begins another file.
)

// Config configures an Importer. All fields are required.
type Config struct {
	// Open opens the archive. It is called for the first packet.
	Open func() (*store.Archive, error)

	// Refused reports a packet of the current file whose messages were not stored.
	Refused func(at *arbiter.Origin, reason string)

	Log *slog.Logger
}

// Importer is one import. It is not safe for concurrent use.
type Importer struct {
	cfg      Config
	archive  *store.Archive
	channels []*Channel
	takes    []*take // in the order in which they were opened
	byRef    map[store.Ref]*take
	err      error // the first failure of the archive; it ends the import
}

// New returns an Importer. The caller must call Finish.
func New(cfg Config) *Importer { return &Importer{cfg: cfg, byRef: map[store.Ref]*take{}} }

// fail keeps the first error, and returns it.
func (im *Importer) fail(err error) error {
	if im.err == nil {
		im.err = err
	}
	return im.err
}

// Channel receives the packets of one channel.
type Channel struct {
	im      *Importer
	name    string
	arbiter *arbiter.Arbiter
	groups  []string // of the lines

	now, nextPoll moldcast.Instant
	latest        moldcast.Stamp                      // in this file
	lastOnLine    [moldcast.AnswerLine]moldcast.Stamp // in this file
}

// Channel finds or adds a channel.
func (im *Importer) Channel(name string) *Channel {
	if i := slices.IndexFunc(im.channels, func(c *Channel) bool { return c.name == name }); i >= 0 {
		return im.channels[i]
	}
	c := &Channel{im: im, name: name, now: 1}
	c.arbiter = arbiter.New(arbiter.Config{
		Offline: true, KeepOpen: true, Gap: gap.Config{Budget: gap.Forever},
		Refused: func(r arbiter.Recording, p *arbiter.Packet) { r.(*take).refuse(p) },
	}, sink{c})
	im.channels = append(im.channels, c)
	return c
}

// Line returns the number of the line with that group and port.
func (c *Channel) Line(group string) uint8 { return lineIn(&c.groups, group) }

// lineIn finds or adds a group. Groups beyond the highest line share its number.
func lineIn(groups *[]string, group string) uint8 {
	if i := slices.Index(*groups, group); i >= 0 {
		return uint8(i)
	}
	if len(*groups) < moldcast.AnswerLine {
		*groups = append(*groups, group)
	}
	return uint8(len(*groups) - 1)
}

// Add imports a packet, which must have an Origin. An error ends the import.
func (c *Channel) Add(p *arbiter.Packet) error {
	if p.Origin.Untimed {
		c.advance(untimedStep)
	} else {
		if time.Duration(c.lastOnLine[p.Line]-p.Stamp) > maxRewind {
			c.endFile()
		}
		c.advance(time.Duration(p.Stamp - cmp.Or(c.latest, p.Stamp)))
		c.latest, c.lastOnLine[p.Line] = max(c.latest, p.Stamp), p.Stamp
	}
	c.arbiter.Offer(c.now, p)
	return c.im.err
}

// AddAnswer is Add for the answer of a request server.
func (c *Channel) AddAnswer(p *arbiter.Packet) error {
	c.arbiter.Repair(c.now, &arbiter.Answer{Packet: *p, Source: gap.Live})
	return c.im.err
}

func (c *Channel) advance(step time.Duration) {
	// Each packet has its own instant, so that the arbiter sees their order.
	if c.now = c.now.Add(min(max(step, 1), maxStep)); c.now >= c.nextPoll {
		c.nextPoll = c.now.Add(pollEvery)
		c.arbiter.Poll(c.now)
	}
}

func (c *Channel) endFile() {
	c.arbiter.Close(c.now)
	c.now, c.latest = c.now.Add(c.arbiter.Silence()), 0
	clear(c.lastOnLine[:])
	if n := c.arbiter.Counters.QueueDropped; n > 0 {
		c.im.fail(fmt.Errorf("channel %s: %d messages could not be assigned to a take; import each group alone with --filter", c.name, n))
	}
}

// EndFile decides about the packets that still wait. The next file is then judged
// as it would be in an import of its own. An error ends the import.
func (im *Importer) EndFile() error {
	for _, c := range im.channels {
		c.endFile()
	}
	return im.err
}

// Finish follows the last EndFile. It makes all recordings durable, calls seal
// and closes the archive. The results are valid with an error too.
func (im *Importer) Finish(seal func(*store.Archive) error) (results []Result, err error) {
	if im.archive == nil {
		return nil, nil
	}
	for _, t := range im.takes {
		if err = cmp.Or(err, t.finish()); t.used {
			results = append(results, t.result)
		}
	}
	if err == nil {
		err = seal(im.archive)
	}
	return results, cmp.Or(err, im.archive.Close())
}
