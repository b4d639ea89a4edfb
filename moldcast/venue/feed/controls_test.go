package feed_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// controlText is a ControlCursor. Each control packet is "LINE DATAGRAM NEXT SECOND,".
type controlText struct{ *strings.Reader }

func (s controlText) Next() (m moldcast.ControlPacket, err error) {
	var line string
	if _, err := fmt.Fscanf(s, "%s %s %d %d,", &line, &m.Datagram, &m.Next, &m.Stamp); err != nil {
		return m, io.EOF
	}
	m.Kind, m.Line, m.Stamp = moldcast.Unsequenced, line[0]-'A', m.Stamp*1e9
	return m, nil
}

func TestControlsComeOnceAndWhereTheVenueSentThem(t *testing.T) {
	// The pieces 1, 2 and 3 have the times 100, 200 and 300.
	for _, c := range []struct{ name, controls, want string }{
		{"before and after all", "A x 0 1, B x 0 1, A y 4 400,", "x 1 2 3 y"},
		{"repeats of a line", "A h 2 101, B h 2 101, B h 2 102, A h 2 103, B h 2 103,", "1 h h h 2 3"},
		{"union of a lagging line", "A x 2 101, A z 2 101, B x 2 102, B y 2 102, B z 2 102,", "1 x y z 2 3"},
		{"each line has lost one", "A w 2 101, B w 2 104, A y 2 111, B x 2 113,", "1 w x y 2 3"},
		{"position before time", "A y 3 201, B x 2 202, B y 3 203,", "1 x 2 y 3"},
		{"equal times", "A x 2 200, A y 3 200,", "1 x 2 y 3"},
		{"a line has lost the packet before", "A x 2 200, B x 3 201,", "1 2 x 3"},
		{"equal marks around another", "A h 2 101, A x 2 102, B x 2 102, B h 2 103, A h 2 103,", "1 h x h 2 3"},
		{"equal marks far apart", "A h 2 101, B h 2 150,", "1 h h 2 3"},
		{"number too high", "A s 99 101, A x 2 150, A y 3 250,", "1 s x 2 y 3"},
		{"number too low", "A x 2 150, A y 3 250, A s 1 260,", "1 x 2 y s 3"},
		{"wrong time", "A s 2 999, A x 2 150, A y 3 1,", "1 s x 2 y 3"},
	} {
		m := feed.NewControls(2, func() feed.ControlCursor { return controlText{strings.NewReader(c.controls)} })
		var got []string
		for q := moldcast.Seq(1); q <= 3; q++ {
			for k, ok, _ := m.Before(q, moldcast.Stamp(q)*100e9); ok; k, ok, _ = m.Before(q, moldcast.Stamp(q)*100e9) {
				got = append(got, string(k.Datagram))
			}
			got = append(got, fmt.Sprint(q))
		}
		for k, ok, _ := m.Rest(); ok; k, ok, _ = m.Rest() {
			got = append(got, string(k.Datagram))
		}
		if s := strings.Join(got, " "); s != c.want {
			t.Errorf("%s: got %q, want %q", c.name, s, c.want)
		}
	}
}

// A controlList is a ControlCursor in memory.
type controlList []moldcast.ControlPacket

func (l *controlList) Next() (m moldcast.ControlPacket, err error) {
	if len(*l) == 0 {
		return m, io.EOF
	}
	m, *l = (*l)[0], (*l)[1:]
	return m, nil
}

// Line B delivers its copy of the first heartbeat last. That must not move the heartbeat
// that only B has delivered before the earlier ones.
func TestLateCopyDoesNotReorderControls(t *testing.T) {
	all := controlList{
		{Kind: moldcast.Heartbeat, Line: 0, Next: 1, Stamp: 10},
		{Kind: moldcast.Heartbeat, Line: 0, Next: 2, Stamp: 20},
		{Kind: moldcast.Heartbeat, Line: 1, Next: 2, Stamp: 21},
		{Kind: moldcast.Heartbeat, Line: 1, Next: 2, Stamp: 30},
		{Kind: moldcast.Heartbeat, Line: 1, Next: 1, Stamp: 40},
	}
	for _, cursors := range []int{1, 2} {
		m := feed.NewControls(cursors, func() feed.ControlCursor { return new(all) })
		var stamps []moldcast.Stamp
		for k, ok, _ := m.Rest(); ok; k, ok, _ = m.Rest() {
			stamps = append(stamps, k.Stamp)
		}
		if got, want := fmt.Sprint(stamps), "[10 20 30]"; got != want {
			t.Errorf("%d cursors: got %s, want %s", cursors, got, want)
		}
	}
}

// The lines lose control packets, and B lags. The repeats of a heartbeat are equal.
func TestCopyFilterPassesWhatControlsReturns(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var all controlList
	for i := range 10_000 {
		for line := range uint8(2) {
			if random.IntN(10) > 0 {
				stamp := moldcast.Stamp(i)*1e9 + moldcast.Stamp(line)*50e6
				all = append(all, moldcast.ControlPacket{Kind: moldcast.Heartbeat, Line: line, Next: moldcast.Seq(1 + i/20), Stamp: stamp})
			}
		}
	}
	var got, want []moldcast.Stamp
	var filter feed.CopyFilter
	for _, k := range all {
		if !filter.IsCopy(k) {
			got = append(got, k.Stamp)
		}
	}
	m := feed.NewControls(1, func() feed.ControlCursor { return &all })
	for k, ok, _ := m.Rest(); ok; k, ok, _ = m.Rest() {
		want = append(want, k.Stamp)
	}
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the filter passes %d marks that differ from the %d of Marks", len(got), len(want))
	}
}

// Line B is stored after all of line A: it lags in a burst, or it comes from another file.
func TestCopiesAreFoundHoweverLateTheyAreStored(t *testing.T) {
	const count = 10_000
	for _, step := range []moldcast.Stamp{1e3, 1e9} {
		var all controlList
		for line := range uint8(2) {
			for i := range count {
				if i%100 != 50*int(line)+1 {
					stamp := moldcast.Stamp(i)*step + moldcast.Stamp(line)*50e6
					all = append(all, moldcast.ControlPacket{Kind: moldcast.Unsequenced, Line: line, Stamp: stamp, Datagram: fmt.Append(nil, i)})
				}
			}
		}
		m, n := feed.NewControls(2, func() feed.ControlCursor { return new(all) }), 0
		for k, ok, _ := m.Rest(); ok; k, ok, _ = m.Rest() {
			if string(k.Datagram) != fmt.Sprint(n) {
				t.Fatalf("step %d: mark %d is %s", step, n, k.Datagram)
			}
			n++
		}
		if n != count {
			t.Errorf("step %d: got %d marks, want %d", step, n, count)
		}
	}
}
