package inspect

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// Offset is the arrival time of messages minus the time that the venue has put into them. A small one is the delay of the
// network, and a large one shows that a clock is wrong.
//
// It is sampled at the beginning, in the middle and at the end of a recording or a range. Each place gives the median of
// its packets, and the fields describe those medians.
type Offset struct {
	Median float64 `json:"median_seconds"`
	Least  float64 `json:"min_seconds"`
	Most   float64 `json:"max_seconds"`
}

// OffsetOf returns the offset of a whole recording, or nil if the sampled packets do not have both times.
func OffsetOf(v *store.View) (*Offset, error) { return OffsetIn(v, storedRange(v)) }

// OffsetIn is OffsetOf for some messages.
func OffsetIn(v *store.View, in moldcast.Range) (*Offset, error) {
	s, err := sampleOf(v, in)
	if err != nil {
		return nil, err
	}
	clock := venueClock{feed: v.Feed().Name}
	clock.protocol, clock.calendar = s.detect(v.Feed())
	var medians []float64
	for _, pieces := range s { // Each of the three places has some packets.
		var offsets []float64
		for _, p := range moldcast.Below(pieces, in.Next) {
			// The last message of a packet has waited least for the packet to be sent. A repaired packet was filled in
			// later, and has no real arrival time.
			_, last := p.Msgs.Split(p.Msgs.Len() - 1)
			if sent := clock.timeOf(&p, last.Next()); sent > 0 && p.Flags&moldcast.Repaired == 0 {
				offsets = append(offsets, p.Time.Time().Sub(sent.Time()).Seconds())
			}
		}
		if len(offsets) > 0 {
			medians = append(medians, median(offsets))
		}
	}
	if len(medians) == 0 {
		return nil, nil
	}
	return &Offset{median(medians), slices.Min(medians), slices.Max(medians)}, nil
}

// A venueClock finds the venue's time of single messages.
type venueClock struct {
	feed     string
	protocol *fields.Protocol // may be nil
	calendar fields.Calendar  // gives the date to a time of day
}

// timeOf returns the venue's time of a message, or 0 if there is none. If the protocol has times in its messages, it uses
// those instead of the time in the packet's header, as the exported tables do.
func (c *venueClock) timeOf(p *moldcast.Piece, msg []byte) moldcast.Stamp {
	if c.protocol == nil || !c.protocol.Timed {
		return feed.SendTime(c.feed, p.Msgs, p.Header)
	}
	if own, ok := c.protocol.Time(msg, p.Time, &c.calendar); ok {
		return own
	}
	return 0
}

func median(values []float64) float64 {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

// String returns a text such as "arrival times are 37.001s ahead of the venue's clock".
func (o Offset) String() string {
	const steadyWithin = 1 // second; a venue may send the first messages of a day that late
	if o.Most-o.Least > steadyWithin {
		return fmt.Sprintf("arrival times are %s the venue's clock in one part, and %s it in another", describeOffset(o.Least), describeOffset(o.Most))
	}
	return fmt.Sprintf("arrival times are %s the venue's clock", describeOffset(o.Median))
}

func describeOffset(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second)).Round(time.Microsecond)
	switch {
	case d > 0:
		return fmt.Sprint(d, " ahead of")
	case d < 0:
		return fmt.Sprint(d.Abs(), " behind")
	}
	return "equal to"
}
