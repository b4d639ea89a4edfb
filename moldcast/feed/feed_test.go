package feed

import (
	"bytes"
	"math"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

func FuzzMoldUDP64WritesWhatItRead(f *testing.F) {
	for _, first := range []moldcast.Seq{0, 1, math.MaxUint64} {
		for _, last := range []bool{false, true} {
			f.Add(moldcast.AppendHeader(nil, moldcast.Session{'S'}, first, 0), last)
			f.Add(moldcast.AppendHeader(nil, moldcast.Session{'S'}, first, moldcast.EndCount), last)
			f.Add(moldcast.AppendMessage(moldcast.AppendHeader(nil, moldcast.Session{'S'}, first, 1), []byte("abc")), last)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte, last bool) {
		var m MoldUDP64
		if last {
			m.Feed.Heartbeats = moldcast.HeartbeatLast
		}
		var p Packet
		if m.Parse(b, &p) == nil && (p.First == 0 || !bytes.Equal(m.Append(nil, &p), b)) {
			t.Errorf("%x is read as %+v", b, p)
		}
	})
}

func TestHeartbeatsWithTheLastSequence(t *testing.T) {
	m := MoldUDP64{moldcast.Feed{Heartbeats: moldcast.HeartbeatLast}}
	for last := range moldcast.Seq(3) {
		var p Packet
		if err := m.Parse(moldcast.AppendHeader(nil, moldcast.Session{}, last, 0), &p); err != nil || p.First != last+1 {
			t.Errorf("after message %d the next one is %d: %v", last, p.First, err)
		}
	}
}
