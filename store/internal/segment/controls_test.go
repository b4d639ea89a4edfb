package segment_test

import (
	"fmt"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

func TestHeartbeatsAreCompressed(t *testing.T) {
	var beats []moldcast.ControlPacket
	for i := range 2000 {
		beats = append(beats, moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 7, Stamp: moldcast.Stamp(1e18 + i*1e9), Datagram: fmt.Appendf(nil, "%040d", i)})
	}
	d := NewDir()
	w := segment.NewWriter(Must(d.Create(name)), segment.Summary{Magic: magic}, segment.Encoding{BlockSize: 250})
	Check(w.AddControls(beats[:1000]))
	Check(w.AddControls(beats[1000:]))
	Check(w.AddSeal(ledger.Notes{}))
	Check(w.Close())
	Check(compare(d, nil, beats))
	if size := int(Must(d.Size(name))); size > 15*len(beats) {
		t.Errorf("%d heartbeats take %d bytes", len(beats), size)
	}
}
