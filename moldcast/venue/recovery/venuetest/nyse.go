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
	nyseHeader   = 16  // of a packet: size u16, delivery flag u8, count u8, first sequence number u32, and its time
	nyseAttempts = 100 // the most logins, and also the most rejects, of a day
)

// The delivery flags of a packet.
const (
	flagHeartbeat, flagFailover, flagOriginal, flagReset = 1, 10, 11, 12
	flagResentOnly, flagResentPart, flagUnavailable      = 13, 15, 21
)

// The types of messages. A message begins with its size and its type, each as a u16.
const nyseReset, nyseRequest, nyseResponse, nyseHeartbeatResponse, nyseUnavailable = 1, 10, 11, 12, 31

// NYSE imitates a Pillar Request Server for one channel and one source ID, for the tests of our client. It reads requests
// and heartbeat responses over TCP, and passes the requested messages to Send. Whatever breaks NYSE's
// rules is noted in Violations.
//
// The embedded Venue has the mutex, the stored messages (all in unit 0, because NYSE has one sequence), and the faults that a
// test has switched on. Its method log records an event, and returns how many of that kind the day has had. Messages are
// stored under numbers that never roll over; unwrap and onWire convert from and to the 32 bits of a packet.
type NYSE struct {
	Venue
	SourceID         string
	Product, Channel byte                  // A Sequence Number Reset replaces them.
	Send             func(datagram []byte) // to the retransmission group

	newest *link // the current connection
}

// Add stores the messages of a valid datagram. A Sequence Number Reset forgets the earlier ones.
func (n *NYSE) Add(datagram []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	flag, body := datagram[2], datagram[nyseHeader:]
	if flag < flagFailover || flag > flagReset { // It has no new messages of the feed.
		return
	}
	if flag != flagOriginal && len(body) >= 14 && le.Uint16(body[2:]) == nyseReset {
		clear(n.units)
		n.Product, n.Channel = body[12], body[13]
	}
	s := n.unit(0)
	s.add(s.unwrap(le.Uint32(datagram[4:])), 0, body, size16)
}

// Run sends the group's own reset, and then its heartbeats until ctx is done.
func (n *NYSE) Run(ctx context.Context) {
	reset := appendNYSETime([]byte{14, 0, nyseReset, 0})
	n.locked(func() { reset = append(reset, n.Product, n.Channel) })
	n.Send(nysePacket(flagReset, 1, 1, reset))
	every(ctx, time.Second, func() { n.Send(nysePacket(flagHeartbeat, 0, 2, nil)) })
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
			conn.SetReadDeadline(time.Now().Add(5 * time.Second)) // The Heartbeat Response lifts it.
			l.write(nysePacket(flagHeartbeat, 0, 1, nil))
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

// login counts a connection, and reports whether the daily limits admit it. l is nil if the connection was closed at once.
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

// handle responds to the messages in one packet of the client. It returns the datagrams for Send, and whether the connection
// may continue.
func (n *NYSE) handle(l *link, packet []byte) (data [][]byte, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	messages, ok := split(packet, nyseHeader, 4, size16)
	if !ok || packet[2] != flagOriginal || int(packet[3]) != len(messages) {
		n.violate("the packet %x is malformed", packet)
		return nil, false
	}
	for _, m := range messages {
		switch kind := le.Uint16(m[2:]); {
		case kind == nyseHeartbeatResponse && len(m) == 14:
			if n.knows(m[4:]) {
				l.conn.SetReadDeadline(time.Time{})
			}
		case kind == nyseRequest && len(m) == 24:
			status, answer := n.request(m)
			if !n.ignoresRequests() {
				n.respond(l, packet, m, status)
				data = append(data, answer...)
			}
		default:
			n.violate("the message %x has a wrong type or size", m)
			n.respond(l, packet, make([]byte, 24), '9') // a wrong message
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

// respond writes a Request Response of 29 bytes. It repeats the sequence number of the client's packet and the fields of the
// request, and ends with the status.
func (n *NYSE) respond(l *link, packet, request []byte, status byte) {
	if status != '0' && n.log(Event{Kind: Reject, Status: string(status)}) > nyseAttempts {
		n.violate("reject %d of the day", n.today[Reject])
	}
	response := slices.Concat([]byte{29, 0, nyseResponse, 0}, packet[4:8], request[4:], []byte{status})
	l.write(nysePacket(flagOriginal, 1, 1, response))
}

// request returns the status of the response to a request, and the datagrams that answer it. The status is 0 if it is
// accepted; 1, 7 or 8 for an unknown source ID, channel or product; 3 for a wrong range; and 4 if the day's quota is spent.
func (n *NYSE) request(m []byte) (status byte, data [][]byte) {
	// After its size and type, m has the first and the last number (u32), the source ID (10 bytes), the product and the channel.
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
	held, lacking := n.pack(0, n.unit(0).unwrap(first), count, packing{messages: 255, bytes: maxDatagram - nyseHeader})
	flag := byte(flagResentPart)
	if len(held) == 1 {
		flag = flagResentOnly
	}
	for _, p := range held {
		data = append(data, nysePacket(flag, byte(p.count), onWire(p.first), p.body))
	}
	for _, p := range lacking {
		unavailable := le.AppendUint32([]byte{14, 0, nyseUnavailable, 0}, onWire(p.first))
		unavailable = le.AppendUint32(unavailable, onWire(p.first+p.count-1))
		data = append(data, nysePacket(flagUnavailable, 1, onWire(p.first), append(unavailable, n.Product, n.Channel)))
	}
	return '0', data
}
