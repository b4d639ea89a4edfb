package retransmit

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// foreign is a SoupBinTCP client that shares no code with package soup. It logs in
// for the next message, and reads until the session ends or it has most messages.
// It returns the messages, and whether the session has ended.
func foreign(addr string, next uint64, most int) (msgs [][]byte, ended bool, err error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, false, err
	}
	defer conn.Close()
	login := fmt.Sprintf("L%-6s%-10s%-10s%20d", "user", "password", "DAY1", next)
	if _, err := conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(login))), login...)); err != nil {
		return nil, false, err
	}
	accepted := false
	beat := time.Time{}
	for len(msgs) < most {
		if time.Since(beat) >= time.Second { // Without heartbeats the server would disconnect it.
			beat = time.Now()
			_ = conn.SetDeadline(beat.Add(time.Minute))
			_, _ = conn.Write([]byte("\x00\x01R")) // The next read reports any failure.
		}
		var size [2]byte
		if _, err := io.ReadFull(conn, size[:]); err != nil {
			return msgs, false, err
		}
		packet := make([]byte, binary.BigEndian.Uint16(size[:]))
		if _, err := io.ReadFull(conn, packet); err != nil {
			return msgs, false, err
		}
		switch packet[0] {
		case 'A':
			got, err := strconv.ParseUint(strings.TrimLeft(string(packet[11:]), " "), 10, 64)
			if err != nil || got != next || string(packet[1:11]) != "      DAY1" || len(packet) != 31 {
				return msgs, false, fmt.Errorf("accepted %q", packet)
			}
			accepted = true
		case 'S':
			if !accepted {
				return msgs, false, fmt.Errorf("a message before the login was accepted")
			}
			msgs = append(msgs, packet[1:])
		case 'H', '+':
		case 'Z':
			return msgs, true, nil
		default:
			return msgs, false, fmt.Errorf("packet %q", packet)
		}
	}
	return msgs, false, nil
}

// The client shares no code with package soup. It reconnects after each
// interruption.
func TestIndependentClientGetsTheWholeSession(t *testing.T) {
	t.Parallel()
	v := &tape{first: 1, head: 50_000, end: 50_000, cold: 40_000}
	s := tcp(t, StreamConfig{Recordings: v})
	for _, most := range []int{1 << 30, 7_001} {
		var all [][]byte
		for ended := false; !ended; {
			msgs, end, err := foreign(s.Addr().String(), uint64(len(all)+1), most)
			if err != nil {
				t.Fatal(err)
			}
			all, ended = append(all, msgs...), end
		}
		if len(all) != 49_999 {
			t.Fatalf("%d messages", len(all))
		}
		for i, m := range all {
			if want := fmt.Appendf(nil, "message %d", i+1); !bytes.Equal(m, want) {
				t.Fatalf("message %d is %q", i+1, m)
			}
		}
	}
}

// They must not delay other readers.
func TestStalledTCPReadersAreDisconnected(t *testing.T) {
	t.Parallel()
	v := &tape{first: 1, head: 4_000_000, end: 4_000_000}
	const lazy = 4
	withLazyClients := func(stall time.Duration) *StreamServer {
		s := tcp(t, StreamConfig{Recordings: v, Stall: stall})
		for range lazy {
			conn, err := net.Dial("tcp", s.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			_ = conn.(*net.TCPConn).SetReadBuffer(16 << 10)
			if _, err := fmt.Fprintf(conn, "\x00\x2fL%-6s%-10s%-10s%20d", "", "", "DAY1", 1); err != nil {
				t.Fatal(err)
			}
		}
		return s
	}
	// On a busy machine, a short limit would also disconnect the client that reads.
	s := withLazyClients(time.Hour)
	if msgs, _, err := foreign(s.Addr().String(), 1, 30_000); err != nil || len(msgs) != 30_000 {
		t.Fatalf("%d messages, %v", len(msgs), err)
	}
	s = withLazyClients(300 * time.Millisecond)
	for limit := time.Now().Add(time.Minute); s.Stats().Ends[StreamStalled] < lazy; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(limit) {
			t.Fatalf("%+v", s.Stats())
		}
	}
}

// A client without TLS is counted, and a client that stops reading is disconnected.
func TestStreamWorksOverTLS(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(http.NotFoundHandler()) // for its certificate
	defer web.Close()
	trust := web.Client().Transport.(*http.Transport).TLSClientConfig
	v := &tape{first: 1, head: 4_000_000, end: 4_000_000}
	cfg := StreamConfig{Recordings: v, TLS: &tls.Config{Certificates: web.TLS.Certificates}}
	s := tcp(t, cfg)
	dial := func(s *StreamServer, from uint64) (*client, error) {
		conn, err := tls.Dial("tcp", s.Addr().String(), trust)
		if err != nil {
			return nil, err
		}
		return speak(conn, soup.Login{Session: day1, Seq: moldcast.Seq(from)}), nil
	}
	c, err := dial(s, 3_900_000)
	if err != nil {
		t.Fatal(err)
	}
	if c.run(nil); c.end != v.end {
		t.Errorf("end %d (%v)", c.end, c.err)
	} else {
		c.check(t, 3_900_000, v.end)
	}
	if _, _, err := foreign(s.Addr().String(), 1, 1); err == nil {
		t.Error("a stream without TLS")
	}
	ends := func(s *StreamServer, e StreamEnd, n uint64) {
		t.Helper()
		for limit := time.Now().Add(time.Minute); s.Stats().Ends[e] < n; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(limit) {
				t.Fatalf("%v: %+v", e, s.Stats())
			}
		}
	}
	ends(s, StreamProtocol, 1)

	cfg.Stall = 300 * time.Millisecond
	s = tcp(t, cfg)
	lazy, err := dial(s, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer lazy.conn.Close()
	_, _ = lazy.conn.Write(lazy.m.Output(0))
	ends(s, StreamStalled, 1)
}

func TestLoginTimeoutIncludesTheTLSHandshake(t *testing.T) {
	world(t, &tape{}, StreamConfig{TLS: new(tls.Config)}, func(t *testing.T, s *StreamServer, p *pipes) {
		p.dial()
		time.Sleep(soup.LoginTimeout + 2*lingerTime)
		if st := s.Stats(); st.Ends[StreamNoLogin] != 1 {
			t.Errorf("%+v", st)
		}
	})
}
