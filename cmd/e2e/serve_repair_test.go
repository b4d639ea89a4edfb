package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

const (
	holed     = 6000 // messages of the recording, four in each packet
	holeEvery = 40   // One packet in ten is missing.
)

// missing reports whether q is in a hole.
func missing(q moldcast.Seq) bool { return (q-1)%holeEvery >= 20 && (q-1)%holeEvery < 24 }

// holedArchive captures a recording with 150 holes.
func holedArchive(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	capture := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--gap-timeout", "20ms", "--until-end")
	line := DialLines(t, capture.Event("ready"))[0]
	pc := Pacer{Rate: 30_000}
	for q := moldcast.Seq(1); q <= holed; q += 4 {
		if !missing(q) {
			_, _ = line.Write(Packet(q, q+4))
		}
		pc.Wait(q)
	}
	capture.Ended(holed+1, line)
	capture.Exit(0)
	return dir
}

// partialServer starts a server that has only some messages. It counts the requests for others.
func partialServer(t *testing.T, has func(moldcast.Seq) bool) (addr string, unanswered *atomic.Int64) {
	t.Helper()
	unanswered = new(atomic.Int64)
	conn := ServeAnswers(t, func(q moldcast.Request) []byte {
		end := q.First
		for end < q.Range().Next && end < q.First+25 && has(end) {
			end++
		}
		if end == q.First {
			unanswered.Add(1)
			return nil
		}
		return Packet(q.First, end)
	})
	return conn.LocalAddr().String(), unanswered
}

// repairReport is the output of `repair --json`.
type repairReport struct {
	OK       bool
	Holes    int
	Messages int
	Left     []struct {
		First moldcast.Seq `json:"first_seq"`
		Last  moldcast.Seq `json:"last_seq"`
	} `json:"hole_list"`
}

func parseReport(t *testing.T, out string) (r repairReport) {
	t.Helper()
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatalf("%v: %q", err, out)
	}
	return r
}

// A sender's ring has only the newest messages. The repair must not wait a whole
// budget for each older hole.
func TestRepairFillsWhatAServerStillHas(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := holedArchive(t)
	const from = 4503 // in the middle of a hole
	addr, unanswered := partialServer(t, func(q moldcast.Seq) bool { return q >= from })
	r := parseReport(t, Run(t, dir, 1, "repair", "E2E", "--from", addr, "--gap-timeout", "1h", "--json"))
	if r.Holes != 150 || r.Messages != 37*4+2 || len(r.Left) != 113 || r.Left[0].First != 21 || r.Left[112].Last != 4502 {
		t.Fatalf("%+v", r)
	}
	// Each message is requested at least three times, but there is no flood.
	if n := unanswered.Load(); n < 112*4*3 || n > 7000 {
		t.Errorf("%d requests for messages that the server lacks", n)
	}
	addr, _ = partialServer(t, func(q moldcast.Seq) bool { return q < 3000 && q/500%2 == 0 || q > 4000 })
	r = parseReport(t, Run(t, dir, 1, "repair", "E2E", "--from", addr, "--gap-timeout", "1h", "--json"))
	for _, h := range r.Left {
		if h.First < 3000 && h.First/500%2 == 0 || h.First > 4000 {
			t.Errorf("%d..%d is left", h.First, h.Last)
		}
	}
	addr, _ = partialServer(t, func(moldcast.Seq) bool { return true })
	if r = parseReport(t, Run(t, dir, 0, "repair", "E2E", "--from", addr, "--json")); !r.OK || len(r.Left) > 0 {
		t.Fatalf("%+v", r)
	}
	if !bytes.Equal(Exported(t, dir, "E2E"), BinaryFile(1, holed+1)) {
		t.Error("the repaired messages differ from the sent ones")
	}
}

func TestInterruptedRepairKeepsWhatItFilled(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := holedArchive(t)
	left := 200 // The server falls silent after so many of the missing messages.
	addr, unanswered := partialServer(t, func(q moldcast.Seq) bool {
		if missing(q) {
			left--
		}
		return left > 0
	})
	p := Start(t, dir, "repair", "E2E", "--from", addr, "--gap-timeout", "1h", "--json")
	deadline := time.Now().Add(Hang)
	for range 20 { // The repair continues to request.
		for was := unanswered.Load(); unanswered.Load() == was; {
			if time.Now().After(deadline) {
				t.Fatal("the requests have stopped")
			}
			<-time.After(time.Millisecond)
		}
	}
	p.Signal(syscall.SIGINT)
	var out strings.Builder
	for line := range p.Lines {
		fmt.Fprintln(&out, line)
	}
	p.Lines = nil
	p.Exit(130)
	r := parseReport(t, out.String())
	if r.OK || r.Messages == 0 || len(r.Left) == 0 || len(r.Left) >= 150 {
		t.Fatalf("%+v", r)
	}
	// The next repair fills only the rest.
	addr, _ = partialServer(t, func(moldcast.Seq) bool { return true })
	again := parseReport(t, Run(t, dir, 0, "repair", "E2E", "--from", addr, "--json"))
	if !again.OK || again.Holes != len(r.Left) || again.Messages+r.Messages != 150*4 {
		t.Fatalf("%+v, and then %+v", r, again)
	}
}
