package capfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// containers returns the records as pcap and as pcapng with nanoseconds. In the
// third file, records without a time are simple packet blocks.
func containers(rs []record) [3][]byte {
	le := binary.LittleEndian
	ng := cat(section(le), iface(le, dissect.LinkEthernet, option(le, ngOptResol, 9)...))
	simple := bytes.Clone(ng)
	for _, r := range rs {
		b := enhanced(le, 0, uint64(r.stamp), r.data)
		ng = append(ng, b...)
		if r.stamp == 0 {
			b = block(le, ngSimple, cat(le.AppendUint32(nil, uint32(len(r.data))), r.data))
		}
		simple = append(simple, b...)
	}
	return [...][]byte{pcapEth(rs...), ng, simple}
}

// recordsAt returns one packet of growing size for each time.
func recordsAt(t testing.TB, stamps ...moldcast.Stamp) (rs []record) {
	for i, at := range stamps {
		rs = append(rs, record{stamp: at, data: ethernet(t, ipUDP(t, groupA, mold("S", uint64(i+1), string(make([]byte, i%9*8)))))})
	}
	return rs
}

func TestFractionOfASecondOrMoreIsCarriedOver(t *testing.T) {
	for magic, unit := range map[uint32]moldcast.Stamp{magicMicro: 1e3, magicNano: 1} {
		for _, fraction := range []moldcast.Stamp{1e9/unit - 1, 1e9 / unit, 1e9/unit + 1, 2e9/unit - 1} {
			file := pcapOf(binary.LittleEndian, magic, dissect.LinkEthernet, recordsAt(t, 7e9, 9e9)...)
			binary.LittleEndian.PutUint32(file[pcapHeader+4:], uint32(fraction))
			got, notes, err := readWithNotes(bytes.NewReader(file))
			if err != nil || len(got) != 2 || got[0].Stamp != 7e9+fraction*unit || got[1].Stamp != 9e9 {
				t.Fatalf("fraction %d: %+v, %v", fraction, got, err)
			}
			if carried := slices.Equal(notes, []dissect.Note{{Kind: dissect.TimeCarried, Frames: 1, FirstFrame: 1}}); carried != (fraction*unit >= 1e9) {
				t.Errorf("fraction %d: notes %v", fraction, notes)
			}
		}
	}
}

func TestFrameWithoutATimeGetsThePreviousOne(t *testing.T) {
	type times = []moldcast.Stamp
	for name, c := range map[string]struct {
		have, want times
		note       dissect.Note
	}{
		"two runs":     {times{10, 0, 0, 40, 0}, times{10, 10, 10, 40, 40}, dissect.Note{Kind: dissect.TimeInterpolated, Frames: 3, FirstFrame: 2}},
		"at the start": {times{0, 0, 30}, times{0, 0, 30}, dissect.Note{Kind: dissect.TimeMissing, Frames: 2, FirstFrame: 1}},
	} {
		for i, file := range containers(recordsAt(t, c.have...)) {
			packets, notes, err := readWithNotes(bytes.NewReader(file))
			var got times
			for _, p := range packets {
				got = append(got, p.Stamp)
			}
			if err != nil || !slices.Equal(got, c.want) || !slices.Equal(notes, []dissect.Note{c.note}) {
				t.Errorf("%s, container %d: times %v, notes %v, %v", name, i, got, notes, err)
			}
		}
	}
}

// An odd field changes no other datagram. If it costs the rest of the file, that is an error.
func TestOneOddFieldLosesNothingSilently(t *testing.T) {
	t.Parallel()
	rs := recordsAt(t, noon, noon+1, noon+2, noon+3)
	files := containers(rs)
	// The offsets are those of the fields in a record. A negative one counts from its end.
	for container, fields := range [][]int{{0, 4, 8, 12}, {4, 8, 12, 16, 20, 24, -4}} {
		whole, _ := readAll(t, bytes.NewReader(files[container]))
		whole = append(whole, dissect.Packet{Pos: int64(len(files[container]))})
		for odd := range rs {
			for _, field := range fields {
				at := int(whole[odd].Pos) + field
				if field < 0 {
					at = int(whole[odd+1].Pos) + field
				}
				old := binary.LittleEndian.Uint32(files[container][at:])
				for _, value := range []uint32{0, 1, 12, old - 4, old - 1, old + 1, old + 4, 4000, MaxFrame, 1 << 30, 1<<32 - 1} {
					file := bytes.Clone(files[container])
					binary.LittleEndian.PutUint32(file[at:], value)
					got, notes, err := readWithNotes(bytes.NewReader(file))
					got = slices.DeleteFunc(got, func(p dissect.Packet) bool { return p.Frame == int64(odd+1) })
					want := slices.Delete(slices.Clone(whole[:len(rs)]), odd, odd+1)
					if _, hasEnded := errors.AsType[*FormatError](err); hasEnded {
						got, want = got[:min(odd, len(got))], want[:odd]
					}
					if !slices.EqualFunc(got, want, func(a, b dissect.Packet) bool {
						return a.Fault == dissect.Whole && a.Stamp == b.Stamp && bytes.Equal(a.Payload, b.Payload)
					}) {
						t.Errorf("container %d, record %d, field %d = %d: %d other datagrams, %v, %v", container, odd, field, value, len(got), notes, err)
					}
				}
			}
		}
	}
}

func TestCutLastRecordCostsOnlyItself(t *testing.T) {
	for i, file := range containers(recordsAt(t, noon, 0, noon+2)) {
		whole, _ := readAll(t, bytes.NewReader(file))
		for size := int(whole[2].Pos) + 1; size < len(file); size++ {
			got, err := readAll(t, bytes.NewReader(file[:size]))
			if fe, ok := errors.AsType[*FormatError](err); !ok || fe.Err != ErrTruncated || fe.Pos != whole[2].Pos || len(got) != 2 {
				t.Fatalf("container %d cut to %d bytes: %d datagrams, %v", i, size, len(got), err)
			}
		}
	}
}
