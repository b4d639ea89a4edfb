package simulation

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
)

const (
	mold = "moldudp64"
	nyse = "nyse-pillar"
	cboe = "cboe-pitch"
	iex  = "iex-tp"
	cme  = "cme-mdp3"
)

var (
	groups      = [2]netip.AddrPort{netip.MustParseAddrPort("239.255.0.1:26400"), netip.MustParseAddrPort("239.255.0.2:26400")}
	answerGroup = netip.MustParseAddrPort("239.255.0.9:26409")
	senders     = [2]netip.AddrPort{netip.MustParseAddrPort("10.9.0.1:26400"), netip.MustParseAddrPort("10.9.1.1:26400")}
	serverAddr  = netip.MustParseAddrPort("10.9.0.2:18000")
	bucketAddr  = netip.MustParseAddrPort("10.8.0.1:9000")

	le, be = binary.LittleEndian, binary.BigEndian
)

// A venue sends one channel, and remembers all that it has sent. It builds the datagrams
// by the venues' specifications, without package feed. The mutex of the plant guards it.
type venue struct {
	plant *plant
	feed  string

	units    []*take // the current take of each unit
	takes    int     // counts them
	packets  []*packet
	messages map[string][]*message // by their bytes, which are unique unless the days begin alike

	sessions    int    // counts the names of sessions
	sender      int    // the index in senders
	silentUntil moment // during a failover
	resetAt     moment // If it is not 0, no message is sent, and the numbers begin again at this time.
	endsEarlyOn int    // the day, counted from 1

	isEnding  bool   // The take ends before the reset.
	oldEnd    []byte // is repeated each second, unless it is nil
	falseEnds int
	idles     int

	serverOutages int
	serverUpSince moment
	servers       map[*machine]server // Each site has its own login.
}

// A take is the messages of one unit from number 1 to the next reset or end.
type take struct {
	number, unit, session int
	messages              []*message
	packets               []*packet
	bytes                 int // of all messages with their lengths, for IEX
	repeatedEnds          int // is 1 or more after the end
	endedAt               moment
	resetOn               int // the day on which a reset has ended it, counted from 1
	resets                int // how many precede it since its session or day has begun
}

type message struct {
	packet *packet
	seq    int
	bytes  []byte
}

func (m *message) String() string {
	return fmt.Sprintf("message %d of take %d (sent %s)", m.seq, m.packet.take.number, formatMoment(m.packet.sent))
}

// A packet without messages is a heartbeat or an end.
type packet struct {
	take     *take
	index    int // among those of the take
	serial   int // among all packets, of which several may be sent at one moment
	sent     moment
	sender   int
	next     int // the number after its messages
	messages []*message
	datagram []byte

	followsEnd bool // It repeats the end, or is a heartbeat after it. That shows nothing about the time before.
}

// A server is one of package venuetest. Only one of Serve and Answer works.
type server struct {
	*venuetest.Venue
	Add    func(datagram []byte)
	Serve  func(net.Conn)
	Answer func(request []byte) [][]byte
}

func newVenue(ctx context.Context, w *plant) *venue {
	v := &venue{plant: w, feed: w.features["feed"], messages: map[string][]*message{}, servers: map[*machine]server{}}
	v.units = make([]*take, max(w.features.number("units"), 1))
	for _, s := range w.sites {
		if w.features.has("server") && v.feed != mold {
			v.servers[s.machine] = v.newServer(ctx, s.machine)
		}
	}
	return v
}

// The options of the request server in a configuration, and the content of its login file.
var serverOptions = map[string]struct{ options, login string }{
	cboe: {",answers=" + answerGroup.String(), "0001:FIRM:secret"},
	nyse: {",product=1,channel=1,answers=" + answerGroup.String(), "FIRM"},
	cme:  {",channel=1", "FIRM:secret"},
}

func (v *venue) newServer(ctx context.Context, client *machine) server {
	send := func(datagram []byte) {
		d := mcast.Datagram{Data: append([]byte(nil), datagram...), Src: serverAddr, Dst: answerGroup}
		v.plant.after(latency, func() {
			if v.serverOutages == 0 {
				client.deliver(d)
			}
		})
	}
	switch v.feed {
	case cboe:
		s := &venuetest.Cboe{SubID: "0001", User: "FIRM", Password: "secret", Send: send}
		go s.Run(ctx)
		return server{Venue: &s.Venue, Add: s.Add, Serve: s.Serve}
	case nyse:
		s := &venuetest.NYSE{SourceID: "FIRM", Product: 1, Channel: 1, Send: send}
		go s.Run(ctx)
		return server{Venue: &s.Venue, Add: s.Add, Serve: s.Serve}
	case cme:
		s := &venuetest.CME{User: "FIRM", Password: "secret", Channel: 1}
		return server{Venue: &s.Venue, Add: s.Add, Serve: s.Serve}
	}
	s := &venuetest.IEX{}
	return server{Venue: &s.Venue, Add: s.Add, Answer: s.Answer, Serve: func(conn net.Conn) { conn.Close() }}
}

// answer answers a request that has arrived by UDP. The server holds only the current take.
func (v *venue) answer(client *machine, request mcast.Datagram) {
	if v.serverOutages > 0 || v.units[0] == nil {
		return
	}
	var answers [][]byte
	if v.feed == mold {
		answers = v.answerMold(request.Data)
	} else {
		answers = v.servers[client].Answer(request.Data)
	}
	for _, data := range answers {
		client.deliver(mcast.Datagram{Data: data, Src: serverAddr, Dst: request.Src})
	}
}

func (v *venue) answerMold(request []byte) [][]byte {
	const size, mostMessages = 20, 40
	t := v.units[0]
	if len(request) != size || string(request[:10]) != t.name() {
		return nil
	}
	first, count := be.Uint64(request[10:]), min(uint64(be.Uint16(request[18:])), mostMessages)
	held := uint64(len(t.messages))
	if first == 0 || first > held || count == 0 {
		return nil
	}
	return [][]byte{v.encode(t, int(first), t.messages[first-1:min(first-1+count, held)])}
}

func (t *take) name() string { return fmt.Sprintf("SESSION%03d", t.session) }

// run sends until the end of the script. Its times differ from those of all events.
func (v *venue) run() {
	w := v.plant
	for at := 103*time.Millisecond + 7; at < w.end(); at += time.Second {
		w.sleepUntil(at)
		w.locked(func() { v.tick(at) })
	}
}

// tick sends the packets of one second.
func (v *venue) tick(now moment) {
	w := v.plant
	day, inDay := dayOf(now), now%dayLength
	isWeek := w.features.has("week")
	wakes, begins, ends := v.schedule()
	isFirstTick := inDay.Truncate(time.Second) == wakes
	switch {
	case isFirstTick && (day == 0 || !isWeek):
		v.beginTakes(true, 0)
	case v.resetAt != 0 && now >= v.resetAt && v.units[0] != nil:
		for _, t := range v.units {
			t.resetOn = day + 1
		}
		v.beginTakes(v.feed == iex || w.features.has("renames"), v.units[0].resets+1)
	}
	isNight := inDay < wakes || inDay >= venueSleeps
	if v.units[0] == nil || isNight && !isWeek || now < v.silentUntil {
		return
	}
	if v.oldEnd != nil {
		v.sendUnnumbered(v.oldEnd)
	}
	hasClosed := inDay >= ends || v.endsEarlyOn == day+1
	isLastDay := !isWeek || day == w.days()-1
	for _, t := range v.units {
		switch {
		case t.repeatedEnds > 0, hasClosed && isLastDay, v.isEnding:
			v.sendEnd(t)
		case v.falseEnds > 0:
			v.send(&packet{take: t, datagram: v.endOfSession(t)})
		case hasClosed, inDay < begins, v.resetAt != 0, v.idles > 0:
			v.sendHeartbeat(t)
		case w.features.has("short"):
			v.sendSingly(t)
		case inDay < begins+time.Second && w.features.has("busy"):
			v.sendBurst(t, w.features.number("busy"))
		default:
			v.sendData(t, 1+(len(t.packets)+t.number)%3, plain)
		}
	}
}

// schedule returns when the first packet of a day is sent, and when trading begins and ends.
func (v *venue) schedule() (wakes, begins, ends time.Duration) {
	switch f := v.plant.features; {
	case f.has("short"):
		return venueBegins, venueBegins, shortDayEnds
	case f.has("extended"):
		return venueWakes, venueBegins, venueEnds
	}
	return venueWakes, opens, closes + time.Second
}

// sendBurst sends at least count messages at once. A real venue begins its day so, with the list of its instruments.
func (v *venue) sendBurst(t *take, count int) {
	const messagesInPacket = 20
	for end := len(t.messages) + count; len(t.messages) < end; {
		v.sendData(t, messagesInPacket, plain)
	}
}

// isTrading reports whether a reset or an early end makes sense now.
func (v *venue) isTrading() bool {
	t := v.units[0]
	return t != nil && len(t.messages) > 0 && t.repeatedEnds == 0 && v.plant.now()%dayLength < venueEnds
}

func (v *venue) beginTakes(hasNewName bool, resets int) {
	v.resetAt = 0
	v.isEnding = false
	if hasNewName {
		v.sessions++
	}
	for _, s := range v.servers {
		s.NewDay()
	}
	for i := range v.units {
		v.takes++
		v.units[i] = &take{number: v.takes, unit: i + 1, session: v.sessions, resets: resets}
		if v.feed == nyse {
			v.sendData(v.units[i], 1, reset)
		}
	}
}

// A role is the meaning of a message.
type role int

const (
	plain role = iota
	reset
	last
	heartbeat // Only CME numbers its heartbeats.
)

// sendEnd sends the end if the feed has one, and then repeats it or sends heartbeats.
func (v *venue) sendEnd(t *take) {
	const repeats = 3
	t.repeatedEnds++
	t.endedAt = cmp.Or(t.endedAt, v.plant.now())
	switch {
	case t.repeatedEnds > repeats && !v.plant.features.has("repeats"):
	case v.feed == mold:
		v.send(&packet{take: t, datagram: v.endOfSession(t)})
	case t.repeatedEnds == 1 && (v.feed == cboe || v.feed == iex):
		v.sendData(t, 1, last)
	default:
		v.sendHeartbeat(t)
	}
}

// endOfSession returns that datagram of MoldUDP64.
func (v *venue) endOfSession(t *take) []byte {
	end := v.encode(t, len(t.messages)+1, nil)
	be.PutUint16(end[18:], 0xffff)
	return end
}

func (v *venue) sendHeartbeat(t *take) {
	if v.feed == cme {
		v.sendData(t, 1, heartbeat)
		return
	}
	v.send(&packet{take: t, datagram: v.encode(t, len(t.messages)+1, nil)})
}

func (v *venue) sendData(t *take, count int, r role) {
	if v.feed == cme {
		count = 1
	}
	p := &packet{take: t}
	first := len(t.messages) + 1
	for seq := first; seq < first+count; seq++ {
		m := &message{packet: p, seq: seq, bytes: v.newMessage(t, seq, r)}
		p.messages = append(p.messages, m)
		t.messages = append(t.messages, m)
		v.messages[string(m.bytes)] = append(v.messages[string(m.bytes)], m)
	}
	p.datagram = v.encode(t, first, p.messages)
	for _, m := range p.messages {
		t.bytes += 2 + len(m.bytes)
	}
	if r == reset {
		p.datagram[2] = 12 // the delivery flag
	}
	for _, s := range v.servers {
		s.Add(p.datagram)
	}
	v.send(p)
}

// newMessage returns a message as an archive stores it. No venue has defined the type of a plain one.
func (v *venue) newMessage(t *take, seq int, r role) []byte {
	id := fmt.Sprintf("%03d/%04d", t.number, seq)
	hasTime := r == reset // NYSE puts the time of sending into that message, so no two are alike.
	beginsAlike := t.resets == 0 || v.plant.features.has("resets_alike")
	if beginsAlike && seq <= v.plant.features.number("alike") && !hasTime {
		id = fmt.Sprintf("u%02d/%04d", t.unit, seq)
	}
	switch v.feed {
	case nyse:
		kind := map[role]uint16{plain: 999, reset: 1}[r]
		const productAndChannel = "\x01\x01"
		return append(le.AppendUint16([]byte{14, 0}, kind), id+productAndChannel...)
	case cboe:
		return append([]byte{10, map[role]byte{plain: 0xFE, last: 0x2D}[r]}, id...)
	case cme:
		packet := le.AppendUint64(le.AppendUint32(nil, uint32(seq)), uint64(v.plant.wall().UnixNano()))
		template := map[role]byte{plain: 250, heartbeat: 12}[r]
		return append(append(packet, 18, 0, 0, 0, template, 0, 1, 0, 9, 0), id...)
	case iex:
		if r == last {
			return le.AppendUint64([]byte("SC"), uint64(v.plant.wall().UnixNano()))
		}
	}
	return []byte("z" + id)
}

// encode returns the datagram of some messages, or a heartbeat.
func (v *venue) encode(t *take, first int, messages []*message) (b []byte) {
	var body []byte
	for _, m := range messages {
		switch v.feed {
		case mold:
			body = be.AppendUint16(body, uint16(len(m.bytes)))
		case iex:
			body = le.AppendUint16(body, uint16(len(m.bytes)))
		}
		body = append(body, m.bytes...)
	}
	count, now := len(messages), v.plant.wall()
	switch v.feed {
	case mold:
		b = be.AppendUint16(be.AppendUint64([]byte(t.name()), uint64(first)), uint16(count))
	case nyse:
		flag := map[bool]byte{true: 1, false: 11}[count == 0]
		b = le.AppendUint32(append(le.AppendUint16(nil, uint16(16+len(body))), flag, byte(count)), uint32(first))
		b = le.AppendUint32(le.AppendUint32(b, uint32(now.Unix())), uint32(now.Nanosecond()))
	case cboe:
		b = le.AppendUint32(append(le.AppendUint16(nil, uint16(8+len(body))), byte(count), byte(t.unit)), uint32(first))
	case iex:
		b = le.AppendUint32([]byte{1, 0, 0x03, 0x80, 1, 0, 0, 0}, uint32(t.session))
		b = le.AppendUint16(le.AppendUint16(b, uint16(len(body))), uint16(count))
		b = le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(t.bytes)), uint64(first)), uint64(now.UnixNano()))
	}
	return append(b, body...)
}

// send gives a packet to each line of each site.
func (v *venue) send(p *packet) {
	w := v.plant
	p.sent = w.now()
	p.index = len(p.take.packets)
	p.serial = len(v.packets)
	p.followsEnd = p.take.repeatedEnds > 1
	p.sender = v.sender
	p.next = len(p.take.messages) + 1
	p.take.packets = append(p.take.packets, p)
	v.packets = append(v.packets, p)
	for _, s := range w.sites {
		for i := range s.lines {
			s.lines[i].carry(s, p, groups[i])
		}
	}
}

// A line is the path from the venue to one site.
type line struct {
	cuts        int
	lossPercent int
	lag         time.Duration
	lastArrival moment
}

func (l *line) carry(s *site, p *packet, group netip.AddrPort) {
	l.transmit(s, mcast.Datagram{Data: p.datagram, Src: senders[p.sender], Dst: group}, func(isReceived bool) {
		if isReceived {
			s.noteReceived(p)
		} else {
			s.noteUnreceived(p)
		}
	})
}

// transmit calls arrived unless the line loses the datagram.
func (l *line) transmit(s *site, d mcast.Datagram, arrived func(isReceived bool)) {
	w := s.plant
	if l.cuts > 0 || w.rng.IntN(100) < l.lossPercent {
		return
	}
	// A line keeps the order of its packets, also when its lag ends.
	distance := time.Duration(s.machine.addr.As4()[1]) * latency // No two sites measure the same time.
	l.lastArrival = max(w.now()+distance+l.lag, l.lastArrival+time.Microsecond)
	w.after(l.lastArrival-w.now(), func() { arrived(s.machine.deliver(d)) })
}
