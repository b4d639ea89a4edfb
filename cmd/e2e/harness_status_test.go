package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Number returns a number of a JSON object.
func Number(t *testing.T, m map[string]any, key string) int {
	t.Helper()
	f, ok := m[key].(float64)
	if !ok {
		t.Fatalf("no number %q in %v", key, m)
	}
	return int(f)
}

// WaitStatus polls /status until ok returns true for the only channel.
func WaitStatus(t *testing.T, addr string, ok func(map[string]any) bool) {
	t.Helper()
	var last map[string]any
	for began := time.Now(); time.Since(began) < Hang; envtest.Pause(began) {
		last = Status(t, addr)
		if ok(last["channels"].([]any)[0].(map[string]any)) {
			return
		}
	}
	t.Fatalf("timeout; the last status is %v", last)
}

// Status returns the document /status.
func Status(t *testing.T, addr string) map[string]any {
	t.Helper()
	_, m := MustGet(t, addr, "/status")
	return m
}

// MustGet is like Get, but an error ends the test.
func MustGet(t *testing.T, addr, path string) (code int, m map[string]any) {
	t.Helper()
	code, m, err := Get(addr, path)
	if err != nil {
		t.Fatal(err)
	}
	return code, m
}

// Get returns the status code and the JSON object of an HTTP request.
func Get(addr, path string) (code int, m map[string]any, err error) {
	c, err := net.DialTimeout("tcp", addr, Hang)
	if err != nil {
		return 0, nil, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(Hang))
	fmt.Fprintf(c, "GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n", path)
	b, err := io.ReadAll(c)
	if err != nil {
		return 0, nil, err
	}
	head, body, _ := bytes.Cut(b, []byte("\r\n\r\n"))
	if err := json.Unmarshal(body, &m); err != nil {
		return 0, nil, fmt.Errorf("%s: %q: %w", path, b, err)
	}
	if _, err := fmt.Sscanf(string(head), "HTTP/1.0 %d", &code); err != nil {
		return 0, nil, fmt.Errorf("%s: %q", path, head)
	}
	return code, m, nil
}

// Decoded returns the value of a JSON text.
func Decoded[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return value
}

// DurableAt returns the durable watermark of the only session, or 0 if there is no session yet.
func DurableAt(t *testing.T, http string) int {
	t.Helper()
	sessions, _ := Status(t, http)["channels"].([]any)[0].(map[string]any)["sessions"].([]any)
	if len(sessions) != 1 {
		return 0
	}
	return Number(t, sessions[0].(map[string]any), "durable_seq")
}

// Scrape returns the text of /metrics.
func Scrape(t *testing.T, addr string) string {
	t.Helper()
	resp, err := http.Get("http://" + addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// Metric returns one value from /metrics.
func Metric(t *testing.T, addr, name string) float64 {
	t.Helper()
	for line := range strings.Lines(Scrape(t, addr)) {
		if rest, ok := strings.CutPrefix(line, name+" "); ok {
			f, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
			if err != nil {
				t.Fatal(err)
			}
			return f
		}
	}
	t.Fatalf("no %s in /metrics", name)
	return 0
}
