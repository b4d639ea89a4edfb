package block

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// cmePackets returns datagrams of MDP 3.0 with levels and orders.
func cmePackets(random *rand.Rand, count int) (packets [][]byte) {
	sent, report := uint64(1_800_000_000e9), uint64(0)
	for i := range count {
		sent += random.Uint64N(1e6)
		p := le.AppendUint64(le.AppendUint32(nil, uint32(i+1)), sent)
		for range 1 + random.IntN(2) {
			m := append(le.AppendUint64([]byte{0, 0, 11, 0, 46, 0, 1, 0, 9, 0}, sent-random.Uint64N(200)), 0x84, 0, 0)
			for _, header := range [][]byte{{32, 0}, {24, 0, 0, 0, 0, 0, 0}} {
				entries := random.IntN(4)
				m = append(append(m, header...), byte(entries))
				for range entries {
					report++
					m = append(le.AppendUint64(m, report), make([]byte, header[0]-8)...)
				}
			}
			le.PutUint16(m, uint16(len(m)))
			p = append(p, m...)
		}
		packets = append(packets, p)
	}
	return packets
}

func piecesOf(messages [][]byte) []moldcast.Piece {
	return packetsOf(len(messages), 1, func(i int) []byte { return messages[i] })
}

var cmeBuilder = sync.OnceValue(func() *Builder { return builderFor(piecesOf(cmePackets(envtest.Rand(2, 1), 300))) })

// inParts encodes a block in parts, even if rows would be smaller.
func inParts(pieces []moldcast.Piece) []byte {
	b := cmeBuilder()
	for i := range pieces {
		b.Add(&pieces[i])
	}
	defer b.Finish(nil)
	return b.encode(nil, b.plan.shapes)
}

// joinAsDocumented is the part of the second reader for version 3.
func joinAsDocumented(parts moldcast.Messages) (framed []byte) {
	var messages [][]byte
	var sequence uint32
	var sent uint64
	for parts.Len() > 0 {
		part := parts.Next()
		content := slices.Clone(part[1:])
		switch part[0] % 4 {
		case 0:
			sequence += be.Uint32(content)
			sent += be.Uint64(content[4:])
			content = le.AppendUint64(le.AppendUint32(nil, sequence), sent)
			messages = append(messages, nil)
		case 1:
			le.PutUint64(content[10:], sent-be.Uint64(content[10:]))
		}
		messages[len(messages)-1] = append(messages[len(messages)-1], content...)
	}
	for _, m := range messages {
		framed = moldcast.AppendMessage(framed, m)
	}
	return framed
}

func TestOnlyCMEIsStoredInParts(t *testing.T) {
	pieces := piecesOf(cmePackets(envtest.Rand(2, 2), 1000))
	if parts, rows := roundTrip(t, builderFor(pieces), pieces), roundTrip(t, NewBuilder(Plan{}), pieces); parts > rows*6/10 {
		t.Errorf("parts take %d bytes, and rows %d", parts, rows)
	}
	if !bytes.Equal(encode(cmeBuilder(), pieces), encode(NewBuilder(cmeBuilder().plan), pieces)) {
		t.Error("a block depends on the earlier use of its Builder")
	}
	other := market(envtest.Rand(2, 3), 500, 8)
	if encode(builderFor(other), other)[0] != formatWhole {
		t.Error("another feed is stored in parts")
	}
	roundTrip(t, cmeBuilder(), other)
	roundTrip(t, cmeBuilder(), nil)
}

func TestAnyBytesSurviveInParts(t *testing.T) {
	random, rounds, cut := envtest.Rand(2, 4), envtest.Size(5000, 200), 0
	for round := range rounds {
		packets := cmePackets(random, 1+random.IntN(10))
		for i := range packets {
			packets[i] = mutate(random, packets[i])
		}
		if round%100 == 0 {
			packets[0] = noise(random, math.MaxUint16)
		}
		data := inParts(piecesOf(packets))
		expect(t, data, piecesOf(packets))
		cut += int(bit(data[0] == formatParts))
	}
	if cut < rounds/2 || cut == rounds {
		t.Errorf("%d of %d blocks are in parts, want most but not all", cut, rounds)
	}
}

func FuzzParts(f *testing.F) {
	packets := cmePackets(envtest.Rand(2, 5), 2)
	f.Add(packets[0], packets[1])
	f.Fuzz(func(t *testing.T, a, b []byte) {
		pieces := piecesOf([][]byte{a[:min(len(a), math.MaxUint16)], packets[0], b[:min(len(b), math.MaxUint16)]})
		expect(t, inParts(pieces), pieces)
	})
}
