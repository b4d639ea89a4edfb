package mcast

import (
	"net"
	"slices"
	"testing"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// BenchmarkBatches shows why a Conn does not use the batches of package ipv4. It replaces
// the sender or the reader of a pair, and reports the CPU time of the whole process:
//
//	go test ./moldcast/transport/mcast -run '^$' -bench Batches -count 5
func BenchmarkBatches(b *testing.B) {
	const size = 16
	payloads := slices.Repeat([][]byte{make([]byte, 200)}, size)
	for _, name := range []string{"Conn", "ipv4.WriteBatch", "ipv4.ReadBatch"} {
		b.Run(name, func(b *testing.B) {
			in := must[*Conn](b)(Listen(ListenConfig{Addr: address("127.0.0.1", 0)}))
			defer in.Close()
			out := dial(b, in.LocalAddr(), SendConfig{})
			datagrams := newBatch(size)
			send := func() (int, error) { return out.Send(payloads) }
			read := func() (int, error) { return in.ReadBatch(datagrams) }
			messages := make([]ipv4.Message, size)
			for i := range messages {
				messages[i].Buffers = net.Buffers{make([]byte, 200)}
			}
			switch name {
			case "Conn":
				exchange(b, send, read)
			case "ipv4.WriteBatch":
				_ = out.withIPv4(func(conn *ipv4.PacketConn) error {
					exchange(b, func() (int, error) { return conn.WriteBatch(messages, 0) }, read)
					return nil
				})
			case "ipv4.ReadBatch":
				for i := range messages {
					messages[i].OOB = make([]byte, controlSize)
				}
				_ = in.withIPv4(func(conn *ipv4.PacketConn) error {
					exchange(b, send, func() (int, error) { return conn.ReadBatch(messages, 0) })
					return nil
				})
			}
		})
	}
}

func exchange(b *testing.B, send, read func() (int, error)) {
	cpu := func() int64 {
		var used unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &used)
		return used.Nano()
	}
	b.ReportAllocs()
	count := must[int](b)
	began, sent, received := cpu(), 0, 0
	for b.Loop() {
		sent += count(send())
		for received < sent {
			received += count(read())
		}
	}
	b.ReportMetric(float64(cpu()-began)/float64(sent), "cpu-ns/datagram")
}
