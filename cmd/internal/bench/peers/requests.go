package main

import (
	"net/netip"
	"slices"
	"sort"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

const answerSize = 1472 // fills an IP packet of 1500 bytes

var requestAddr = netip.MustParseAddrPort("127.0.0.1:27711")

// A requestServer plays the venue's MoldUDP64 request server in the endurance test, and measures how soon the capture
// requests each gap. The sender's goroutine polls it between packets, so it uses a raw socket that never blocks.
type requestServer struct {
	fd       int
	channels map[moldcast.Session]*channel
	requests int
	delays   []float64 // ms from revealing a gap until the kernel received its first request

	buffer  [answerSize]byte
	control [64]byte // receives the time at which the kernel got a request
}

func newRequestServer(channels []*channel) *requestServer {
	fd := must(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0))
	check(unix.Bind(fd, &unix.SockaddrInet4{Addr: requestAddr.Addr().As4(), Port: int(requestAddr.Port())}))
	check(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
	check(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20))
	s := &requestServer{fd: fd, channels: map[moldcast.Session]*channel{}}
	for _, c := range channels {
		s.channels[c.session] = c
	}
	return s
}

// answerSome answers at most eight of the waiting requests, so that the feed stays on time.
func (s *requestServer) answerSome() {
	for range 8 {
		n, _, _, client, err := unix.Recvmsg(s.fd, s.buffer[:], s.control[:], unix.MSG_DONTWAIT)
		if err == unix.EAGAIN {
			return
		}
		check(err)
		s.requests++
		// The only control message is that of SO_TIMESTAMPNS, and its Timespec follows the header.
		received := time.Unix((*unix.Timespec)(unsafe.Pointer(&s.control[unix.CmsgLen(0)])).Unix())
		request := must(moldcast.ParseRequest(s.buffer[:n]))
		c := s.channels[request.Session]
		if c == nil || request.First >= c.next {
			continue // The channel is unknown, or has not sent that message yet.
		}
		// A gap is revealed when the first packet after a loss is sent. Only its first request is timed.
		c.gaps = slices.DeleteFunc(c.gaps, func(g gap) bool {
			isRequested := request.Range().Contains(g.first)
			if isRequested {
				s.delays = append(s.delays, 1e3*received.Sub(g.revealed).Seconds())
			}
			return isRequested
		})
		check(unix.Sendto(s.fd, c.answer(s.buffer[:], request), 0, client))
	}
}

// answer overwrites a buffer with a packet of the requested messages, as far as they were sent and fit.
// The channel has sent the packets of its feed below c.position, but has left out the first c.skipped messages.
func (c *channel) answer(buffer []byte, r moldcast.Request) []byte {
	first := r.First + c.skipped // in the numbers of the feed
	buffer = moldcast.AppendHeader(buffer[:0], c.session, r.First, 0)
	count := 0
	begin := sort.Search(c.position, func(i int) bool { return c.feed.Packet(i+1).First > first }) // the packet that has first
	for i := begin; i < c.position; i++ {
		p := c.feed.Packet(i)
		_, wanted := p.Msgs.Split(int(max(first, p.First) - p.First))
		fitting, rest := wanted.Split(wanted.Fit(int(r.Count)-count, answerSize-len(buffer)))
		buffer = append(buffer, fitting.Framed()...)
		count += fitting.Len()
		if rest.Len() > 0 {
			break
		}
	}
	moldcast.AppendHeader(buffer[:0], c.session, r.First, uint16(count)) // overwrites the header, now that the count is known
	return buffer
}
