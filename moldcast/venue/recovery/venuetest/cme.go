package venuetest

import (
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"time"
)

const (
	cmeStep             = 5 * time.Second // the time that a client has for each of its messages
	cmeLogon, cmeLogout = 15, 16          // the templates of the core schema
)

// CME imitates the TCP replay service of one MDP 3.0 channel, for the tests of our client. A client sends FIX messages,
// whose tag 35 is the type: a Logon (A), one request (V) and a Logout (5). Whatever breaks CME's rules is noted in
// Violations. It skips the packets that it lacks.
//
// The embedded Venue has the stored packets, the faults that a test has set, and the log of events. CME has only one series of
// numbers, which is c.unit(0). Its method unwrap extends a 32-bit number from the wire to 64 bits. A link is one connection.
type CME struct {
	Venue
	User, Password string
	Channel        int
	CoreSchema     bool // for Logon and Logout; default the Global TCP Recovery schema
}

// Add stores a valid datagram. CME numbers packets, so the whole datagram counts as one message.
func (c *CME) Add(datagram []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.unit(0)
	s.add(s.unwrap(le.Uint32(datagram)), 0, datagram, func(b []byte) int { return len(b) })
}

// Serve serves one request, and closes the connection.
func (c *CME) Serve(conn net.Conn) {
	l := c.accept(conn)
	if l == nil {
		return
	}
	defer l.close()
	logon := c.read(l, "A")
	if logon == nil || !c.login(l, logon) {
		return
	}
	request := c.read(l, "V")
	if request == nil {
		return
	}
	c.replay(l, request)
	c.read(l, "5")
}

// read returns the fields of the next message, or nil unless it is valid and has the wanted type.
// Each field is TAG=VALUE and ends with the byte 1. Tag 9 is the length of the fields after it, and the last one, 10, is the
// sum of all bytes before it.
func (c *CME) read(l *link, want string) map[string]string {
	deadline := time.Now().Add(cmeStep)
	c.locked(func() {
		if c.ignoresRequests() { // The client must give up by itself.
			deadline = time.Time{}
		}
	})
	l.conn.SetReadDeadline(deadline)
	fields := map[string]string{}
	var sum byte
	var length int
	for {
		field, err := l.in.ReadString(1)
		if err != nil {
			return nil
		}
		tag, value, _ := strings.Cut(field[:len(field)-1], "=")
		fields[tag] = value
		if tag == "10" {
			break
		}
		for _, b := range []byte(field) {
			sum += b
		}
		length += len(field)
		if tag == "9" {
			length = 0
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case fields["9"] != strconv.Itoa(length) || fields["10"] != fmt.Sprintf("%03d", sum):
		c.violate("got 9=%s and 10=%s, want %d and %03d", fields["9"], fields["10"], length, sum)
	case fields["35"] == want:
		return fields
	case fields["35"] != "5": // A client may log out at any time.
		c.violate("got 35=%s, want %s", fields["35"], want)
	}
	return nil
}

// login checks the user (tag 553) and the password (tag 554).
func (c *CME) login(l *link, fields map[string]string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log(Event{Kind: Login})
	if fields["553"] != c.User || fields["554"] != c.Password || c.faults.RefusesLogin {
		c.refuse(l, "Invalid username or password")
		return false
	}
	l.write(c.admin(1, cmeLogon, []byte{30})) // the heartbeat interval in seconds
	return true
}

// replay answers a request for the packets from tag 1182 to tag 1183, both included, of the channel in tag 1180. Tag 262 is
// the id of the request.
func (c *CME) replay(l *link, fields map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first, _ := strconv.ParseUint(fields["1182"], 10, 64) // An invalid number is 0, or too high.
	last, _ := strconv.ParseUint(fields["1183"], 10, 64)
	count := last - first + 1
	c.log(Event{Kind: Request, First: first, Count: count})
	if first == 0 || last < first || last > math.MaxUint32 || count > 2000 || fields["262"] == "" {
		c.violate("a request for %d..%d with the ID %q", first, last, fields["262"])
		c.refuse(l, "Invalid range")
		return
	}
	s := c.unit(0)
	held, _ := c.pack(0, s.unwrap(uint32(first)), count, packing{messages: 1}) // one piece for each stored packet of the range
	switch {
	case c.ignoresRequests(): // It sends nothing.
	case fields["1180"] != strconv.Itoa(c.Channel):
		c.refuse(l, "Invalid channel")
	case c.faults.RefusesForRate:
		c.refuse(l, "Too many requests")
	case len(held) == 0 || time.Since(s.messages[held[0].first].added) > 24*time.Hour:
		c.refuse(l, "Packets are not available")
	default:
		for _, p := range held {
			l.write(cmeFrame(p.body))
		}
		c.logout(l, "Replay completed")
	}
}

func (c *CME) refuse(l *link, reason string) {
	c.log(Event{Kind: Reject, Status: reason})
	c.logout(l, reason)
}

func (c *CME) logout(l *link, reason string) {
	text := make([]byte, 180)
	copy(text, reason)
	l.write(c.admin(2, cmeLogout, text))
}

// admin returns the frame of a Logon or Logout. Its packet has the number and the time, and then one message, whose header of 10
// bytes is the five fields below.
func (c *CME) admin(number uint32, template int, body []byte) []byte {
	schema, version := 1, 13
	if !c.CoreSchema {
		template += 408 - cmeLogon // The recovery schema has them as 408 and 409.
		schema, version = 9, 0
	}
	b := le.AppendUint64(le.AppendUint32(nil, number), uint64(time.Now().UnixNano()))
	for _, field := range []int{10 + len(body), len(body), template, schema, version} {
		b = le.AppendUint16(b, uint16(field))
	}
	return cmeFrame(append(b, body...))
}

func cmeFrame(packet []byte) []byte {
	return append(le.AppendUint16(nil, uint16(len(packet))), packet...)
}
