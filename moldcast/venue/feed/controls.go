package feed

import (
	"bytes"
	"errors"
	"io"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A control packet uses no sequence number: a heartbeat is one. A recording stores each message once, but the control
// packets of every line (each copy of the feed, such as A and B). A replay or an export must send them once, and between
// the right messages. This file removes the copies and restores that order.
//
// Without numbers, a copy looks like a repeat, because an idle venue sends the same heartbeat again and again. So equal
// packets are counted for each line, and the highest count wins:
//
//	line A  H   H       H
//	line B    H   H   H   H
//	result  H   H     H H
//
// Each control packet has a position, Next, which is the sequence of the message that follows it, and an arrival time,
// Stamp. The first of its copies that is read is called the original.

const (
	controlWindow = 4096                            // control packets that are searched for an original
	maxAhead      = controlWindow / 4               // control packets that one line may be read ahead of another
	maxLag        = moldcast.Stamp(5 * time.Second) // the most by which a copy may arrive after its original
)

// ControlCursor returns control packets in order of arrival, and then io.EOF. Their datagrams
// must stay valid. A *store.ControlCursor is one.
type ControlCursor interface {
	Next() (moldcast.ControlPacket, error)
}

// Controls yields the control packets that a venue has sent, from those that were stored for all lines. It reads ahead into
// a window, in which it matches each packet with its copies from the other lines. It drops those copies, and keeps the
// repeats of one line.
//
// The caller walks through the pieces (the stored packets with messages). It calls Before for each piece, and Rest at the
// end.
type Controls struct {
	lines  []*lineControls    // those that are not at their end
	leader *lineControls      // the line that was read last
	ahead  int                // control packets that were read since the last copy was found
	window []heldControl      // in the order in which they were sent, as far as that is known
	lag    [64]moldcast.Stamp // how far each line is behind, as its newest copy of an unsequenced packet has shown

	// If a piece has a sequence below lowest and a time below earliest, no control packet is due before it. Before can
	// then return without a search.
	lowest   moldcast.Seq
	earliest moldcast.Stamp
}

// A heldControl is a control packet in the window.
type heldControl struct {
	moldcast.ControlPacket
	lines  uint64         // a bit for each line that has delivered it
	sentAt moldcast.Stamp // Stamp without the lag of its line
}

// couldBeCopiedAs reports whether k may be the same packet on another line. A datagram
// identifies it, because the lines may have stored it at different positions.
func (o *heldControl) couldBeCopiedAs(k *moldcast.ControlPacket) bool {
	if o.Kind != k.Kind || k.Stamp-o.Stamp > maxLag {
		return false
	}
	return (o.Next == k.Next || len(k.Datagram) > 0) && bytes.Equal(o.Datagram, k.Datagram)
}

// lineControls reads the control packets of one line. Its cursor returns those of all lines, so it skips the others.
// The reader of the last line also takes those of any higher line.
type lineControls struct {
	src            ControlCursor
	line, lastLine uint8
	head           moldcast.ControlPacket // the next one, which is not in the window yet
	isRead         bool                   // head is valid
}

// NewControls returns the Controls of a recording with so many lines. It opens a cursor for
// each line, because the copy of a control packet may be stored any distance after it.
func NewControls(lines int, open func() ControlCursor) *Controls {
	const maxCursors = 16
	m, last := new(Controls), uint8(min(max(lines, 1), maxCursors)-1)
	for line := range last + 1 {
		m.lines = append(m.lines, &lineControls{src: open(), line: line, lastLine: last})
	}
	return m
}

// Before removes and returns the next control packet that goes before a piece, which has the
// sequence first and the recorded time t. Call it until ok is false.
//
// The sequence decides, and the time serves only to recognise a control packet whose sequence is wrong. So a caller that
// needs rising times must itself limit the Stamp to the times of the neighbouring pieces.
func (m *Controls) Before(first moldcast.Seq, t moldcast.Stamp) (control moldcast.ControlPacket, ok bool, err error) {
	if first < m.lowest && t < m.earliest {
		return control, false, nil
	}
	if err := m.fill(); err != nil {
		return control, false, err
	}
	m.lowest, m.earliest = math.MaxUint64, math.MaxInt64
	for i := range m.window {
		switch k := &m.window[i]; {
		case k.Next > first: // It belongs after the piece.
			m.lowest = min(m.lowest, k.Next)
		case i > 0 && k.Stamp-maxLag > t: // It arrived long after the piece, so its sequence is wrong.
			m.earliest = min(m.earliest, k.Stamp-maxLag)
		default:
			// k is due. But if the oldest control packet has waited much longer, its sequence is wrong, and it goes first.
			if k.Stamp-maxLag > m.window[0].Stamp {
				i = 0
			}
			control = m.window[i].ControlPacket
			copy(m.window[1:], m.window[:i]) // Closing the gap from the front moves little, because i is usually small.
			m.window = m.window[1:]
			m.lowest = 0 // The search has not seen the whole window, so the next call must search again.
			return control, true, nil
		}
	}
	return control, false, nil
}

// Rest removes and returns the next control packet after the last piece.
func (m *Controls) Rest() (control moldcast.ControlPacket, ok bool, err error) {
	return m.Before(math.MaxUint64, math.MaxInt64)
}

// Fit returns how many leading messages of p go before the next control packet. Only a repaired piece (one that was
// resent on request) can span one, because it need not match a packet of the venue.
// Call it when Before has returned all control packets before p.
func (m *Controls) Fit(p *moldcast.Piece) int {
	if p.Flags&moldcast.Repaired != 0 && p.First < m.lowest && m.lowest < p.Range().Next {
		return int(m.lowest - p.First)
	}
	return p.Msgs.Len()
}

// fill reads control packets until the window is full or all lines have ended.
func (m *Controls) fill() error {
	for len(m.window) < controlWindow {
		l, err := m.nextLine()
		if l == nil {
			return err
		}
		l.isRead = false
		m.add(l.head)
	}
	return nil
}

// nextLine returns the line whose next control packet was sent first, or nil at the end.
func (m *Controls) nextLine() (next *lineControls, err error) {
	for i, l := range slices.Backward(m.lines) {
		for !l.isRead && err == nil {
			l.head, err = l.src.Next()
			l.isRead = err == nil && min(l.head.Line, l.lastLine) == l.line
		}
		if errors.Is(err, io.EOF) {
			m.lines = slices.Delete(m.lines, i, i+1)
			err = nil
		} else if err != nil {
			return nil, err
		} else if next == nil || m.sent(l) <= m.sent(next) {
			next = l
		}
	}
	// In a burst, one line could fill the window before the first copy from a slow line is read. That line's lag would
	// stay unknown, and its copies would miss their originals. So after a long stretch without a copy, the lines take turns.
	m.ahead++
	if m.ahead > maxAhead && next == m.leader {
		mayHaveCopies := func(l *lineControls) bool { return l != next && m.sent(l)-m.sent(next) <= maxLag }
		if i := slices.IndexFunc(m.lines, mayHaveCopies); i >= 0 {
			next = m.lines[i]
		}
	}
	m.leader = next
	return next, nil
}

// sent estimates when the next control packet of a line was sent: its arrival without the lag of that line.
func (m *Controls) sent(l *lineControls) moldcast.Stamp { return l.head.Stamp - m.lag[l.head.Line%64] }

// add inserts k into the window. If k is a copy of a packet there, it only notes that k's line has delivered that too.
func (m *Controls) add(k moldcast.ControlPacket) {
	line, lag := uint64(1)<<(k.Line%64), &m.lag[k.Line%64]
	at := m.original(k, line)
	if at < 0 {
		// k is new. It goes before the packets that were sent later, but never before one of its own line.
		at = len(m.window)
		for at > 0 && m.window[at-1].lines&line == 0 && m.window[at-1].sentAt > k.Stamp-*lag {
			at--
		}
		m.window = slices.Insert(m.window, at, heldControl{k, line, k.Stamp - *lag})
		return
	}
	first := &m.window[at]
	m.ahead = 0
	if k.Kind == moldcast.Unsequenced { // A heartbeat cannot show the lag, because equal ones may be a whole interval apart.
		*lag = k.Stamp - first.sentAt
	}
	first.lines |= line
	if first.Next != 0 { // 0 means that it precedes all messages, and stays.
		first.Next = max(first.Next, k.Next) // The first line may have lost the packet before it.
	}
	// The packets that only k's line has delivered so far were sent before k, so they move in front of its original. One
	// with a higher sequence stays, because it shows that k has arrived out of order.
	for i := at + 1; i < len(m.window); i++ {
		if only := m.window[i]; only.lines == line && only.Next <= k.Next {
			copy(m.window[at+1:], m.window[at:i])
			m.window[at] = only
			at++
		}
	}
}

// A CopyFilter finds the copies among control packets that come in order of arrival, by the same rule as Controls. It does
// not restore their order, so it can decide at once, without reading ahead.
type CopyFilter struct{ seen Controls }

// IsCopy reports whether another line has delivered k within the last 5 s and 4,096 control packets.
func (f *CopyFilter) IsCopy(k moldcast.ControlPacket) bool {
	m := &f.seen
	for len(m.window) > 0 {
		isTooOld := k.Stamp-m.window[0].Stamp > maxLag
		if !isTooOld && len(m.window) < controlWindow {
			break
		}
		m.window = m.window[1:]
	}
	originals := len(m.window)
	m.add(k)
	return len(m.window) == originals
}

// original returns the index of the control packet of which k is a copy, or -1. The argument line is the bit of k's line.
//
// Of several equal packets that this line has not delivered yet, it takes the oldest. But once it has a match, it does not
// search back beyond a packet that this line shares with another, because the lines were in step there.
func (m *Controls) original(k moldcast.ControlPacket, line uint64) int {
	at := -1
	for i := range slices.Backward(m.window) {
		switch o := &m.window[i]; {
		case o.lines&line != 0:
			if at >= 0 && o.lines != line {
				return at
			}
		case o.couldBeCopiedAs(&k):
			at = i
		}
	}
	return at
}
