package snapshottest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// These clients let a test fetch a snapshot from Nasdaq's GLIMPSE, Cboe's spin server or NYSE's refresh service. They spell
// out the bytes of the venues' specifications on purpose: with moldtape's own encoders, a mistake would be made on both
// sides and go unnoticed.

// A Snapshot is what a client has received.
type Snapshot struct {
	Messages [][]byte // the orders and states, without the snapshot protocol's own messages
	Next     uint64   // the first message of the feed that the snapshot does not include
	Session  string   // of GLIMPSE
}

// WantBooks fails the test unless s gives the same books as the feed's messages before it. It checks that again after applying
// the later messages to both. It returns the number of orders in s.
func (s Snapshot) WantBooks(t testing.TB, protocol string, before, later [][]byte) (orders int) {
	t.Helper()
	joined, whole := NewBook(protocol), NewBook(protocol)
	joined.Apply(s.Messages...)
	whole.Apply(before...)
	joined.Want(t, whole)
	orders = len(whole.Orders())
	if protocol == "Pillar" { // A refresh does not have the feed's second.
		joined.Second = whole.Second
	}
	joined.Apply(later...)
	whole.Apply(later...)
	joined.Want(t, whole)
	return orders
}

// A Client is one connection. Its methods fail the test if the server breaks the protocol.
type Client struct {
	t    testing.TB
	conn net.Conn
	in   *bufio.Reader
}

// Dial connects to HOST:PORT. The test closes the connection at its end.
func Dial(t testing.TB, addr string) *Client {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(2 * time.Minute)) // Heartbeats must not keep a test waiting.
	return &Client{t, conn, bufio.NewReaderSize(conn, 1<<16)}
}

// Close closes the connection.
func (c *Client) Close() { c.conn.Close() }

func (c *Client) check(ok bool, what string, got []byte) {
	if !ok {
		c.t.Helper()
		c.t.Fatalf("want %s, got %x", what, got)
	}
}

func (c *Client) write(b []byte) {
	if _, err := c.conn.Write(b); err != nil {
		c.t.Fatal(err)
	}
}

func (c *Client) read(n int) []byte {
	b := make([]byte, n)
	if _, err := io.ReadFull(c.in, b); err != nil {
		c.t.Fatal(err)
	}
	return b
}

// soupPacket returns the next SoupBinTCP packet without its length. It answers a heartbeat ('H') with its own ('R'), and skips it.
func (c *Client) soupPacket() []byte {
	for {
		if packet := c.read(int(be.Uint16(c.read(2)))); packet[0] != 'H' {
			return packet
		}
		c.write([]byte{0, 1, 'R'})
	}
}

// Glimpse logs in to Nasdaq's GLIMPSE, and reads the snapshot. The session may be empty.
func (c *Client) Glimpse(user, password, session string) (s Snapshot) {
	c.t.Helper()
	// The Login Request has 47 bytes, and requests the sequence 1. Login Accepted ('A') has the session and that number.
	c.write(fmt.Appendf([]byte{0, 47, 'L'}, "%-6s%-10s%10s%20d", user, password, session, 1))
	accepted := c.soupPacket()
	c.check(len(accepted) == 31 && accepted[0] == 'A' && string(accepted[11:]) == fmt.Sprintf("%20d", 1), "a login with sequence 1", accepted)
	s.Session = strings.TrimSpace(string(accepted[1:11]))
	// The message types must come in this order: system events, the directory, the states of symbols, the orders, and the end
	// ('G').
	stages := map[byte]int{'S': 1, 'R': 2, 'H': 3, 'Y': 3, 'N': 3, 'h': 3, 'A': 4, 'F': 4, 'G': 5}
	sizes := map[byte]int{'A': 36, 'F': 40, 'G': 21}
	for stage := 1; ; {
		packet := c.soupPacket()
		m := packet[1:]
		c.check(packet[0] == 'S' && stages[m[0]] >= stage, "the types in their order", packet)
		stage = stages[m[0]]
		c.check(stage < 4 || len(m) == sizes[m[0]], "the size of the type", packet)
		if m[0] == 'G' {
			var err error
			s.Next, err = strconv.ParseUint(strings.TrimLeft(string(m[1:]), " "), 10, 64)
			c.check(err == nil, "a number", m)
			return s
		}
		s.Messages = append(s.Messages, m)
	}
}

// sized reads a frame of Cboe or NYSE, which begins with its whole size in two bytes.
func (c *Client) sized() []byte {
	size := c.read(2)
	return append(size, c.read(int(u16(size))-2)...)
}

// writeCboe sends one message behind Cboe's header: size (2 bytes), count of messages, unit, and sequence (4 bytes).
func (c *Client) writeCboe(m []byte) {
	c.write(slices.Concat([]byte{byte(8 + len(m)), 0, 1, 0, 0, 0, 0, 0}, m))
}

// cboeBlock returns the messages of the next frame; each begins with its size and its type. It answers and skips heartbeats,
// which have the count 0.
func (c *Client) cboeBlock() (messages [][]byte) {
	block := c.sized()
	for ; block[2] == 0; block = c.sized() {
		c.write([]byte{8, 0, 0, 0, 0, 0, 0, 0})
	}
	for rest := block[8:]; len(rest) > 0; rest = rest[rest[0]:] {
		messages = append(messages, rest[:rest[0]])
	}
	c.check(len(block) < 1500 && len(messages) == int(block[2]) && block[3] == 0 && u32(block[4:]) == 0, "a short block without numbers", block)
	return messages
}

// The types of the messages of Cboe's spin server.
const (
	imageAvailable = 0x80
	spinRequest    = 0x81
	spinResponse   = 0x82
	spinFinished   = 0x83
)

// Spin logs in to Cboe's spin server, and reads the first image that it offers.
func (c *Client) Spin(subID, user, password string) (s Snapshot) {
	c.t.Helper()
	// The Login has 22 bytes and the type 1. Its response has 3 bytes, the type 2, and the status 'A' for accepted.
	c.writeCboe(fmt.Appendf([]byte{22, 1}, "%-4s%-4s  %-10s", subID, user, password))
	login := c.cboeBlock()
	c.check(len(login) == 1 && string(login[0]) == "\x03\x02A", "an accepted login", login[0])
	offer := c.cboeBlock()[0]
	c.check(len(offer) == 6 && offer[1] == imageAvailable, "an image", offer)
	c.writeCboe(slices.Concat([]byte{6, spinRequest}, offer[2:]))
	block := c.cboeBlock()
	for block[0][1] == imageAvailable {
		block = c.cboeBlock()
	}
	// The response has its size, its type, the last sequence of the image (u32), the number of orders (u32) and a status.
	response := block[0]
	c.check(len(block) == 1 && len(response) == 11 && response[1] == spinResponse && response[10] == 'A', "an acceptance in a block of its own", response)
	c.check(u32(response[2:]) == u32(offer[2:]), "the requested image", response)
	sizes := map[byte]int{0x21: 34, 0x22: 26, 0x2F: 41} // of the three forms of Add Order
	var orders uint64
	var hasTime bool
	for {
		for _, m := range c.cboeBlock() {
			switch m[1] {
			case spinFinished:
				c.check(u32(m[2:]) == u32(offer[2:]) && orders == u32(response[6:]), "the end after all announced orders", m)
				s.Next = u32(m[2:]) + 1
				return s
			case 0x20: // Time
				hasTime = true
			case 0x21, 0x22, 0x2F:
				c.check(hasTime && len(m) == sizes[m[1]], "a whole order after a time", m)
				c.check(m[1] != 0x21 || m[33]&1 == 1, "a displayed order", m)
				orders++
			default:
				c.check(m[1] == 0x31 || m[1] == 0x98, "a status", m)
			}
			s.Messages = append(s.Messages, m)
		}
	}
}

// The types of NYSE's requests.
const (
	Mapping = 13
	Refresh = 15
)

// RequestNYSE requests something of product 11, channel 1, and returns the status. Symbol 0 means all.
func (c *Client) RequestNYSE(kind byte, symbol uint32, sourceID string) byte {
	c.t.Helper()
	size := map[byte]byte{Mapping: 21, Refresh: 20}[kind]
	request := make([]byte, 16+size)
	copy(request, []byte{16 + size, 0, 11, 1, 7}) // The packet header has 16 bytes: size, flag 11, one message, number 7.
	copy(request[16:], le.AppendUint32([]byte{size, 0, kind, 0}, symbol))
	copy(request[24:], sourceID)
	copy(request[34:], []byte{11, 1}) // product and channel
	c.write(request)
	response := c.sized()
	// The response has 29 bytes and the type 11. It repeats the number of the request, has zeros for the range of messages,
	// and repeats the source ID, the product and the channel. Its last byte is the status.
	want := slices.Concat([]byte{29, 0, 11, 0, 7, 0, 0, 0}, make([]byte, 8), request[24:36])
	c.check(len(response) == 45 && slices.Equal(response[16:44], want), "a response without a range", response)
	if response[44] == '0' { // The request is accepted.
		beat := c.sized()
		c.check(len(beat) == 16 && beat[2] == flagHeartbeat, "a heartbeat after the response", beat)
	}
	return response[44]
}

// The delivery flags of NYSE's packets.
const (
	flagHeartbeat     = 1
	flagRefreshStart  = 18
	flagRefreshMiddle = 19
	flagRefreshEnd    = 20
)

// A RefreshPacket is a datagram of NYSE's refresh group.
type RefreshPacket struct {
	Flag     byte
	Seq      uint64
	Messages [][]byte
}

// NextNYSE returns the next packet of the refresh group that is no heartbeat.
func (c *Client) NextNYSE(receive func() []byte) RefreshPacket {
	d := receive()
	for d[2] == flagHeartbeat {
		d = receive()
	}
	p := RefreshPacket{Flag: d[2], Seq: u32(d[4:])}
	for rest := d[16:]; len(rest) > 0; rest = rest[u16(rest):] {
		p.Messages = append(p.Messages, rest[:u16(rest)])
	}
	c.check(len(d) <= 1400 && int(u16(d)) == len(d) && int(d[3]) == len(p.Messages), "a whole packet", d)
	return p
}

// ReadRefresh reads a refresh of all symbols from the datagrams of the refresh group.
// Like one real client, it accepts flagRefreshStart only once, and stops at the first flagRefreshEnd.
func (c *Client) ReadRefresh(receive func() []byte) (s Snapshot) {
	c.t.Helper()
	var seq, packet, packets uint64 // The current symbol has so many packets, and packet of them were read.
	for isFirst := true; ; isFirst = false {
		p := c.NextNYSE(receive)
		// Each packet begins with a refresh header of four u16: its size, the type 35, the number of this packet within its
		// symbol, and the symbol's count of packets. In the first packet of a symbol, the feed's last included sequence
		// follows.
		header := p.Messages[0]
		isInOrder := p.Flag == flagRefreshEnd || isFirst && p.Flag == flagRefreshStart || !isFirst && p.Flag == flagRefreshMiddle
		c.check(isInOrder, "the flags 18, 19 and 20", []byte{p.Flag})
		c.check(isFirst || p.Seq == seq, "consecutive numbers", header)
		seq = p.Seq + uint64(len(p.Messages))
		if packet == packets { // The next symbol begins.
			c.check(len(header) == 16 && (isFirst || s.Next == u32(header[8:])+1), "a full header, with one number for all symbols", header)
			s.Next = u32(header[8:]) + 1
			packet = 0
			packets = u16(header[6:])
		} else {
			c.check(len(header) == 8, "a short header", header)
		}
		packet++
		c.check(u16(header[2:]) == 35 && u16(header[4:]) == packet && u16(header[6:]) == packets, "the next packet of the symbol", header)
		for _, m := range p.Messages[1:] {
			kind := u16(m[2:])
			c.check(kind == 3 || kind == 34 || kind == 106 && len(m) == 43, "a mapping, a status or an order", m)
		}
		s.Messages = append(s.Messages, p.Messages[1:]...)
		if p.Flag == flagRefreshEnd {
			c.check(packet == packets, "the symbol's last packet", header)
			return s
		}
	}
}
