package e2e

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// describe summarizes datagrams for a readable diff.
func describe(all []string) (out []string) {
	for _, d := range all {
		out = append(out, fmt.Sprintf("%d +%d, %d bytes", binary.BigEndian.Uint64([]byte(d)[10:]), binary.BigEndian.Uint16([]byte(d)[18:]), len(d)))
	}
	return out
}

// A replay sends each recorded heartbeat once, although two lines carried it. It sends a
// repaired message halfway between its neighbours, and nothing early.
//
// A busy machine may delay any packet, so the expectation follows from the times of this
// run. The tests of package replay check exact times.
func TestReplaySendsRecordedHeartbeatsAndRepairedMessages(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const (
		step      = 80 * time.Millisecond
		lost, end = 5, 7
	)
	dir := t.TempDir()
	src := NewSource(t, 1000, 0)
	src.Published(end)
	p := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--line", "127.0.0.2:0", "--request-server", src.Addr(),
		"--http", "127.0.0.1:0", "--start", "live", "--until-end", "--gap-timeout", "1h")
	ready := p.Event("ready")
	lines, sent := DialLines(t, ready), 0
	type span struct{ from, to time.Time } // contains the arrival time of a packet
	send := func(pause time.Duration, d []byte) span {
		<-time.After(pause)
		from := time.Now()
		for _, l := range lines {
			_, _ = l.Write(d)
			if sent++; sent > 2 { // The first packet counts only after the next one confirms the session.
				WaitStatus(t, ready["http"].(string), func(s map[string]any) bool { return Number(t, s, "packets") >= sent })
			}
		}
		return span{from, time.Now()}
	}
	want := []string{string(Control(1, 0))} // A replay starts with a heartbeat.
	for q := moldcast.Seq(1); q < lost; q++ {
		send(step, Packet(q, q+1))
		want = append(want, string(Packet(q, q+1)))
	}
	beats := []span{send(step, Control(lost, 0)), send(step, Control(lost, 0)), send(step, Control(lost, 0))}
	send(2*step, Packet(lost+1, end))
	p.Ended(end, lines...)
	p.Exit(0)
	at := recordedTimes(t, dir)
	if before, after := at[lost].Sub(at[lost-1]), at[lost+1].Sub(at[lost]); (before - after).Abs() > time.Microsecond {
		t.Errorf("the repaired message is %v after its predecessor and %v before its successor", before, after)
	}

	raw, started := NewRawLine(t), time.Now()
	out := Run(t, dir, 0, "replay", "E2E", "--group", raw.Addr(), "--speed", "0.5", "--set", "heartbeat_interval=1m", "--linger", "0s", "--json")
	got, received := raw.Take(t)
	repaired := slices.Index(got, string(Packet(lost, lost+1)))
	beatsBefore := min(max(repaired-len(want), 0), len(beats))
	want = slices.Concat(want,
		slices.Repeat([]string{string(Control(lost, 0))}, beatsBefore),
		[]string{string(Packet(lost, lost+1))},
		slices.Repeat([]string{string(Control(lost+1, 0))}, len(beats)-beatsBefore),
		[]string{string(Packet(lost+1, end)), string(Control(end, moldcast.EndCount))})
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
	for line := range strings.Lines(Run(t, dir, 0, "export", "E2E", "-o", "-", "--format", "ndjson")) {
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
