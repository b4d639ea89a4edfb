package venuetest

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	nyseHeader   = 16
	nyseAttempts = 100 // logins, and also rejects, of a day
)

// NYSE imitates a Pillar Request Server for one channel and one source ID, for the tests of our client. It reads requests
// (type 10) and heartbeat responses (type 12) over TCP, and passes the requested messages to Send. Whatever breaks NYSE's
// rules is noted in Violations.
type NYSE struct {
	Venue
	SourceID         string
	Product, Channel byte                  // A Sequence Number Reset replaces them.
	Send             func(datagram []byte) // to the retransmission group

	newest *link
}

// Add stores the messages of a valid datagram. A Sequence Number Reset forgets the earlier ones.
func (n *NYSE) Add(datagram []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	flag, body := datagram[2], datagram[nyseHeader:]
	if flag < 10 || flag > 12 {
		return
	}
	if flag != 11 && len(body) >= 14 && le.Uint16(body[2:]) == 1 {
		clear(n.units)
		n.Product, n.Channel = body[12], body[13]
	}
	s := n.unit(0)
	s.add(s.unwrap(le.Uint32(datagram[4:])), 0, body, size16)
}

// Run sends the group's own reset, and then its heartbeats until ctx is done.
func (n *NYSE) Run(ctx context.Context) {
	reset := appendNYSETime([]byte{14, 0, 1, 0})
	n.locked(func() { reset = append(reset, n.Product, n.Channel) })
	n.Send(nysePacket(12, 1, 1, reset))
	every(ctx, time.Second, func() { n.Send(nysePacket(1, 0, 2, nil)) })
}

func nysePacket(flag, count byte, first uint32, body []byte) []byte {
	b := le.AppendUint16(nil, uint16(nyseHeader+len(body)))
	b = le.AppendUint32(append(b, flag, count), first)
	return append(appendNYSETime(b), body...)
}

func appendNYSETime(b []byte) []byte {
	now := time.Now()
	return le.AppendUint32(le.AppendUint32(b, uint32(now.Unix())), uint32(now.Nanosecond()))
}

// Serve serves a connection until it ends, and closes it. It ends the previous connection.
func (n *NYSE) Serve(conn net.Conn) {
	l := n.accept(conn)
	admitted := n.login(l)
	if l == nil {
		return
	}
	defer l.close()
	l.every(time.Minute, func() {
		if !n.faults.Silent {
			conn.SetReadDeadline(time.Now().Add(5 * time.Second))
			l.write(nysePacket(1, 0, 1, nil))
		}
	})
	for admitted {
		packet, err := l.readBlock()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			n.locked(func() { n.violate("no Heartbeat Response within 5 s") })
		}
		if err != nil {
			return
		}
		var data [][]byte
		data, admitted = n.handle(l, packet)
		sendAll(n.Send, data)
	}
}

// login counts a connection, even one that was closed at once. l is then nil.
func (n *NYSE) login(l *link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.newest != nil {
		n.newest.conn.Close()
	}
	n.newest = l
	logins := n.log(Event{Kind: Login})
	if logins > nyseAttempts || n.today[Reject] >= nyseAttempts {
		n.violate("login %d of the day, after %d rejects", logins, n.today[Reject])
		return false
	}
	return true
}

func (n *NYSE) handle(l *link, packet []byte) (data [][]byte, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	messages, ok := split(packet, nyseHeader, 4, size16)
	if !ok || packet[2] != 11 || int(packet[3]) != len(messages) {
		n.violate("the packet %x is malformed", packet)
		return nil, false
	}
	for _, m := range messages {
		switch kind := le.Uint16(m[2:]); {
		case kind == 12 && len(m) == 14:
			if n.knows(m[4:]) {
				l.conn.SetReadDeadline(time.Time{})
			}
		case kind == 10 && len(m) == 24:
			status, answer := n.request(m)
			if !n.ignoresRequests() {
				n.respond(l, packet, m, status)
				data = append(data, answer...)
			}
		default:
			n.violate("the message %x has a wrong type or size", m)
			n.respond(l, packet, make([]byte, 24), '9')
		}
	}
	return data, true
}

func (n *NYSE) knows(sourceID []byte) bool {
	id := strings.TrimRight(string(sourceID), "\x00")
	if strings.ContainsAny(id, " \x00") {
		n.violate("the source ID %q is not padded with zero bytes", sourceID)
	}
	return id == n.SourceID
}

func (n *NYSE) respond(l *link, packet, request []byte, status byte) {
	if status != '0' && n.log(Event{Kind: Reject, Status: string(status)}) > nyseAttempts {
		n.violate("reject %d of the day", n.today[Reject])
	}
	response := slices.Concat([]byte{29, 0, 11, 0}, packet[4:8], request[4:], []byte{status})
	l.write(nysePacket(11, 1, 1, response))
}

func (n *NYSE) request(m []byte) (status byte, data [][]byte) {
	first, last := le.Uint32(m[4:]), le.Uint32(m[8:])
	count := uint64(last-first) + 1
	switch ofDay := n.log(Event{Kind: Request, First: uint64(first), Count: count}); {
	case ofDay > 10_000:
		n.violate("request %d of the day", ofDay)
		return '4', nil
	case first == 0 || last < first || count > 1000:
		n.violate("a request for %d..%d", first, last)
		return '3', nil
	case !n.knows(m[12:22]), n.faults.RefusesLogin:
		return '1', nil
	case m[22] != n.Product:
		return '8', nil
	case m[23] != n.Channel:
		return '7', nil
	case n.faults.RefusesForRate:
		return '4', nil
	}
	held, lacking := n.pack(0, n.unit(0).unwrap(first), count, packing{255, maxDatagram - nyseHeader})
	flag := byte(15)
	if len(held) == 1 {
		flag = 13
	}
	for _, p := range held {
		data = append(data, nysePacket(flag, byte(p.count), onWire(p.first), p.body))
	}
	for _, p := range lacking {
		unavailable := le.AppendUint32([]byte{14, 0, 31, 0}, onWire(p.first))
		unavailable = le.AppendUint32(unavailable, onWire(p.first+p.count-1))
		data = append(data, nysePacket(21, 1, onWire(p.first), append(unavailable, n.Product, n.Channel)))
	}
	return '0', data
}
