package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
)

// rawLine receives datagrams without parsing them.
type rawLine struct {
	conn  *net.UDPConn
	mu    sync.Mutex
	got   []string
	at    []time.Time
	takes int    // calls of take
	over  string // the fence that was read last
}

// fence begins a datagram that a test sends after all others.
const fence = "over"

func newRawLine(t *testing.T) *rawLine {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadBuffer(4 << 20)
	l := &rawLine{conn: conn}
	t.Cleanup(func() { conn.Close() })
	go func() {
		buf := make([]byte, 1<<16)
		for {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			l.mu.Lock()
			if bytes.HasPrefix(buf[:n], []byte(fence)) {
				l.over = string(buf[:n])
			} else {
				l.got, l.at = append(l.got, string(buf[:n])), append(l.at, time.Now())
			}
			l.mu.Unlock()
		}
	}()
	return l
}

func (l *rawLine) addr() string { return l.conn.LocalAddr().String() }

// take returns all datagrams that were sent before the call.
func (l *rawLine) take(t *testing.T) (got []string, at []time.Time) {
	t.Helper()
	c := dial(t, l.addr())
	defer c.Close()
	l.takes++
	mine := fmt.Sprint(fence, l.takes)
	for end := time.Now().Add(hang); time.Now().Before(end); <-time.After(5 * time.Millisecond) {
		_, _ = c.Write([]byte(mine))
		l.mu.Lock()
		if l.over == mine {
			got, at = l.got, l.at
			l.got, l.at = nil, nil
			l.mu.Unlock()
			return got, at
		}
		l.mu.Unlock()
	}
	t.Fatal("the fence was not received")
	return nil, nil
}

// describe summarizes datagrams for a readable diff.
func describe(all []string) (out []string) {
	for _, d := range all {
		out = append(out, fmt.Sprintf("%d +%d, %d bytes", binary.BigEndian.Uint64([]byte(d)[10:]), binary.BigEndian.Uint16([]byte(d)[18:]), len(d)))
	}
	return out
}

func mark(next moldcast.Seq, count uint16) []byte {
	return moldcast.AppendHeader(nil, session, next, count)
}

// A replay sends each recorded heartbeat once, although two lines carried it. It sends a
// repaired message halfway between its neighbours, and nothing early.
//
// A busy machine may delay any packet, so the expectation follows from the times of this
// run. The tests of package replay check exact times.
func TestReplaySendsRecordedHeartbeatsAndRepairedMessages(t *testing.T) {
	t.Parallel()
	const (
		step      = 80 * time.Millisecond
		lost, end = 5, 7
	)
	dir := t.TempDir()
	src := newSource(t, 1000, 0)
	src.published(end)
	p := moldtape(t, dir, "capture", "--line", "127.0.0.1:0", "--line", "127.0.0.2:0", "--rerequest", src.addr(),
		"--http", "127.0.0.1:0", "--start", "live", "--until-end", "--nak-budget", "1h")
	ready := p.event("ready")
	lines, sent := lineAddrs(t, ready), 0
	type span struct{ from, to time.Time } // contains the arrival time of a packet
	send := func(pause time.Duration, d []byte) span {
		<-time.After(pause)
		from := time.Now()
		for _, l := range lines {
			_, _ = l.Write(d)
			if sent++; sent > 2 { // The first packet counts only after the next one confirms the session.
				waitStatus(t, ready["http"].(string), func(s map[string]any) bool { return num(t, s, "packets") >= sent })
			}
		}
		return span{from, time.Now()}
	}
	want := []string{string(mark(1, 0))} // A replay starts with a heartbeat.
	for q := moldcast.Seq(1); q < lost; q++ {
		send(step, packet(q, q+1))
		want = append(want, string(packet(q, q+1)))
	}
	beats := []span{send(step, mark(lost, 0)), send(step, mark(lost, 0)), send(step, mark(lost, 0))}
	send(2*step, packet(lost+1, end))
	p.ended(end, lines...)
	p.exit(0)
	at := recordedTimes(t, dir)
	if before, after := at[lost].Sub(at[lost-1]), at[lost+1].Sub(at[lost]); (before - after).Abs() > time.Microsecond {
		t.Errorf("the repaired message is %v after its predecessor and %v before its successor", before, after)
	}

	raw, started := newRawLine(t), time.Now()
	out := run(t, dir, 0, "replay", "E2E", "--group", raw.addr(), "--speed", "0.5", "--set", "heartbeat_interval=1m", "--linger", "0s", "--json")
	got, received := raw.take(t)
	repaired := slices.Index(got, string(packet(lost, lost+1)))
	beatsBefore := min(max(repaired-len(want), 0), len(beats))
	want = slices.Concat(want,
		slices.Repeat([]string{string(mark(lost, 0))}, beatsBefore),
		[]string{string(packet(lost, lost+1))},
		slices.Repeat([]string{string(mark(lost+1, 0))}, len(beats)-beatsBefore),
		[]string{string(packet(lost+1, end)), string(mark(end, moldcast.EndCount))})
	if !slices.Equal(want, got) || !strings.Contains(out, `"heartbeats":4,`) {
		t.Fatal(cmp.Diff(describe(want), describe(got)), out)
	}
	early := func(i int, recorded time.Time) bool { return received[i].Sub(started) < 2*recorded.Sub(at[1]) }
	if early(repaired, at[lost]) {
		t.Error("the repaired message was sent early")
	}
	for i, b := range beats {
		index, misplaced := lost+i, b.from.After(at[lost])
		if i >= beatsBefore {
			index, misplaced = index+1, b.to.Before(at[lost])
		}
		if misplaced || early(index, b.from) {
			t.Errorf("heartbeat %d was sent early, or on the wrong side of the repaired message: %v", i+1, describe(got))
		}
	}
}

// recordedTimes returns the time of each message of the session E2E.
func recordedTimes(t *testing.T, dir string) map[moldcast.Seq]time.Time {
	t.Helper()
	times := map[moldcast.Seq]time.Time{}
	for line := range strings.Lines(run(t, dir, 0, "export", "E2E", "-o", "-", "--format", "ndjson")) {
		var m struct {
			Seq  moldcast.Seq
			Time time.Time
		}
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			t.Fatal(err)
		}
		times[m.Seq] = m.Time
	}
	return times
}
