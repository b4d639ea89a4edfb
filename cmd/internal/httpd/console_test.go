package httpd

import (
	"bufio"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/web"
)

func TestViewersLeaveRoomForMonitoring(t *testing.T) {
	if busy := 2*web.MaxRequests + maxUploads + maxDownloads; busy >= maxConns {
		t.Fatalf("the console and the snapshots can occupy %d of %d connections", busy, maxConns)
	}
	url := serve(t, Config{Describe: always(capturing(sample("a", 0)))})
	for i := range maxConns {
		resp, err := http.Get(url + "/events")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		line, _ := bufio.NewReader(resp.Body).ReadString('\n')
		var d Document
		err = json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &d)
		if i < web.MaxRequests && (err != nil || len(d.Captured) != 1) || i >= web.MaxRequests && resp.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("viewer %d: %s %s", i, resp.Status, line)
		}
	}
	for _, path := range []string{"/healthz", "/metrics", "/", "/recordings", "/timeline?recording=c/S"} {
		if resp, text := do(t, "GET", url+path, nil); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s %s", path, resp.Status, text)
		}
	}
}

func TestCommandsForForeignHostNamesAreRefusedEvenWithoutAnOrigin(t *testing.T) {
	for _, c := range []struct {
		addr, host string
		accepted   bool
	}{
		{"127.0.0.1:80", "127.0.0.1:80", true},
		{"127.0.0.1:80", "10.1.2.3", true},
		{"[::1]:80", "[::1]:80", true},
		{"[::1]:80", "[::1]", true},
		{":80", "localhost:80", true},
		{":80", "LocalHost.", true},
		{":80", "", true},
		{"tape.example:80", "Tape.Example:80", true},
		{"tape.example:80", "tape.example", true},
		{":80", "evil.example", false},
		{"127.0.0.1:80", "evil.example:80", false},
		{"tape.example:80", "tape.example.evil:80", false},
		{"tape.example:80", "127.0.0.1.evil.example", false},
	} {
		for method, accepted := range map[string]bool{http.MethodPost: c.accepted, http.MethodGet: true} {
			r, w := httptest.NewRequest(method, "/pause", nil), httptest.NewRecorder()
			r.Host = c.host
			if RefuseOtherSites(c.addr, http.NotFoundHandler()).ServeHTTP(w, r); (w.Code == http.StatusNotFound) != accepted {
				t.Errorf("listening on %s, %s to %q: %d %s", c.addr, method, c.host, w.Code, w.Body)
			}
		}
	}
}

func TestLiveSessionsOfBrowsersNeedATrustedHostName(t *testing.T) {
	for _, c := range []struct {
		host, origin string
		accepted     bool
	}{
		{"127.0.0.1:80", "http://127.0.0.1:80", true},
		{"evil.example", "http://evil.example", false},
		{"tape.example", "", true},
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/live", nil), httptest.NewRecorder()
		r.Host, r.Header = c.host, http.Header{"Upgrade": {"websocket"}, "Origin": {c.origin}}
		if RefuseOtherSites(":80", http.NotFoundHandler()).ServeHTTP(w, r); (w.Code == http.StatusNotFound) != c.accepted {
			t.Errorf("%+v: %d %s", c, w.Code, w.Body)
		}
	}
}
