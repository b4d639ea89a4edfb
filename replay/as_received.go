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
	"github.com/moldtape/moldtape/store/span"
)

// This file implements `replay --as-received`, which tests a receiver's line arbitration with a real day.
//
// A normal recording is the merged result of all lines. With record_lines, a capture also stores each line as a raw
// recording: every datagram as it arrived, with that line's own losses and delays. A raw recording knows nothing of
// sessions or of the venue's sequence numbers: it numbers its datagrams, and stores each as one message. So the part of it
// that belongs to a stream (a recording that the user has selected for the replay) is found by time.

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

// AsReceived replaces streams by the raw recordings of their lines A and B, cut to the same period. Each line goes to its
// address in Stream.Lines. A stream that goes to its recorded groups may have more than two lines.
//
// The times of the result are not corrected, because a step of the clock may show on only one line.
func AsReceived(a *store.Archive, streams []Stream) (lines []Stream, err error) {
	l := &lineFinder{archive: a, replayed: streams}
	for _, s := range streams {
		found, err := l.find(s)
		if err != nil {
			return nil, fmt.Errorf("%v: %w", s.View.Ref(), err)
		}
		for _, line := range found {
			line.Lines, err = s.addressOf(line.View)
			if err != nil {
				return nil, err
			}
			line.Session = line.View.Ref().Session
			line.uncorrected = true
			if i := slices.IndexFunc(lines, func(o Stream) bool { return o.View == line.View }); i < 0 {
				lines = append(lines, line)
			} else { // Several streams, such as consecutive sessions, came on this line. It is sent once, for all their ranges.
				r := &lines[i].Range
				r.First, r.Next = min(r.First, line.Range.First), max(r.Next, line.Range.Next)
			}
		}
	}
	return lines, nil
}

// addressOf returns the addresses to which the raw recording of one line of s goes.
func (s *Stream) addressOf(raw *store.View) ([]netip.AddrPort, error) {
	line := lineOf(raw)                         // 0 is A
	goesToRecordedGroups := s.recordedLines > 0 // The number of recorded lines is set only for such a stream.
	switch {
	case goesToRecordedGroups:
		return recordedGroups(raw)
	case line >= len(s.Lines):
		return nil, fmt.Errorf("%w: %v is line %s", ErrNoAddress, raw.Ref(), moldcast.LineName(line))
	}
	return s.Lines[line : line+1], nil
}

// isRaw reports whether a recording holds whole datagrams, which were not parsed.
func isRaw(v *store.View) bool { return v.Feed().Name == feed.Raw{}.Properties().Name }

// A lineFinder finds the raw recordings of the lines of a stream.
type lineFinder struct {
	archive  *store.Archive
	replayed []Stream // all streams that the user has selected
}

// A period says which datagrams of a line belong to a recording: those from the time from, and before to.
//
// Where one session follows another, the time is not enough, because a slow line still delivers the old session after the
// new one has begun. At such a bound, endsAtFrom or endsAtTo is the recording that ends there; see cutPoint.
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
	if isRaw(s.View) && !s.Range.Empty() { // The user has selected a line itself.
		found = append(found, s)
	}
	for line := range uint32(max(2, s.recordedLines)) {
		unit := line + 1 // Line A is stored as unit 1 of the channel, and line B as unit 2.
		channel := feed.Raw{}.Properties().Channel(s.View.Info().BaseChannel(), unit)
		// If the user has selected this line too, it gets its own call of find.
		if isRaw(s.View) && slices.ContainsFunc(l.replayed, func(o Stream) bool { return o.View.Ref().Channel == channel }) {
			continue
		}
		views, err := l.viewsNear(channel, p.from, p.to)
		if err != nil {
			return nil, err
		}
		for _, v := range views {
			if !isRaw(v) || v.Feed().Unit != unit {
				continue
			}
			first, firstErr := cutPoint(v, p.from, p.endsAtFrom)
			next, nextErr := cutPoint(v, p.to, p.endsAtTo)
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
	// OwnLines checks the recordings against only their own lines of the audit log, which stays cheap in a large archive.
	near, err := l.archive.Load(store.Query{Channel: channel, From: from - day, To: to + day, Check: store.OwnLines})
	if err != nil {
		return nil, err
	}
	for _, v := range near.Views {
		i := v.Info()
		daysApart := i.FirstTime != nil && (moldcast.StampOf(*i.LastTime) < from-day || moldcast.StampOf(*i.FirstTime) > to+day)
		if i.Channel != channel || daysApart {
			continue
		}
		if err := v.Refresh(); err != nil { // Load includes unreadable recordings, and does not report their errors.
			return nil, err
		}
		views = append(views, v)
	}
	return views, nil
}

// periodOf returns the period of the selected range of s. If the selection reaches the beginning or the end of the
// recording, the period extends by lineMargin on that side, but not into the neighbouring recording of the channel.
func (l *lineFinder) periodOf(s Stream) (p period, err error) {
	first, last := packetSpan(s.View)
	views, err := l.viewsNear(s.View.Ref().Channel, first, last)
	if err != nil {
		return p, err
	}
	p = period{from: first - lineMargin, to: last + lineMargin}
	previousEnd := first - 2*lineMargin // the latest end of an earlier recording; one that ended before this time does not matter
	for _, v := range views {
		// A recording that overlaps ours for longer than maxLineLag was sent alongside it, and so does not bound the period.
		begin, end := packetSpan(v)
		follows := begin > first && begin > last-maxLineLag
		precedes := begin < first && end < first+maxLineLag
		switch {
		case follows && begin < p.to:
			p.to, p.endsAtTo = begin, s.View
		case precedes && end > previousEnd:
			p.from, p.endsAtFrom = first, v
			previousEnd = end
		}
	}
	// The user's selection, by time or by number, narrows the period. Since and Until are 0 unless it is by time.
	held, r := s.View.Extent(), s.Range
	if s.Since > p.from {
		p.from, p.endsAtFrom = s.Since, nil
	} else if s.Since == 0 && r.First > held.First {
		p.endsAtFrom = nil
		p.from, err = span.TimeOf(s.View, r.First)
	}
	if s.Until != 0 && s.Until < p.to {
		p.to, p.endsAtTo = s.Until, nil
	} else if s.Until == 0 && r.Next < held.Next {
		end := span.LastTime(s.View, r)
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
		begin, end := span.TimeSpan(v, v.Extent())
		first, last = moldcast.StampOf(begin), moldcast.StampOf(end)
	}
	controls := v.Controls(0)
	for m, err := controls.Next(); err == nil; m, err = controls.Next() {
		first = moldcast.MinNonZero(first, m.Stamp)
		last = max(last, m.Stamp)
	}
	return first, last
}

// cutPoint returns the number of the first datagram of a line at or after t. If ended is not nil, that recording has ended
// at t, but the line may still deliver its packets for up to maxLineLag. The result then lies behind the last of them.
func cutPoint(line *store.View, t moldcast.Stamp, ended *store.View) (moldcast.Seq, error) {
	q, err := span.RecordedSeqAt(line, 0, t)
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
			return q, nil // If err is a hole or a failure, the replay reports it when it gets there.
		}
		if framing.Parse(p.Msgs.Next(), &packet) == nil && belongs(&packet, ended) {
			q = p.First + 1
		}
	}
}

// belongs reports whether p is one of the last packets of a recording. After a restart of the sender, the next recording
// may have the same session name, so the sequence numbers and the messages are compared too.
func belongs(p *feed.Packet, v *store.View) bool {
	otherSession := p.Session != (moldcast.Session{}) && p.Session != v.Ref().Session
	isUnnumbered := p.First == 0
	if p.Unit != v.Feed().Unit || otherSession || isUnnumbered {
		return false
	}
	head := v.Extent().Next
	if p.Kind != moldcast.Data {
		// A heartbeat or an end carries the number after the last message, which some feeds wrap to 32 bits (OnWire). The
		// number 1 proves nothing, because the next session begins with it too.
		return head > 1 && (p.First == head || p.First == feed.OnWire(head))
	}
	const mayReadDisk = true
	c, _ := compare.Messages(v, p.First, p.Msgs, mayReadDisk)
	return c.Same > 0 && c.Different == 0 && !p.Reset // A sequence reset begins the next recording.
}
