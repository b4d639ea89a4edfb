package remote

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestCommandsForForeignHostNamesAreRefused(t *testing.T) {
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
		for method, want := range map[string]bool{http.MethodPost: c.accepted, http.MethodGet: true} {
			called, s := false, &server{Config: Config{Addr: c.addr}}
			handler := s.endpoint(func(url.Values) error {
				called = true
				return errors.New("there is no player")
			})
			r, w := httptest.NewRequest(method, "/pause", nil), httptest.NewRecorder()
			r.Host = c.host
			if handler(w, r); called != want || (w.Code == http.StatusForbidden) == want {
				t.Errorf("listening on %s, %s to %q: %d %s", c.addr, method, c.host, w.Code, w.Body)
			}
		}
	}
}
