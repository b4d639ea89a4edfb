package compare_test

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

var everything = Between(1, 1000)

func viewOf(t *testing.T, packets ...moldcast.Piece) *store.View {
	a := NewDisk().Writer()
	t.Cleanup(func() { a.Close() })
	r := Must(a.Record(Day1))
	for _, p := range packets {
		Must(r.Append(p))
	}
	return r.View()
}

func TestViewsComparesCommonMessagesWithinTheRange(t *testing.T) {
	x := viewOf(t, Packet(Day1, 1, 31))
	y := viewOf(t, Packet(Day1, 3, 10), Packet(Day1, 15, 20), Packet(Day2, 20, 22))
	Equal(t, "all", Must(compare.Views(Ctx, x, y, everything)), compare.Comparison{Same: 12, Different: 2, At: 20})
	Equal(t, "a part of a packet", Must(compare.Views(Ctx, x, y, Between(5, 20))), compare.Comparison{Same: 10})

	canceled, cancel := context.WithCancel(Ctx)
	cancel()
	_, err := compare.Views(canceled, x, y, everything)
	WantError(t, err, context.Canceled)
}

func TestAgree(t *testing.T) {
	x := viewOf(t, Packet(Day1, 1, 21))
	for name, c := range map[string]struct {
		other *store.View
		want  compare.Agreement
	}{
		"shorter":      {viewOf(t, Packet(Day1, 5, 15)), 15},
		"longer":       {viewOf(t, Packet(Day1, 5, 30)), 21},
		"disjoint":     {viewOf(t, Packet(Day1, 21, 30)), compare.Incomparable},
		"begins alike": {viewOf(t, Packet(Day1, 1, 20), Packet(Day2, 20, 21)), compare.Different},
	} {
		Equal(t, name, Must(compare.Agree(Ctx, x, c.other)), c.want)
		Equal(t, name+", swapped", Must(compare.Agree(Ctx, c.other, x)), c.want)
	}
}

func TestHashesFollowTheirDefinitionInEveryForm(t *testing.T) {
	var want []compare.RangeHash
	for _, r := range []moldcast.Range{Between(3, 20), Between(30, 37)} {
		var data []byte
		for q := r.First; q < r.Next; q++ {
			data = binary.BigEndian.AppendUint16(data, uint16(len(Message(Day1, q))))
			data = append(data, Message(Day1, q)...)
		}
		want = append(want, compare.RangeHash{Range: r, Hash: sha256.Sum256(data)})
	}
	InEachForm(t, func(r *store.Recording) {
		Fill(r, 1, 20)
		Fill(r, 30, 50)
	}, func(t *testing.T, _ *store.Archive, v *store.View) {
		Equal(t, "hashes", Must(compare.Hashes(Ctx, v, Between(3, 37), nil)), want)
	})
}
