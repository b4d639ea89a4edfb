package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A quorumRig runs captures that acknowledge to a publisher.
type quorumRig struct {
	t                    *testing.T
	dir                  string
	group, requests, ack string
	nodes                map[string]*Process
	http                 map[string]string
}

func newQuorumRig(t *testing.T) *quorumRig {
	r := &quorumRig{t: t, dir: t.TempDir(), nodes: map[string]*Process{}, http: map[string]string{}}
	r.requests = "127.0.0.1:" + envtest.ReservePort(t)
	r.ack = "127.0.0.1:" + envtest.ReservePort(t)
	r.group = "239.255.78.1:" + envtest.ReservePort(t)
	return r
}

// capture starts a capture into the archive name.
func (r *quorumRig) capture(name string, args ...string) {
	p := Start(r.t, r.dir, Override([]string{"capture", "--archive", name, "--interface", "lo", "--line", r.group, "--request-server", r.requests,
		"--set", "ack=" + r.ack, "--http", "127.0.0.1:0", "--start", "beginning", "--gap-timeout", "1h"}, args...)...)
	r.nodes[name], r.http[name] = p, p.Event("ready")["http"].(string)
}

// kill sends SIGKILL to a capture, and returns the next_seq of its archive.
func (r *quorumRig) kill(name, session string) int {
	r.t.Helper()
	r.nodes[name].Signal(syscall.SIGKILL)
	r.nodes[name].Exit(-1)
	var list []map[string]any
	if err := json.Unmarshal([]byte(Run(r.t, r.dir, 0, "sessions", "--archive", name, "--json")), &list); err != nil {
		r.t.Fatal(err)
	}
	for _, s := range list {
		if s["session"] == session {
			return Number(r.t, s, "next_seq")
		}
	}
	r.t.Fatalf("archive %s has no %s: %v", name, session, list)
	return 0
}

// reach waits until a node holds a session durably up to seq, exclusive.
func (r *quorumRig) reach(name, session string, seq int) (s map[string]any) {
	r.t.Helper()
	WaitStatus(r.t, r.http[name], func(c map[string]any) bool {
		for _, x := range c["sessions"].([]any) {
			if s = x.(map[string]any); s["session"] == session && Number(r.t, s, "durable_seq") >= seq {
				return true
			}
		}
		return false
	})
	return s
}

// awaitAck waits until a node has acknowledged all its durable messages. The first
// acknowledgement may be older than the call, so it waits for two.
func (r *quorumRig) awaitAck(name string) {
	r.t.Helper()
	sent, first := 0, true
	WaitStatus(r.t, r.http[name], func(c map[string]any) bool {
		n := Number(r.t, c["acks"].(map[string]any), "sent")
		if first {
			sent, first = n, false
		}
		return n >= sent+2
	})
}

// publish starts a publisher that reads the messages of feed.
func (r *quorumRig) publish(session string, args ...string) *Process {
	p := Launch(r.t, r.dir, true, Override([]string{"publish", "--json", "--group", r.group, "--interface", "lo", "--session", session, "--input", "-",
		"--rate", "4000", "--retransmit-listen", r.requests, "--ack-listen", r.ack, "--gate", "--set", "heartbeat_interval=100ms", "--linger", "0s"}, args...)...)
	if got := p.Event("ready")["ack"]; got != r.ack {
		r.t.Fatalf("acknowledgements at %v, want %v", got, r.ack)
	}
	return p
}

// feed writes the messages [first, next) to a publisher. It closes the input after last.
func (r *quorumRig) feed(p *Process, first, next, last int) {
	r.t.Helper()
	if _, err := p.Stdin.Write(BinaryFile(moldcast.Seq(first), moldcast.Seq(next))); err != nil {
		r.t.Fatal(err)
	}
	if next > last {
		p.Stdin.Close()
	}
}

type published struct {
	Ended  bool
	Quorum struct {
		Seq      int `json:"quorum_seq"`
		Lag      int
		Archives []struct {
			State   string
			Silent  bool
			Durable int `json:"durable_seq"`
		}
	}
}

func (r *quorumRig) summary(p *Process, code int) (s published) {
	r.t.Helper()
	line := <-p.Lines
	p.Exit(code)
	if err := json.Unmarshal([]byte(line), &s); err != nil {
		r.t.Fatalf("%q: %v", line, err)
	}
	return s
}

// A quorum of two among three archives survives one kill and stops at the second.
// End of Session then waits until an archive returns.
func TestGateNeedsTheQuorumOfArchives(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const n = 12_000
	r := newQuorumRig(t)
	for _, name := range []string{"a1", "a2", "a3"} {
		r.capture(name)
	}
	p := r.publish("Q1", "--quorum", "2")
	r.feed(p, 1, 4000, n)
	r.reach("a1", "Q1", 2000)
	first := r.kill("a1", "Q1")
	r.feed(p, 4000, 8000, n)
	for _, name := range []string{"a2", "a3"} {
		r.reach(name, "Q1", 8000)
		r.awaitAck(name)
	}
	second := r.kill("a2", "Q1")
	r.feed(p, 8000, n+1, n)
	r.reach("a3", "Q1", n+1)
	p.Signal(syscall.SIGTERM)
	s := r.summary(p, 1)
	if s.Ended || len(s.Quorum.Archives) != 3 || s.Quorum.Lag != n+1-s.Quorum.Seq {
		t.Errorf("summary %+v", s)
	}
	if s.Quorum.Seq <= first || s.Quorum.Seq > second {
		t.Errorf("quorum at %d, archives at %d and %d", s.Quorum.Seq, first, second)
	}
	var acked []int
	for _, a := range s.Quorum.Archives {
		if a.State != "whole" {
			t.Errorf("archive %+v", a)
		}
		acked = append(acked, a.Durable)
	}
	if slices.Sort(acked); s.Quorum.Seq != acked[len(acked)-2] {
		t.Errorf("quorum at %d of %v", s.Quorum.Seq, acked)
	}
	if x := r.reach("a3", "Q1", n+1); x["state"] != "live" {
		t.Errorf("a3 received End of Session: %v", x)
	}

	// Now both of two archives are needed, and the killed one returns.
	r.capture("a1")
	p = r.publish("Q2", "--quorum", "2")
	r.feed(p, 1, 4000, n)
	r.reach("a1", "Q2", 2000)
	r.kill("a1", "Q2")
	r.feed(p, 4000, n+1, n)
	r.reach("a3", "Q2", n+1)
	r.capture("a1")
	s = r.summary(p, 0)
	if !s.Ended || s.Quorum.Seq != n+1 || s.Quorum.Lag != 0 || len(s.Quorum.Archives) != 2 {
		t.Errorf("summary %+v", s)
	}
	if at := r.kill("a1", "Q2"); at != n+1 {
		t.Errorf("the quorum held everything, archive a1 up to %d", at)
	}
}

// An archive restarts without its recording, or a new archive takes its place.
func TestQuorumDoesNotCountMessagesThatAnArchiveLost(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const n = 6000
	for what, lose := range map[string][]string{"session": {"a1/recordings/default", "a1/journal/000001"}, "archive": {"a1"}} {
		t.Run(what, func(t *testing.T) {
			r := newQuorumRig(t)
			r.capture("a1")
			r.capture("a2")
			// No server has the messages that have left the ring.
			p := r.publish("LOST", "--quorum", "2", "--ring", "1000", "--set", "gate_timeout=2s")
			// The ring keeps the messages after this one, so the gate waits until a1
			// returns with less.
			const killed = 5600
			for at := 1; at < n; at += 400 { // Small steps keep every gap inside the ring.
				r.feed(p, at, at+400, n)
				r.reach("a2", "LOST", at+400)
				if at+400 <= killed+1 {
					r.reach("a1", "LOST", at+400)
				}
				if at+400 == killed+1 {
					r.awaitAck("a1")
					r.kill("a1", "LOST")
				}
			}
			for _, name := range lose {
				if err := os.RemoveAll(filepath.Join(r.dir, name)); err != nil {
					t.Fatal(err)
				}
			}
			r.reach("a2", "LOST", n+1)
			r.capture("a1", "--request-server", "127.0.0.1:9") // Nothing answers there.
			WaitStatus(t, r.http["a1"], func(c map[string]any) bool {
				a, _ := c["acks"].(map[string]any)
				return a != nil && Number(t, a, "sent") > 0
			})
			// The messages cannot be repaired, so the gate times out.
			if s := r.summary(p, 1); s.Ended || s.Quorum.Seq != 1 || len(s.Quorum.Archives) != 2 {
				t.Errorf("summary %+v", s)
			}
		})
	}
}
