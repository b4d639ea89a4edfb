package e2e

import (
	"net"
	web "net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestRetransmitReportsClientsReadersAndArchiveFaults(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const n = 500
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "in.bin"), BinaryFile(1, n+1), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, channel := range []string{"feed", "other"} {
		Run(t, dir, 0, "import", "in.bin", "--session", map[string]string{"feed": "E2E", "other": "BAD"}[channel], "--channel", channel)
	}
	p := Start(t, dir, "retransmit", "--listen", "127.0.0.1:0", "--recovery-listen", "127.0.0.1:0", "--http", "127.0.0.1:0")
	ready := p.Event("ready")
	http, ok := ready["http"].(string)
	if !ok {
		t.Fatalf("ready: %v", ready)
	}
	if code, m := MustGet(t, http, "/healthz"); code != 200 {
		t.Errorf("healthz: %d %v", code, m)
	}

	a := NewAsker(t, ready["retransmit"].(string))
	held := moldcast.Request{Session: Session, First: 7, Count: 3}
	if a.Ask(held, held) == nil {
		t.Fatal("no answer")
	}
	if a.Ask(moldcast.Request{Session: moldcast.Session([]byte("NOBODY    ")), First: 1, Count: 1}, moldcast.Request{Session: Session, First: 9, Count: 1}) != nil {
		t.Fatal("an unknown session was answered")
	}
	reader, err := net.Dial("tcp", ready["recovery"].(string))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()

	await := func(what string, ok func(s map[string]any) bool) {
		t.Helper()
		var s map[string]any
		for deadline := time.Now().Add(Hang); time.Now().Before(deadline); <-time.After(5 * time.Millisecond) {
			if s = Status(t, http); ok(s) {
				return
			}
		}
		t.Fatalf("%s: %v", what, s)
	}
	// The counters follow the answers, and the client may have repeated a request.
	await("a reader and the counters", func(s map[string]any) bool {
		q, streams := s["requests"].(map[string]any), s["streams"].(map[string]any)
		return Number(t, streams, "readers") == 1 && len(streams["list"].([]any)) == 1 && Number(t, q, "answered") >= 2 &&
			Number(t, q["top_clients"].([]any)[0].(map[string]any), "answered") == Number(t, q, "answered") &&
			int(Metric(t, http, "moldtape_requests_answered_total")) == Number(t, q, "answered")
	})
	s := Status(t, http)
	feed := s["channels"].([]any)[0].(map[string]any)
	x := feed["sessions"].([]any)[0].(map[string]any)
	if s["role"] != "retransmit" || s["state"] != "ok" || feed["channel"] != "feed" || x["session"] != "E2E" || Number(t, x, "head_seq") != n+1 || Number(t, x, "messages") != n || Number(t, x, "holes") != 0 {
		t.Errorf("status: %v", s)
	}
	q := s["requests"].(map[string]any)
	top := q["top_clients"].([]any)[0].(map[string]any)
	if Number(t, q["refused"].(map[string]any), "unknown_session") == 0 || top["client"] != "127.0.0.1" {
		t.Errorf("requests: %v", q)
	}
	if list := s["streams"].(map[string]any)["list"].([]any); len(list) != 1 || list[0].(map[string]any)["addr"] != reader.LocalAddr().String() || list[0].(map[string]any)["state"] != "login" {
		t.Errorf("readers: %v", list)
	}
	for flag, want := range map[string]string{"--readers": reader.LocalAddr().String(), "--clients": "unknown_session", "--json": `"role":"retransmit"`, "--log-level=info": "feed"} {
		if out := Run(t, dir, 0, "status", http, flag); !strings.Contains(out, want) {
			t.Errorf("status %s: %s", flag, out)
		}
	}

	if resp, err := web.Post("http://"+http+"/status", "text/plain", nil); err != nil || resp.StatusCode != 405 {
		t.Errorf("POST: %v %v", resp, err)
	}

	archive, away := filepath.Join(dir, "archive"), filepath.Join(dir, "away")
	if err := os.Rename(archive, away); err != nil {
		t.Fatal(err)
	}
	await("a missing archive", func(s map[string]any) bool { return s["state"] == "degraded" })
	if code, m := MustGet(t, http, "/healthz"); code != 503 || !strings.Contains(m["error"].(string), "archive") {
		t.Errorf("healthz: %d %v", code, m)
	}
	Run(t, dir, 1, "status", http)
	if err := os.Rename(away, archive); err != nil {
		t.Fatal(err)
	}
	await("a restored archive", func(s map[string]any) bool { return s["state"] == "ok" })

	// A damaged session is reported, but it is no reason for a restart.
	if err := os.Truncate(Glob(t, archive, "recordings/other/*/*.sst")[0], 10); err != nil {
		t.Fatal(err)
	}
	await("a session that is damaged", func(s map[string]any) bool {
		_, _ = a.Conn.Write(moldcast.AppendRequest(nil, moldcast.Request{Session: moldcast.Session([]byte("BAD       ")), First: 1, Count: 1}))
		x := s["channels"].([]any)[1].(map[string]any)
		return x["state"] == "degraded" && x["sessions"].([]any)[0].(map[string]any)["fault"] != nil
	})
	if code, m := MustGet(t, http, "/healthz"); code != 200 {
		t.Errorf("healthz: %d %v", code, m)
	}
	if out := Run(t, dir, 1, "status", http); !strings.Contains(out, "other/BAD") || !strings.Contains(out, "1..500 are damaged and not served") {
		t.Errorf("status: %s", out)
	}
	p.Signal(syscall.SIGTERM)
	p.Exit(0)
}
