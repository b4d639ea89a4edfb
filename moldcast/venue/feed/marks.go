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

const (
	markWindow = 4096                            // marks that are searched for an original
	maxAhead   = markWindow / 4                  // marks that one line may be read ahead of another
	maxLag     = moldcast.Stamp(5 * time.Second) // between the lines
)

// MarkCursor returns marks in order of arrival, and then io.EOF. Their datagrams
// must stay valid. A *store.MarkCursor is one.
type MarkCursor interface {
	Next() (moldcast.Mark, error)
}

// Marks restores the marks that a venue has sent from those of all lines. It drops
// the copies of other lines, and keeps the repeats of one line. Equal marks are
// counted for each line, and the highest count wins.
type Marks struct {
	lines  []*lineMarks       // that have more marks
	leader *lineMarks         // was read last
	ahead  int                // marks since the last copy
	window []heldMark         // in the order in which they were sent, as far as that is known
	lag    [64]moldcast.Stamp // of each line, as its newest copy of an unsequenced packet has shown

	// No mark is due before a piece that lies below both of these.
	lowest   moldcast.Seq
	earliest moldcast.Stamp
}

type heldMark struct {
	moldcast.Mark
	lines uint64         // a bit for each line that has delivered it
	sent  moldcast.Stamp // Stamp without the lag of its line
}

// couldBeCopiedAs reports whether k may be the same packet on another line. A datagram
// identifies it, because the lines may have stored it at different positions.
func (o *heldMark) couldBeCopiedAs(k *moldcast.Mark) bool {
	if o.Kind != k.Kind || k.Stamp-o.Stamp > maxLag {
		return false
	}
	return (o.Next == k.Next || len(k.Datagram) > 0) && bytes.Equal(o.Datagram, k.Datagram)
}

// lineMarks reads the marks of one line, or of all lines from that one on.
type lineMarks struct {
	src         MarkCursor
	line, limit uint8
	head        moldcast.Mark
	isRead      bool // head is valid
}

// NewMarks returns the Marks of a recording with so many lines. It opens a cursor for
// each line, because the copy of a mark may be stored any distance after it.
func NewMarks(lines int, open func() MarkCursor) *Marks {
	m, last := new(Marks), uint8(min(max(lines, 1), 16)-1)
	for line := range last + 1 {
		m.lines = append(m.lines, &lineMarks{src: open(), line: line, limit: last})
	}
	return m
}

// Before removes and returns the next mark that goes before a piece, which has the
// sequence first and the recorded time t. Call it until ok is false.
//
// The position decides, and the time only exposes a stray mark. So a caller that needs
// rising times must keep the Stamp between the times of the neighbouring pieces.
func (m *Marks) Before(first moldcast.Seq, t moldcast.Stamp) (mark moldcast.Mark, ok bool, err error) {
	if first < m.lowest && t < m.earliest {
		return mark, false, nil
	}
	if err := m.fill(); err != nil {
		return mark, false, err
	}
	m.lowest, m.earliest = math.MaxUint64, math.MaxInt64
	for i := range m.window {
		switch k := &m.window[i]; {
		case k.Next > first:
			m.lowest = min(m.lowest, k.Next)
		case i > 0 && k.Stamp-maxLag > t: // It arrived long after the piece, so its sequence is wrong.
			m.earliest = min(m.earliest, k.Stamp-maxLag)
		default:
			if k.Stamp-maxLag > m.window[0].Stamp { // The oldest mark has waited too long, so its sequence is wrong.
				i = 0
			}
			mark = m.window[i].Mark
			copy(m.window[1:], m.window[:i])
			m.window = m.window[1:]
			m.lowest = 0
			return mark, true, nil
		}
	}
	return mark, false, nil
}

// Rest removes and returns the next mark after the last piece.
func (m *Marks) Rest() (mark moldcast.Mark, ok bool, err error) {
	return m.Before(math.MaxUint64, math.MaxInt64)
}

// Fit returns how many leading messages of p go before the next mark. Only a repaired
// piece can span one. Call it when Before has returned all marks before p.
func (m *Marks) Fit(p *moldcast.Piece) int {
	if p.Flags&moldcast.Repaired != 0 && p.First < m.lowest && m.lowest < p.Range().Next {
		return int(m.lowest - p.First)
	}
	return p.Msgs.Len()
}

func (m *Marks) fill() error {
	for len(m.window) < markWindow {
		l, err := m.nextLine()
		if l == nil {
			return err
		}
		l.isRead = false
		m.add(l.head)
	}
	return nil
}

// nextLine returns the line whose next mark was sent first, or nil at the end.
func (m *Marks) nextLine() (next *lineMarks, err error) {
	for i, l := range slices.Backward(m.lines) {
		for !l.isRead && err == nil {
			l.head, err = l.src.Next()
			l.isRead = err == nil && min(l.head.Line, l.limit) == l.line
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
	// In a burst, a slow line must show its lag before the originals leave the window.
	m.ahead++
	if m.ahead > maxAhead && next == m.leader {
		if i := slices.IndexFunc(m.lines, func(l *lineMarks) bool { return l != next && m.sent(l)-m.sent(next) <= maxLag }); i >= 0 {
			next = m.lines[i]
		}
	}
	m.leader = next
	return next, nil
}

func (m *Marks) sent(l *lineMarks) moldcast.Stamp { return l.head.Stamp - m.lag[l.head.Line%64] }

func (m *Marks) add(k moldcast.Mark) {
	line, lag := uint64(1)<<(k.Line%64), &m.lag[k.Line%64]
	at := m.original(k, line)
	if at < 0 {
		at = len(m.window)
		for at > 0 && m.window[at-1].lines&line == 0 && m.window[at-1].sent > k.Stamp-*lag {
			at--
		}
		m.window = slices.Insert(m.window, at, heldMark{k, line, k.Stamp - *lag})
		return
	}
	first := &m.window[at]
	m.ahead = 0
	if k.Kind == moldcast.Unsequenced { // Equal heartbeats may be a whole interval apart.
		*lag = k.Stamp - first.sent
	}
	first.lines |= line
	if first.Next != 0 {
		first.Next = max(first.Next, k.Next) // The first line may have lost the packet before it.
	}
	// What only this line has delivered so far was sent before k. A higher sequence
	// shows the opposite: k has arrived out of order.
	for i := at + 1; i < len(m.window); i++ {
		if only := m.window[i]; only.lines == line && only.Next <= k.Next {
			copy(m.window[at+1:], m.window[at:i])
			m.window[at] = only
			at++
		}
	}
}

// A CopyFilter finds the copies among marks that come in order of arrival. Its rule is that
// of Marks. But it needs no later mark, because it does not restore their order.
type CopyFilter struct{ seen Marks }

// IsCopy reports whether another line has delivered k within the last 5 s and 4,096 marks.
func (f *CopyFilter) IsCopy(k moldcast.Mark) bool {
	m := &f.seen
	for len(m.window) > 0 {
		isTooOld := k.Stamp-m.window[0].Stamp > maxLag
		if !isTooOld && len(m.window) < markWindow {
			break
		}
		m.window = m.window[1:]
	}
	originals := len(m.window)
	m.add(k)
	return len(m.window) == originals
}

// original returns the index of the mark of which k is a copy, or -1. It prefers the
// oldest one after those that k's line shares with another line.
func (m *Marks) original(k moldcast.Mark, line uint64) int {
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
