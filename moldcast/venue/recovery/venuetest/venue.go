// Package venuetest imitates the recovery services of Cboe, NYSE, CME and IEX, for the tests
// of clients. It follows the venues' documents and uses none of moldtape's codecs, so a
// fault in those cannot hide itself.
//
// Set the exported fields of a server, and Add the original datagrams of its feed. Any
// goroutine may call any method. A server opens no socket, so it works with net.Pipe in a
// bubble of testing/synctest.
package venuetest

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	lap           = 1<<32 - 1 // the highest sequence number on the wire; 1 follows it
	maxDatagram   = 1400
	maxViolations = 100
)

var le = binary.LittleEndian

// Faults are the ways in which a server fails. It still logs and judges what it reads.
type Faults struct {
	// Lacks reports whether a message is missing. seq continues to count where the 32-bit number on the wire
	// returns to 1. The unit is 0 except at Cboe. Lacks must not call the server, whose lock is held.
	Lacks func(unit byte, seq uint64) bool

	Silent          bool // It writes nothing to a client, not even the response to a login.
	IgnoresRequests bool // It accepts logins and sends heartbeats, but answers no request.
	RefusesLogin    bool // NYSE refuses the source ID in each request. IEX has no login.
	Closes          bool // It closes each new connection at once.
	RefusesForRate  bool // It refuses requests as if a quota were spent. IEX is silent instead.
}

// Kind is the kind of an Event.
type Kind string

// The kinds of events.
const (
	Connect Kind = "connect"
	Login   Kind = "login" // At NYSE, each connection is one.
	Request Kind = "request"
	Reject  Kind = "reject" // follows its Login or Request
)

// An Event is an entry in the log of a server.
type Event struct {
	Time         time.Time
	Kind         Kind
	Unit         byte
	First, Count uint64 // as on the wire; of an IEX request, the lowest number and all ranges together
	Status       string // of a Reject
}

// Venue is what all servers share.
type Venue struct {
	mu         sync.Mutex
	faults     Faults
	units      map[byte]*sequence // A unit is a part of a feed with its own sequence numbers.
	today      map[Kind]int       // counts the day's events, for the quotas
	events     []Event
	violations []string
}

// SetFaults replaces the faults.
func (v *Venue) SetFaults(f Faults) { v.locked(func() { v.faults = f }) }

// NewDay forgets all messages and renews the daily quotas. The clock alone never does that.
func (v *Venue) NewDay() {
	v.locked(func() {
		clear(v.units)
		clear(v.today)
	})
}

// Events returns the log entries of one kind, oldest first.
func (v *Venue) Events(kind Kind) []Event {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.events), func(e Event) bool { return e.Kind != kind })
}

// Violations describes the first 100 times that a client broke a published limit or rule.
func (v *Venue) Violations() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.violations)
}

func (v *Venue) locked(f func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	f()
}

// log records an event, and returns how many of its kind the day has had. The caller holds the lock.
func (v *Venue) log(e Event) int {
	if v.today == nil {
		v.today = map[Kind]int{}
	}
	e.Time = time.Now()
	v.events = append(v.events, e)
	v.today[e.Kind]++
	return v.today[e.Kind]
}

func (v *Venue) violate(format string, args ...any) {
	if len(v.violations) < maxViolations {
		v.violations = append(v.violations, time.Now().UTC().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
	}
}

func (v *Venue) ignoresRequests() bool { return v.faults.Silent || v.faults.IgnoresRequests }

// A sequence holds the messages of one unit.
type sequence struct {
	messages map[uint64]message
	next     uint64
}

type message struct {
	bytes  []byte // with its length, as on the wire
	added  time.Time
	offset uint64 // in the stream of IEX
}

func (v *Venue) unit(unit byte) *sequence {
	if v.units == nil {
		v.units = map[byte]*sequence{}
	}
	if v.units[unit] == nil {
		v.units[unit] = &sequence{messages: map[uint64]message{}, next: 1}
	}
	return v.units[unit]
}

// unwrap converts a number from the wire to the count that is nearest to the newest message.
func (s *sequence) unwrap(wire uint32) uint64 {
	q := uint64(wire)
	for q+lap/2 < s.next {
		q += lap
	}
	return q
}

func onWire(q uint64) uint32 { return uint32((q-1)%lap + 1) }

// add stores the messages in the body of a datagram. The first has the number q, and size reads the length of each.
func (s *sequence) add(q, offset uint64, body []byte, size func([]byte) int) {
	for body = slices.Clone(body); len(body) > 0; q++ {
		n := size(body)
		s.messages[q] = message{body[:n], time.Now(), offset}
		offset += uint64(n)
		body = body[n:]
	}
	s.next = max(s.next, q)
}

func size8(b []byte) int  { return int(b[0]) }
func size16(b []byte) int { return int(le.Uint16(b)) }

// A piece is the content of one datagram. Without a body, it is a range that the server lacks.
type piece struct {
	first, count uint64
	body         []byte
}

// A packing limits a piece.
type packing struct{ messages, bytes int }

// pack cuts a range into pieces, regardless of the original packets.
func (v *Venue) pack(unit byte, first, count uint64, limit packing) (held, lacking []piece) {
	for q := first; q < first+count; q++ {
		m, ok := v.unit(unit).messages[q]
		if ok && (v.faults.Lacks == nil || !v.faults.Lacks(unit, q)) {
			held = limit.extend(held, q, m.bytes)
		} else {
			lacking = packing{messages: int(count)}.extend(lacking, q, nil)
		}
	}
	return held, lacking
}

// extend adds the message q to the last piece if it follows that and fits. Otherwise it begins a new piece.
func (limit packing) extend(pieces []piece, q uint64, message []byte) []piece {
	if len(pieces) > 0 {
		p := &pieces[len(pieces)-1]
		if p.first+p.count == q && int(p.count) < limit.messages && len(p.body)+len(message) <= limit.bytes {
			p.count++
			p.body = append(p.body, message...)
			return pieces
		}
	}
	return append(pieces, piece{q, 1, slices.Clone(message)})
}

// every calls f after each interval, until ctx is done.
func every(ctx context.Context, interval time.Duration, f func()) {
	for ticks := time.Tick(interval); ; {
		select {
		case <-ticks:
			f()
		case <-ctx.Done():
			return
		}
	}
}

func sendAll(send func([]byte), datagrams [][]byte) {
	for _, d := range datagrams {
		send(d)
	}
}
