package venuetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"time"
)

const (
	cboeLogin, cboeLoginResponse, cboeRequest, cboeResponse = 1, 2, 3, 4 // A message begins with its length and such a type.

	cboeHeader    = 8               // of a block of messages: size u16, count u8, unit u8, first sequence number u32
	cboeHeartbeat = 5 * time.Second // A client must send something at least this often.
)

// Cboe imitates a Gap Request Proxy with one session, for the tests of our client. It reads logins and requests
// over TCP, and passes the requested messages to Send. Whatever breaks Cboe's rules is noted in Violations.
// Refused requests count against its quotas. Of a range that it holds in part, it sends that part.
//
// The embedded Venue has the mutex, the stored messages of each unit (a part of the feed with its own numbers), the log of
// events, and the faults that a test has switched on. These are the messages, after their length and type:
//
//	Login      session sub-ID [4], user [4], 2 spaces, password [10]
//	Request    unit u8, first sequence number u32, count u16
//	Response   the fields of the request, and a status letter
type Cboe struct {
	Venue
	SubID, User, Password string
	Window                uint64                // how many of the newest messages it serves; default 1,000,000
	Send                  func(datagram []byte) // publishes on the multicast group for resent messages of the unit in byte 3

	session        *link // the connection that is logged in, or nil
	second, minute period
}

// A period counts the requests of a clock second or minute.
type period struct {
	began    time.Time
	requests int
}

func (p *period) count(length time.Duration) int {
	if began := time.Now().Truncate(length); !began.Equal(p.began) {
		*p = period{began: began}
	}
	p.requests++
	return p.requests
}

// Add stores the messages of a valid datagram of any unit.
func (c *Cboe) Add(datagram []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.unit(datagram[3])
	if first := le.Uint32(datagram[4:]); first != 0 { // 0 marks messages without numbers.
		s.add(s.unwrap(first), 0, datagram[cboeHeader:], size8)
	}
}

// Run sends heartbeats to the gap groups until ctx is done.
func (c *Cboe) Run(ctx context.Context) {
	every(ctx, time.Second, func() {
		var units []byte
		c.locked(func() { units = slices.Sorted(maps.Keys(c.units)) })
		for _, unit := range units {
			c.Send(cboeBlock(0, unit, 0, nil))
		}
	})
}

func cboeBlock(count, unit byte, first uint32, body []byte) []byte {
	b := le.AppendUint16(nil, uint16(cboeHeader+len(body)))
	b = le.AppendUint32(append(b, count, unit), first)
	return append(b, body...)
}

// Serve serves a connection until it ends, and closes it.
func (c *Cboe) Serve(conn net.Conn) {
	l := c.accept(conn)
	if l == nil {
		return
	}
	defer l.close()
	defer c.locked(func() {
		if c.session == l {
			c.session = nil
		}
	})
	for loggedIn := false; ; {
		messages, ok := c.read(l)
		if ok && !loggedIn {
			ok = c.login(l, messages)
			loggedIn = true
		}
		if !ok {
			return
		}
		for _, m := range messages {
			if m[1] == cboeRequest {
				c.request(l, m)
			}
		}
	}
}

// read returns the messages of the next block. It returns false if the connection has ended or the block is malformed.
func (c *Cboe) read(l *link) (messages [][]byte, ok bool) {
	since := time.Now()
	l.conn.SetReadDeadline(since.Add(2 * cboeHeartbeat))
	block, err := l.readBlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	isOpen := err == nil || errors.Is(err, os.ErrDeadlineExceeded)
	if isOpen && c.session == l && !c.faults.Silent && time.Since(since) > cboeHeartbeat {
		c.violate("no heartbeat for %v", time.Since(since))
	}
	if err != nil {
		return nil, false
	}
	messages, ok = split(block, cboeHeader, 2, size8)
	isShortRequest := func(m []byte) bool { return m[1] == cboeRequest && len(m) < 9 }
	if !ok || len(messages) != int(block[2]) || le.Uint32(block[4:]) != 0 || slices.ContainsFunc(messages, isShortRequest) {
		c.violate("the block %x is malformed", block)
		return nil, false
	}
	return messages, true
}

func (c *Cboe) login(l *link, messages [][]byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(messages) == 0 || messages[0][1] != cboeLogin || len(messages[0]) < 22 {
		c.violate("the first message is no Login")
		return false
	}
	c.log(Event{Kind: Login})
	status := byte('A') // accepted
	switch m := string(messages[0]); {
	case m[2:6] != fmt.Sprintf("%-4s", c.SubID):
		status = 'S' // unknown session
	case m[6:22] != fmt.Sprintf("%-4s  %-10s", c.User, c.Password), c.faults.RefusesLogin:
		status = 'N' // not authorised
	case c.session != nil:
		status = 'B' // session in use
	}
	l.write(cboeBlock(1, 0, 0, []byte{3, cboeLoginResponse, status}))
	if status != 'A' {
		c.log(Event{Kind: Reject, Status: string(status)})
		return false
	}
	c.session = l
	l.every(time.Second, func() {
		if time.Since(l.wroteAt) >= time.Second {
			l.write(cboeBlock(0, 0, 0, nil))
		}
	})
	return true
}

// request answers a request. It sends all, half or none of the data before the response, in turn, because the two come
// on different paths, and a client must accept them in any order.
func (c *Cboe) request(l *link, m []byte) {
	e := Event{Kind: Request, Unit: m[2], First: uint64(le.Uint32(m[3:])), Count: uint64(le.Uint16(m[7:]))}
	c.mu.Lock()
	number := c.log(e)
	status, data := c.judge(e, number)
	ignored := c.ignoresRequests()
	if status != 'A' && !ignored {
		c.log(Event{Kind: Reject, Status: string(status)})
	}
	c.mu.Unlock()
	if ignored {
		return
	}
	halves := 2 - (number-1)%3 // 2, 1, 0, 2, ... for the day's requests 1, 2, 3, 4, ...
	early := len(data) * halves / 2
	sendAll(c.Send, data[:early])
	response := cboeBlock(1, 0, 0, slices.Concat([]byte{10, cboeResponse}, m[2:9], []byte{status}))
	if number%2 == 0 { // Add an unknown type (0xee) and an extra byte, as a later version of the protocol may.
		response = cboeBlock(2, 0, 0, slices.Concat([]byte{3, 0xee, 0, 11, cboeResponse}, m[2:9], []byte{status, 0}))
	}
	c.locked(func() { l.write(response) })
	l.tasks.Go(func() {
		time.Sleep(2 * time.Millisecond)
		sendAll(c.Send, data[early:])
	})
}

// judge returns the status of the response to a request, and the datagrams that answer it. ofDay counts the day's requests.
// The status is A if it is accepted; D, M or S if the quota of the day, minute or second is spent; C for a wrong count; I for
// an unknown unit; and O if the messages are out of range.
func (c *Cboe) judge(e Event, ofDay int) (status byte, data [][]byte) {
	ofSecond, ofMinute := c.second.count(time.Second), c.minute.count(time.Minute)
	s := c.units[e.Unit]
	switch {
	case ofDay > 100_000:
		c.violate("request %d of the day", ofDay)
		return 'D', nil
	case ofMinute > 1500:
		c.violate("request %d of the minute", ofMinute)
		return 'M', nil
	case ofSecond > 320:
		c.violate("request %d of the second", ofSecond)
		return 'S', nil
	case e.Count > 100 || e.Count == 0 || e.First == 0:
		c.violate("a request for %d messages from %d", e.Count, e.First)
		return 'C', nil
	case s == nil:
		return 'I', nil
	case c.faults.RefusesForRate:
		return 'S', nil
	}
	first := s.unwrap(uint32(e.First))
	if first+cmp.Or(c.Window, 1_000_000) < s.next {
		if first+1_000_000 < s.next { // A client can only know the published window.
			c.violate("message %d is outside the window", e.First)
		}
		return 'O', nil
	}
	held, _ := c.pack(e.Unit, first, e.Count, packing{messages: int(e.Count+1) / 2, bytes: maxDatagram - cboeHeader}) // in halves
	if len(held) == 0 || first+e.Count > s.next {
		return 'O', nil
	}
	for _, p := range held {
		data = append(data, cboeBlock(byte(p.count), e.Unit, onWire(p.first), p.body))
	}
	return 'A', data
}
