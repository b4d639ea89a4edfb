package receiver

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A request needs the packet after a loss, and the next one. So these never wait.
func TestOnlyPacketsAfterALossAreUrgent(t *testing.T) {
	random := envtest.Rand(8, 2)
	u := NewUrgency(feed.MoldUDP64{})
	var datagram []byte
	next, sinceLoss := uint64(1), 0
	for range 10_000 {
		count := random.IntN(3)
		datagram = binary.BigEndian.AppendUint64([]byte("DAY       "), next)
		datagram = append(append(datagram, 0, byte(count)), bytes.Repeat([]byte{0, 1, 'x'}, count)...)
		next += uint64(count)
		if count > 0 && random.IntN(20) == 0 {
			sinceLoss = 0
			continue
		}
		if u.IsUrgent(datagram) != (sinceLoss < urgentPackets) {
			t.Fatalf("packet %d after a loss has the wrong urgency", sinceLoss)
		}
		sinceLoss++
	}
	if n := testing.AllocsPerRun(100, func() { u.IsUrgent(datagram) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
