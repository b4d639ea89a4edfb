package venue_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

// These clients are written from the venues' documents, and have the habits of other
// firms' clients. They must not use package recovery.

var le = binary.LittleEndian

func packFields(values ...any) (b []byte) {
	for _, value := range values {
		var err error
		if b, err = binary.Append(b, le, value); err != nil {
			panic(err)
		}
	}
	return b
}

type client struct {
	net.Conn
	t *testing.T
}

func (w world) dial(network string) client {
	conn, err := net.Dial(network, w.Addr().String())
	must(w.t, err)
	w.t.Cleanup(func() { conn.Close() })
	must(w.t, conn.SetDeadline(time.Now().Add(hang)))
	return client{conn, w.t}
}

func (c client) send(b []byte) {
	c.t.Helper()
	_, err := c.Write(b)
	must(c.t, err)
}

func (c client) read(n int) []byte {
	c.t.Helper()
	b := make([]byte, n)
	_, err := io.ReadFull(c, b)
	must(c.t, err)
	return b
}

// rest reads until the server closes.
func (c client) rest() []byte {
	c.t.Helper()
	b, err := io.ReadAll(c)
	if os.IsTimeout(err) {
		c.t.Fatal("the server has not closed the connection")
	}
	c.Close()
	return b
}

// frame reads a frame of Cboe or NYSE.
func (c client) frame() []byte {
	c.t.Helper()
	size := c.read(2)
	return append(size, c.read(int(le.Uint16(size))-2)...)
}

func (c client) want(got, want []byte) {
	c.t.Helper()
	wantPackets(c.t, [][]byte{got}, [][]byte{want})
}

// cboeBlock has a unit in its header, as one client has.
func cboeBlock(kind byte, body []byte) []byte {
	return packFields(uint16(10+len(body)), []byte{1, 7}, uint32(0), []byte{byte(2 + len(body)), kind}, body)
}

const cboeLogin = "0001FIRM  secret    "

func (c client) cboeLogIn(login string, status byte) client {
	c.t.Helper()
	c.send(cboeBlock(1, []byte(login)))
	c.want(c.frame(), []byte{11, 0, 1, 0, 0, 0, 0, 0, 3, 2, status})
	return c
}

func (c client) cboeRequest(unit byte, first uint32, count uint16, status byte) {
	c.t.Helper()
	c.send(cboeBlock(3, packFields(unit, first, count)))
	frame := c.frame()
	for len(frame) == 8 { // A slow test has let a heartbeat precede its request.
		frame = c.frame()
	}
	c.want(frame, packFields([]byte{18, 0, 1, 0, 0, 0, 0, 0, 10, 4, unit}, first, count, status))
}

func sourceID(id string) []byte { return append([]byte(id), make([]byte, 10-len(id))...) }

// nysePacket always has the sequence 1, as one client has.
func nysePacket(flag, count byte, kind uint16, body []byte) []byte {
	return packFields(uint16(20+len(body)), flag, count, []uint32{1, 0, 0}, uint16(4+len(body)), kind, body)
}

func nyseRange(first, last uint32) []byte {
	return packFields(first, last, sourceID("FIRM"), []byte{11, 52})
}

func (c client) nyseRequest(body []byte, status byte) {
	c.t.Helper()
	c.send(nysePacket(11, 1, 10, body))
	frame := c.frame()
	c.want(append(frame[:4:4], frame[16:]...), packFields([]byte{45, 0, 11, 1, 29, 0, 11, 0}, uint32(1), body, status))
}

// wantResent receives one answer of NYSE. It must have the messages of the original packets, in full packets.
func (w world) wantResent(original [][]byte) {
	w.t.Helper()
	type message struct {
		seq         uint32
		sent, bytes []byte
	}
	var rest []message
	for _, d := range original {
		for seq, b := le.Uint32(d[4:]), d[16:]; len(b) > 0; seq, b = seq+1, b[le.Uint16(b):] {
			rest = append(rest, message{seq, d[8:16], b[:le.Uint16(b)]})
		}
	}
	var want [][]byte
	for len(rest) > 0 {
		var body []byte
		n := 0
		for ; n < len(rest) && rest[n].seq == rest[0].seq+uint32(n) && 16+len(body)+len(rest[n].bytes) <= 1400; n++ {
			body = append(body, rest[n].bytes...)
		}
		want = append(want, packFields(uint16(16+len(body)), []byte{15, byte(n)}, rest[0].seq, rest[n-1].sent, body))
		rest = rest[n:]
	}
	if len(want) == 1 {
		want[0][2] = 13
	}
	wantPackets(w.t, w.group.take(w.t, len(want)), want)
}

// fix returns a message. Clients send 0, 1 or 2 of the tags 9 and 8.
func fix(tags int, body string) []byte {
	head := []string{"8=FIX.5.0|", fmt.Sprintf("9=%d|", len(body))}[2-tags:]
	b := []byte(strings.ReplaceAll(strings.Join(head, "")+body, "|", "\x01"))
	var sum byte
	for _, c := range b {
		sum += c
	}
	return fmt.Appendf(b, "10=%03d\x01", sum)
}

func (c client) cmePacket() (packet []byte, template uint16) {
	c.t.Helper()
	packet = c.read(int(le.Uint16(c.read(2))))
	return packet, le.Uint16(packet[16:])
}

// cmeReplay knows only one template for Logon, and the following one for Logout.
func (c client) cmeReplay(logon uint16, channel int, first, last uint64) (packets [][]byte, reason string) {
	c.t.Helper()
	tags := int(first % 3)
	c.send(fix(tags, "35=A|553=firm|554=secret|"))
	packet, template := c.cmePacket()
	if template == logon {
		schema := map[uint16]uint16{15: 1, 408: 9}[logon]
		c.want(packFields(packet[:4], packet[12:20]), packFields(uint32(1), []uint16{11, 1, logon, schema}))
		request := fix(tags, fmt.Sprintf("35=V|1180=%d|262=id|1182=%d|1183=%d|", channel, first, last))
		c.send(bytes.Repeat(request, 2)) // The second one must be ignored.
		for packet, template = c.cmePacket(); template != logon+1; packet, template = c.cmePacket() {
			packets = append(packets, packet)
		}
	}
	c.want(packet[12:18], packFields([]uint16{190, 180, logon + 1}))
	c.send(fix(tags, "35=5|"))
	c.want(c.rest(), nil)
	return packets, strings.TrimRight(string(packet[22:]), "\x00")
}

// iexRequest takes the protocol, the channel and the session from the feed.
func (k take) iexRequest(bounds ...uint64) []byte {
	return packFields([]byte{1, 1}, k.datagrams[0][2:12], uint32(len(bounds)/2), bounds)
}

func (c client) iexStream(requests ...[]byte) (segments [][]byte) {
	c.t.Helper()
	c.send(bytes.Join(requests, nil))
	for b := c.rest(); len(b) > 0; {
		size := 40 + int(le.Uint16(b[12:]))
		segments = append(segments, b[:size])
		b = b[size:]
	}
	return segments
}

func (c client) iexDatagrams(request []byte, n int) (segments [][]byte) {
	c.t.Helper()
	c.send(request)
	b := make([]byte, 1<<16)
	for range n {
		size, err := c.Read(b)
		must(c.t, err)
		segments = append(segments, bytes.Clone(b[:size]))
	}
	return segments
}
