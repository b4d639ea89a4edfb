package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// This file measures the time from a sender's call to the receiving program, on the loopback. The receiver is a second process
// of this program, which uses either package listener or a plain socket of package net. Each message holds the time of its call.

var listenGroup = netip.MustParseAddrPort("239.255.77.9:27719")

// The kinds of receivers.
const listenerReceiver, socketReceiver = "listener", "socket"

func (s *benchmark) listen() {
	for _, rate := range []int{1000, 50_000} {
		measure := func(kind string) func() []float64 {
			return func() []float64 { return s.timeReceiver(kind, rate) }
		}
		results := s.medians(measure(listenerReceiver), measure(socketReceiver))
		for i, figure := range []string{"median", "p99"} {
			r := row{
				figure: fmt.Sprintf("latency of the Go listener at %d packets/s, %s", rate, figure), unit: " µs", lowerIsBetter: true,
				own: results[0][i], tool: "net.UDPConn", other: results[1][i],
			}
			if figure == "median" {
				r.limit = 2
			}
			s.add(r)
		}
	}
}

// timeReceiver sends one message in each packet, and returns the median and the p99 of the receiver's latency in µs. The receiver
// may use both cores, like an ordinary program.
func (s *benchmark) timeReceiver(kind string, rate int) []float64 {
	receiver := start(bothCores, []string{must(os.Executable()), "--receive", kind})
	defer receiver.kill()
	receiver.await("ready")
	line := must(mcast.Dial(mcast.SendConfig{Addr: listenGroup, Interface: "lo"}))
	defer line.Close()
	session := must(moldcast.ParseSession("LATENCY"))
	packets := moldcast.Seq(s.length.Seconds() * float64(rate))
	packet, message := [][]byte{nil}, make([]byte, 36)
	begin := time.Now()
	for q := range packets {
		for due := time.Duration(q) * time.Second / time.Duration(rate); time.Since(begin) < due; { // A sleep is too coarse.
		}
		binary.BigEndian.PutUint64(message, uint64(time.Now().UnixNano()))
		packet[0] = moldcast.AppendMessage(moldcast.AppendHeader(packet[0][:0], session, q+1, 1), message)
		must(line.Send(packet))
	}
	for receiver.running() {
		must(line.Send([][]byte{moldcast.AppendHeader(nil, session, packets+1, moldcast.EndCount)}))
		time.Sleep(100 * time.Millisecond)
	}
	receiver.wait()
	return []float64{receiver.number(`median (\S+)`), receiver.number(`p99 (\S+)`)}
}

// receiveAndTime is the main function of the receiver. It prints its latencies after the End of Session.
func receiveAndTime(kind string) {
	latencies := make([]float64, 0, 1<<20)
	note := func(message []byte) {
		latencies = append(latencies, float64(time.Now().UnixNano()-int64(binary.BigEndian.Uint64(message)))/1e3)
	}
	if kind == listenerReceiver {
		receiveWithListener(note)
	} else {
		receiveWithSocket(note)
	}
	slices.Sort(latencies)
	fmt.Println("median", latencies[len(latencies)/2], "p99", latencies[len(latencies)*99/100])
}

func receiveWithListener(note func(message []byte)) {
	l := must(listener.Open(listener.Config{
		Group: listenGroup.String(), Interface: "lo",
		OnMessage: func(m listener.Message) error {
			note(m.Data)
			return nil
		},
	}))
	fmt.Println("ready")
	check(l.Run(context.Background()))
}

func receiveWithSocket(note func(message []byte)) {
	conn := must(net.ListenMulticastUDP("udp4", must(net.InterfaceByName("lo")), net.UDPAddrFromAddrPort(listenGroup)))
	fmt.Println("ready")
	buffer := make([]byte, 1500)
	for {
		p := must(moldcast.Parse(buffer[:must(conn.Read(buffer))]))
		if p.Kind == moldcast.End {
			return
		}
		note(p.Msgs.Next())
	}
}
