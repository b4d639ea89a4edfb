package httpd

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"
)

var guardedPaths = strings.Fields(`/ /status /status?all /metrics /events /recordings /timeline /audit /book /live /static/main.js
	/debug/pprof/ /pause /healthz/ /healthz/../status /healthz%2f..%2fstatus //healthz`)

func readSecurity(t *testing.T, text string) (Security, error) {
	name := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadSecurity(name)
}

func withPassword(t *testing.T) Security {
	hash, _ := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	s, err := readSecurity(t, "basic_auth_users: {ops: "+string(hash)+"}")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestStrangersLearnOnlyTheStateOfHealth(t *testing.T) {
	for code, port := range map[int]*Port{401: {Security: withPassword(t)}, 403: {Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}} {
		url := serve(t, Config{Port: port, Pprof: true, Describe: always(Document{Error: "/private/path"})})
		for _, path := range guardedPaths {
			for _, method := range []string{"GET", "HEAD", "PUT", "POST"} {
				if resp, _ := do(t, method, url+path, nil, "X-Forwarded-For", "10.0.0.1"); resp.StatusCode != code {
					t.Errorf("%s %s: %s, want %d", method, path, resp.Status, code)
				}
			}
		}
		if code, body := get(t, url+"/healthz"); code != 503 || body != `{"status":"degraded"}`+"\n" {
			t.Error(code, body)
		}
	}
}

func TestEveryRequestNeedsAKnownHostName(t *testing.T) {
	url := serve(t, Config{Port: &Port{Hosts: []string{":80", "tape.example:80", "Proxy.example"}}, Describe: always(capturing())})
	for host := range strings.FieldsSeq("10.1.2.3 [::1]:80 [::1] LocalHost. Tape.Example:443 proxy.example.") {
		if resp, text := do(t, "GET", url+"/status", nil, "Host", host); resp.StatusCode != 200 {
			t.Error(host, text)
		}
	}
	for host := range strings.FieldsSeq("evil.example tape.example.evil:80 127.0.0.1.evil.example x.tape.example") {
		for _, path := range append(guardedPaths, "/healthz") {
			if resp, text := do(t, "GET", url+path, nil, "Host", host); resp.StatusCode != 403 || !strings.Contains(text, "http_hosts") {
				t.Error(host, path, resp.Status)
			}
		}
	}
}

func TestWrongSecurityFilesAreRefusedWithoutTheirSecrets(t *testing.T) {
	for _, text := range []string{
		"basic_auth_users: {ops: SECRET}", "basic_auth_users: SECRET", "basic_auth_user: {ops: SECRET}", "ops:SECRET",
		"tls_server_config: {key: SECRET}", "tls_server_config: {cert: x, key: SECRET}", "rate_limit: {interval: 1s}",
	} {
		if _, err := readSecurity(t, text); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestOnlyTheRightPasswordPassesAndBcryptEndsWithIt(t *testing.T) {
	u, hashes := withPassword(t).users["ops"], newBudget()
	for _, password := range []string{"", "wrong", "wrong", "right", "wrong", "other", "", "right"} {
		if got := u.accepts(t.Context(), password, hashes, ""); got != (password == "right") {
			t.Errorf("%q: %v", password, got)
		} else if got {
			hashes = nil // Any further use panics.
		}
	}
}

func TestAFullLaneGetsItsShareAndDelaysOthersByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cost = 100 * time.Millisecond
		b := newBudget()
		var spent atomic.Int64
		for range 500 {
			go b.run(t.Context(), "flood", func() { time.Sleep(cost); spent.Add(int64(cost)) })
		}
		time.Sleep(time.Minute)
		if got := time.Duration(spent.Load()); got > (time.Minute+maxSaved)/coreShare+cost {
			t.Errorf("the flood has worked for %v", got)
		}
		began := time.Now()
		if err := b.pay(t.Context(), "other", cost); err != nil || time.Since(began) > 2*coreShare*cost {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(b.lanes) > 0 {
			t.Error("an empty lane is remembered")
		}
	})
}

func TestAFloodReplacesOnlyItsOwnConnections(t *testing.T) {
	const limit = 40
	port := &Port{Security: withPassword(t), Clients: limit - maxConns}
	url := serve(t, Config{Port: port, Describe: always(capturing())})
	dial := func(from byte) net.Conn {
		c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}).Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	logIn := func(c net.Conn) net.Conn {
		t.Helper()
		fmt.Fprintf(c, "HEAD /status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\n\r\n", base64.StdEncoding.EncodeToString([]byte("ops:right")))
		if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != 200 {
			t.Fatal(resp, err)
		}
		return c
	}
	neighbour, distant := logIn(dial(1)), logIn(dial(2))
	for range 3 * limit {
		dial(1)
	}
	logIn(dial(1)) // All earlier connections are accepted now.
	logIn(neighbour)
	for range 3 * limit {
		logIn(dial(1))
	}
	logIn(distant)
	if port.replaced.Load() == 0 {
		t.Error("no connection was replaced")
	}
}
