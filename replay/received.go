package replay

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

const (
	// lineMargin extends the period of a recording on its lines. It covers what left no
	// trace in the recording, such as the last packets of a line that lags.
	lineMargin = moldcast.Stamp(time.Minute)

	// maxLineLag is how long a line may deliver a session after the next one has begun.
	maxLineLag = moldcast.Stamp(5 * time.Second)

	day = moldcast.Stamp(24 * time.Hour)
)

// The errors of AsReceived.
var (
	ErrNoCopies  = errors.New("the lines were not recorded for this period")
	ErrNoAddress = errors.New("a recorded line has no address")
)

// AsReceived replaces streams by the raw recordings of their lines A and B, cut to the
// same period. Each line goes to its address in Stream.Lines. The times of the result
// are not corrected, because a step of the clock may show on only one line.
// A stream that goes to its recorded groups may have more lines.
func AsReceived(a *store.Archive, streams []Stream) (lines []Stream, err error) {
	l := &lineFinder{archive: a, named: streams}
	for _, s := range streams {
		found, err := l.find(s)
		if err != nil {
			return nil, fmt.Errorf("%v: %w", s.View.Ref(), err)
		}
		for _, c := range found {
			c.Lines, err = s.addressOf(c.View)
			if err != nil {
				return nil, err
			}
			c.Session = c.View.Ref().Session
			c.uncorrected = true
			if i := slices.IndexFunc(lines, func(o Stream) bool { return o.View == c.View }); i < 0 {
				lines = append(lines, c)
			} else { // Units and consecutive sessions share their lines.
				r := &lines[i].Range
				r.First, r.Next = min(r.First, c.Range.First), max(r.Next, c.Range.Next)
			}
		}
	}
	return lines, nil
}

// addressOf returns where the copy of one line of s goes.
func (s *Stream) addressOf(lineCopy *store.View) ([]netip.AddrPort, error) {
	line := lineOf(lineCopy)
	switch {
	case s.recordedLines > 0:
		return recordedGroups(lineCopy)
	case line >= len(s.Lines):
		return nil, fmt.Errorf("%w: %v is line %s", ErrNoAddress, lineCopy.Ref(), moldcast.LineName(line))
	}
	return s.Lines[line : line+1], nil
}

func isRaw(v *store.View) bool { return v.Feed().Name == feed.Raw{}.Properties().Name }

type lineFinder struct {
	archive *store.Archive
	named   []Stream
}

// A period says which datagrams of a line belong to a recording. If a bound is the
// beginning of a session, the recording that ends there is set.
type period struct {
	from, to             moldcast.Stamp
	endsAtFrom, endsAtTo *store.View
}

// find returns the parts of the lines that belong to s.
func (l *lineFinder) find(s Stream) (found []Stream, err error) {
	p, err := l.periodOf(s)
	if err != nil {
		return nil, err
	}
	if isRaw(s.View) && !s.Range.Empty() {
		found = append(found, s)
	}
	for line := range uint32(max(2, s.recordedLines)) {
		channel := feed.Raw{}.Properties().Channel(s.View.Info().BaseChannel(), line+1)
		if isRaw(s.View) && slices.ContainsFunc(l.named, func(o Stream) bool { return o.View.Ref().Channel == channel }) {
			continue
		}
		views, err := l.viewsNear(channel, p.from, p.to)
		if err != nil {
			return nil, err
		}
		for _, v := range views {
			if !isRaw(v) || v.Feed().Unit != line+1 {
				continue
			}
			first, firstErr := cut(v, p.from, p.endsAtFrom)
			next, nextErr := cut(v, p.to, p.endsAtTo)
			if err := cmp.Or(firstErr, nextErr); err != nil {
				return nil, fmt.Errorf("%v: %w", v.Ref(), err)
			} else if first < next {
				found = append(found, Stream{View: v, Range: moldcast.Range{First: first, Next: next}})
			}
		}
	}
	if len(found) == 0 {
		return nil, ErrNoCopies
	}
	return found, nil
}

// viewsNear returns the recordings of a channel, except those that lie more than a day from a period.
func (l *lineFinder) viewsNear(channel string, from, to moldcast.Stamp) (views []*store.View, err error) {
	infos, err := l.archive.During(channel, from-day, to+day)
	if err != nil {
		return nil, err
	}
	for _, i := range infos {
		daysApart := i.FirstTime != nil && (moldcast.StampOf(*i.LastTime) < from-day || moldcast.StampOf(*i.FirstTime) > to+day)
		if i.Channel != channel || daysApart {
			continue
		}
		v, err := l.archive.View(i.Ref())
		if err != nil {
			return nil, err
		}
		views = append(views, v)
	}
	return views, nil
}

// periodOf returns the period of the range of s. An open side extends to the margin,
// or to the neighbouring recording of the channel.
func (l *lineFinder) periodOf(s Stream) (p period, err error) {
	first, last := packetSpan(s.View)
	views, err := l.viewsNear(s.View.Ref().Channel, first, last)
	if err != nil {
		return p, err
	}
	p = period{from: first - lineMargin, to: last + lineMargin}
	previousEnd := first - 2*lineMargin
	for _, v := range views {
		// Sessions that overlap for longer than a lag were sent side by side.
		switch begin, end := packetSpan(v); {
		case begin > first && begin > last-maxLineLag && begin < p.to:
			p.to, p.endsAtTo = begin, s.View
		case begin < first && end < first+maxLineLag && end > previousEnd:
			p.from, p.endsAtFrom = first, v
			previousEnd = end
		}
	}
	held, r := s.View.Extent(), s.Range
	if s.Since > p.from {
		p.from, p.endsAtFrom = s.Since, nil
	} else if s.Since == 0 && r.First > held.First {
		p.endsAtFrom = nil
		p.from, err = store.TimeOf(s.View, r.First)
	}
	if s.Until != 0 && s.Until < p.to {
		p.to, p.endsAtTo = s.Until, nil
	} else if s.Until == 0 && r.Next < held.Next {
		_, end := store.TimeSpan(s.View, r)
		p.to, p.endsAtTo = moldcast.StampOf(end)+1, nil
	}
	if errors.Is(err, io.EOF) {
		err = errors.New("the range has no stored message, so its time is unknown")
	}
	return p, err
}

// packetSpan returns the times of the first and the last packet, with or without
// messages. They are 0 if there is none. Unreadable control packets are ignored.
func packetSpan(v *store.View) (first, last moldcast.Stamp) {
	if v.Info().FirstTime != nil && !v.Extent().Empty() {
		begin, end := store.TimeSpan(v, v.Extent())
		first, last = moldcast.StampOf(begin), moldcast.StampOf(end)
	}
	controls := v.Controls(0)
	for m, err := controls.Next(); err == nil; m, err = controls.Next() {
		first = moldcast.MinNonZero(first, m.Stamp)
		last = max(last, m.Stamp)
	}
	return first, last
}

// cut returns the first datagram of a line at or after t. If the recording ended is
// set, it returns the one after the last that a lagging line has delivered of it.
func cut(line *store.View, t moldcast.Stamp, ended *store.View) (moldcast.Seq, error) {
	q, err := store.RecordedSeqAt(line, 0, t)
	if err != nil || ended == nil || isRaw(ended) {
		return q, err
	}
	framing, err := feed.Of(ended.Feed())
	if err != nil {
		return q, err
	}
	var packet feed.Packet
	for c := line.Cursor(q); ; {
		p, err := c.Next()
		if err != nil || p.Time >= t+maxLineLag {
			return q, nil // The replay reports a hole or an error.
		}
		if framing.Parse(p.Msgs.Next(), &packet) == nil && belongs(&packet, ended) {
			q = p.First + 1
		}
	}
}

// belongs reports whether p is one of the last packets of a recording. The next take
// may have the same name, so the numbers and the messages decide.
func belongs(p *feed.Packet, v *store.View) bool {
	otherSession := p.Session != (moldcast.Session{}) && p.Session != v.Ref().Session
	if p.Unit != v.Feed().Unit || otherSession || p.First == 0 {
		return false
	}
	head := v.Extent().Next
	if p.Kind != moldcast.Data {
		return head > 1 && (p.First == head || p.First == feed.OnWire(head))
	}
	c, _ := compare.Messages(v, p.First, p.Msgs, true)
	return c.Same > 0 && c.Different == 0 && !p.Reset
}
