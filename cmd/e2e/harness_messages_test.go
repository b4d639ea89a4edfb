package e2e

import (
	"fmt"
	"math/rand/v2"

	"github.com/moldtape/moldtape/moldcast"
)

// BigMessage appends the message seq to b. Its 1000 bytes do not compress, so that disks fill quickly.
func BigMessage(b []byte, seq moldcast.Seq) []byte {
	r := rand.New(rand.NewPCG(uint64(seq), 12))
	for range 1000 / 8 {
		x := r.Uint64()
		b = append(b, byte(x), byte(x>>8), byte(x>>16), byte(x>>24), byte(x>>32), byte(x>>40), byte(x>>48), byte(x>>56))
	}
	return b
}

// BigPacket is like Packet, with big messages.
func BigPacket(first, next moldcast.Seq) []byte { return PacketOf(BigMessage, first, next) }

// BigFile returns the big messages [1, next) in BinaryFILE framing.
func BigFile(next moldcast.Seq) []byte { return AppendMessages(nil, BigMessage, 1, next) }

// Session is the session of all test packets.
var Session = moldcast.Session{'E', '2', 'E', ' ', ' ', ' ', ' ', ' ', ' ', ' '}

// Message appends the test message seq to dst. Its length and bytes depend only on seq.
func Message(dst []byte, seq moldcast.Seq) []byte {
	r := rand.New(rand.NewPCG(uint64(seq), 11))
	n := 8 + r.IntN(40)
	dst = fmt.Appendf(dst, "%08d", seq)
	for range n {
		dst = append(dst, byte(r.Uint32()))
	}
	return dst
}

// AppendMessages appends the messages [first, next) of a stream, each after its length.
func AppendMessages(b []byte, stream func([]byte, moldcast.Seq) []byte, first, next moldcast.Seq) []byte {
	var m []byte
	for q := first; q < next; q++ {
		m = stream(m[:0], q)
		b = moldcast.AppendMessage(b, m)
	}
	return b
}

// PacketOf returns a packet with the messages [first, next) of a stream.
func PacketOf(stream func([]byte, moldcast.Seq) []byte, first, next moldcast.Seq) []byte {
	header := moldcast.AppendHeader(make([]byte, 0, 1500), Session, first, uint16(next-first))
	return AppendMessages(header, stream, first, next)
}

// Packet returns a packet with the test messages [first, next).
func Packet(first, next moldcast.Seq) []byte { return PacketOf(Message, first, next) }

// BinaryFile returns the messages [first, next) in BinaryFILE framing, without an end marker.
func BinaryFile(first, next moldcast.Seq) []byte { return AppendMessages(nil, Message, first, next) }

// Control returns a packet without messages: a heartbeat, or End of Session.
func Control(next moldcast.Seq, count uint16) []byte {
	return moldcast.AppendHeader(nil, Session, next, count)
}

// OtherPacket is like Packet, with other messages.
func OtherPacket(first, next moldcast.Seq) []byte {
	other := func(dst []byte, q moldcast.Seq) []byte { return Message(append(dst, "other"...), q) }
	return PacketOf(other, first, next)
}
