package mcast

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/rejoin"
	"github.com/moldtape/moldtape/moldcast/soup"
)

// streams is a recovery server in memory, of messages that are made at a rate.
type streams struct {
	t        testing.TB
	began    time.Time
	rate     int
	messages moldcast.Seq
	breaks   moldcast.Seq // after so many a connection breaks
	snapshot moldcast.Seq // 0: none
	wg       sync.WaitGroup
}

func (s *streams) head() moldcast.Seq {
	return 1 + min(s.messages, moldcast.Seq(time.Since(s.began).Seconds()*float64(s.rate)))
}

func (s *streams) dial(ctx context.Context, _ int) (net.Conn, error) {
	ours, theirs := net.Pipe()
	s.wg.Go(func() { s.serve(theirs) })
	return ours, ctx.Err()
}

func (s *streams) serve(conn net.Conn) {
	defer conn.Close()
	clock := NewClock()
	m := new(soupServer)
	buf := make([]byte, 1024)
	sent := moldcast.Seq(0)
	for {
		_ = conn.SetReadDeadline(time.Now().Add(5 * time.Millisecond))
		n, err := conn.Read(buf)
		var out []byte
		for b := buf[:n]; len(b) > 0; {
			k, login, err := m.Receive(clock.Now(), b)
			b = b[k:]
			if err != nil {
				s.t.Error(err)
				return
			}
			if login != nil {
				out = append(out, s.login(m, login, clock.Now())...)
			}
		}
		if m.Closing() || err != nil && !errors.Is(err, context.DeadlineExceeded) && !isTimeout(err) {
			return
		}
		if m.Poll(clock.Now()) != nil {
			return
		}
		out = append(out, m.Output(clock.Now())...)
		if m.Serving() && sent > s.breaks {
			return
		}
		for i := 0; m.Serving() && i < 200 && m.Next() < s.head(); i++ {
			var b [64]byte
			out, _ = soup.AppendData(out, moldcast.MessagesOf(moldcast.AppendMessage(nil, message(b[:], int(m.Next()-1))), 1))
			m.Sent(clock.Now(), 1)
			sent++
		}
		if m.Serving() && m.Next() == s.messages+1 {
			m.End()
			out = append(out, m.Output(clock.Now())...)
		}
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}

func isTimeout(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}

func (s *streams) login(m *soupServer, l *soup.Login, now moldcast.Instant) []byte {
	if !l.WantsSnapshot() {
		m.Accept(testSession, min(max(l.Seq, 1), s.head()))
		return nil
	}
	m.Accept(testSession, s.snapshot)
	state := []byte("state")
	out := append([]byte(nil), m.Output(now)...)
	out = soup.AppendSnapshot(out, soup.SnapshotPacket{Kind: soup.SnapshotBegin, Seq: s.snapshot, Size: 5, Sum: sha256.Sum256(state)})
	out = soup.AppendSnapshot(out, soup.SnapshotPacket{Kind: soup.SnapshotData, Data: state})
	return soup.AppendSnapshot(out, soup.SnapshotPacket{Kind: soup.SnapshotEnd, Size: 5})
}

// An error of what takes the snapshot ends Run.
func TestSnapshotFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := must[*Network](t)(NewNetwork(NetworkConfig{}))
		line := must[*Endpoint](t)(network.Listen(ListenConfig{Addr: netip.MustParseAddrPort("239.255.1.1:26400")}))
		server := &streams{t: t, began: time.Now(), rate: 1, messages: 10, breaks: 10, snapshot: 1}
		no := errors.New("no space left")
		c := (&check{t: t, first: 1}).config()
		c.Session = &testSession
		sub := must[*Subscriber](t)(NewSubscriber(SubscriberConfig{Receiver: c, Lines: []Socket{line}, Recovery: &RecoveryConfig{
			Config: rejoin.Config{Servers: 1, Snapshot: fullDisk{no}}, Names: []string{"memory"}, Dial: server.dial,
		}}))
		if err := sub.Run(t.Context()); !errors.Is(err, no) {
			t.Errorf("%v", err)
		}
		server.wg.Wait()
	})
}

type fullDisk struct{ err error }

func (f fullDisk) Begin(moldcast.Seq, uint64) error { return f.err }
func (f fullDisk) Write([]byte) error               { return f.err }
func (f fullDisk) Done() error                      { return f.err }

// soupServer is the state of one connection of a fake recovery server.
type soupServer struct {
	in, out []byte
	next    moldcast.Seq
	sent    moldcast.Instant
	closing bool
}

func (s *soupServer) Receive(_ moldcast.Instant, b []byte) (int, *soup.Login, error) {
	s.in = append(s.in, b[0])
	login, logout, err := soup.ReadFrame(bytes.NewReader(s.in), s.next != 0)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return 1, nil, nil
	}
	s.in, s.closing = nil, s.closing || logout
	return 1, login, err
}

func (s *soupServer) Poll(now moldcast.Instant) error {
	if s.Serving() && len(s.out) == 0 && time.Duration(now-s.sent) >= soup.Beat {
		s.out = soup.AppendHeartbeat(s.out)
	}
	return nil
}

func (s *soupServer) Output(now moldcast.Instant) (out []byte) {
	if out, s.out = s.out, nil; len(out) > 0 {
		s.sent = now
	}
	return out
}

func (s *soupServer) Accept(name moldcast.Session, first moldcast.Seq) {
	s.out, s.next = soup.AppendAccepted(s.out, name, first), first
}
func (s *soupServer) Sent(now moldcast.Instant, n int) { s.sent, s.next = now, s.next+moldcast.Seq(n) }
func (s *soupServer) Reject(c soup.Code)               { s.out, s.closing = soup.AppendRejected(s.out, c), true }
func (s *soupServer) Hole(r moldcast.Range)            { s.out, s.closing = soup.AppendHole(s.out, r), true }
func (s *soupServer) End()                             { s.out, s.closing = soup.AppendEnd(s.out), true }
func (s *soupServer) Gap(r moldcast.Range)             { s.out = soup.AppendGap(s.out, r) }
func (s *soupServer) Serving() bool                    { return s.next != 0 && !s.closing }
func (s *soupServer) Closing() bool                    { return s.closing }
func (s *soupServer) Next() moldcast.Seq               { return s.next }
