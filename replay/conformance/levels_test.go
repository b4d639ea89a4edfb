package conformance

import (
	"reflect"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
)

// carelessBooks applies each packet, whatever its RptSeq is.
func carelessBooks(packets [][]byte) map[int32]*mdptest.Book {
	h := mdptest.NewHandler()
	for _, p := range packets {
		for _, entry := range [][]byte{p[36:], p[68:]} {
			h.RptSeqs[int32(le.Uint32(entry[12:]))] = le.Uint32(entry[16:]) - 1
		}
		h.Read(p)
	}
	return h.Books
}

func TestEachLostOrRepeatedPacketOfCMEShowsInTheFinalBooks(t *testing.T) {
	flow := newLevelFlow(envtest.Seed())
	var packets [][]byte
	for q := range moldcast.Seq(200) {
		packets = append(packets, flow.packet(q+1, generatedOpen))
	}
	want := carelessBooks(packets)
	for i := range packets {
		lost := carelessBooks(slices.Concat(packets[:i], packets[i+1:]))
		repeated := carelessBooks(slices.Concat(packets[:i+1], packets[i:]))
		if reflect.DeepEqual(lost, want) || reflect.DeepEqual(repeated, want) {
			t.Errorf("a fault of packet %d leaves the final books as they are", i+1)
		}
	}
}
