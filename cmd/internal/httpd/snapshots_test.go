package httpd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

// recorded returns an archive that holds messages 1 to 9 of c/S.
func recorded(t *testing.T) (*store.Archive, store.Ref) {
	t.Helper()
	a, err := store.OpenWriter(filepath.Join(t.TempDir(), "a"), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	w, err := a.Record(store.Ref{Channel: "c", Session: moldcast.Session([]byte("S         "))})
	if err != nil {
		t.Fatal(err)
	}
	var framed []byte
	for range 9 {
		framed = moldcast.AppendMessage(framed, []byte("m"))
	}
	if _, err := w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(framed, 9), Arrival: 1, Time: 1}); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return a, w.Ref()
}

func TestSnapshotsAreStoredListedAndReturned(t *testing.T) {
	a, ref := recorded(t)
	url := serve(t, Config{Archive: a, SnapshotMax: 1 << 20})
	closed := serve(t, Config{Archive: a})
	// The server closes the connection when it refuses a body. A client that is still
	// sending a large one could see a reset instead of the answer.
	tight := serve(t, Config{Archive: a, SnapshotMax: 4}) + "/snapshots/c/S"
	at := url + "/snapshots/c/S"
	state := bytes.Repeat([]byte("state"), 100_000)
	resp, text := do(t, "PUT", at+"?seq=7", bytes.NewReader(state))
	if resp.StatusCode != 200 || !strings.Contains(text, `"session":"c/S","seq":7,"bytes":500000,`) {
		t.Fatal(resp.Status, text)
	}
	for _, c := range []struct {
		method, url, body string
		code              int
		want              string
	}{
		{"PUT", at + "?seq=3", "old", 200, `"seq":3`},
		{"PUT", at + "?seq=3", "old", 200, `"seq":3`},
		{"PUT", at + "?seq=3", "other", 409, "another snapshot"},
		{"PUT", at, "x", 400, "want a sequence"},
		{"PUT", at + "?seq=0", "x", 400, "want a sequence"},
		{"PUT", tight + "?seq=8", "12345", 413, "snapshot_max is 4"},
		{"PUT", url + "/snapshots/c/T?seq=8", "x", 404, "no such recording"},
		{"PUT", url + "/snapshots/c/..%2f..%2fetc?seq=8", "x", 404, "no such recording"},
		{"PUT", closed + "/snapshots/c/S?seq=8", "x", 403, "snapshot_max"},
		{"GET", at + "?seq=6", "", 200, "old"},
		{"GET", at + "?seq=2", "", 404, "no snapshot at or before 2"},
		{"GET", at + "?seq=x", "", 400, "want a sequence"},
		{"GET", closed + "/snapshots/c/S?seq=3", "", 200, "old"},
		{"GET", url + "/snapshots/c/T", "", 404, "no such recording"},
		{"DELETE", at + "?seq=3", "", 405, ""},
	} {
		resp, text := do(t, c.method, c.url, strings.NewReader(c.body))
		if resp.StatusCode != c.code || !strings.Contains(text, c.want) {
			t.Errorf("%s %s: %s %q, want %d %q", c.method, c.url, resp.Status, text, c.code, c.want)
		}
	}
	// The limit also applies to a body without Content-Length.
	if resp, text := do(t, "PUT", tight+"?seq=8", io.MultiReader(strings.NewReader("12345"))); resp.StatusCode != 413 {
		t.Error(resp.Status, text)
	}
	// An incomplete upload is an error of the client, and is not stored.
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "PUT /snapshots/c/S?seq=9 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nstate")
	_ = conn.(*net.TCPConn).CloseWrite()
	if b, _ := io.ReadAll(conn); !bytes.HasPrefix(b, []byte("HTTP/1.1 400 ")) || !bytes.Contains(b, []byte("the upload is incomplete")) {
		t.Errorf("%q", b)
	}
	resp, text = do(t, "GET", at, nil)
	if resp.Header.Get("Moldtape-Seq") != "7" || text != string(state) || len(resp.Header.Get("Moldtape-Sha256")) != 64 {
		t.Errorf("%v, %d bytes", resp.Header, len(text))
	}
	var list []snapshot.Info
	_, text = do(t, "GET", at+"/list", nil)
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list) != 2 || list[0].Seq != 3 || list[1].Bytes != 500_000 {
		t.Errorf("%s %v", text, err)
	}

	// Early damage gives an error. Later damage gives a short body.
	name := filepath.Join(a.Dir(), "recordings", "c", "S@1", "snapshots", "7")
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ at, code int }{{300_000, 200}, {200, 500}, {20, 500}} {
		bad := bytes.Clone(b)
		bad[c.at] ^= 4
		if err := os.WriteFile(name, bad, 0o644); err != nil {
			t.Fatal(err)
		}
		resp, text := do(t, "GET", at, nil)
		if resp.StatusCode != c.code || len(text) >= len(state) || c.code == 200 && !bytes.HasPrefix(state, []byte(text)) || c.code != 200 && !strings.Contains(text, "snapshot at 7") {
			t.Errorf("flipped at %d: %s, %d bytes", c.at, resp.Status, len(text))
		}
	}
	if v, err := a.View(ref); err != nil || len(snapshot.List(v)) != 2 {
		t.Errorf("want two snapshots: %v", err)
	}
}

func TestUploadsFromOtherSitesAreRefused(t *testing.T) {
	url := serve(t, Config{Port: &Port{Hosts: []string{"tape.example:80"}}, SnapshotMax: 100})
	for _, c := range []struct {
		host, origin string
		code         int
	}{
		{"127.0.0.1", "http://evil.example", 403},
		{"evil.example", "http://evil.example", 403}, // Its name resolves to this host.
		{"tape.example:80", "http://tape.example:80", 200},
		{"localhost:80", "http://localhost:80", 200},
		{"[::1]:80", "http://[::1]:80", 200},
		{"alias.example", "", 403},
	} {
		resp, text := do(t, "PUT", url+"/snapshots/c/S?seq=3", strings.NewReader("x"), "Host", c.host, "Origin", c.origin)
		if resp.StatusCode != c.code {
			t.Errorf("%+v: %s %s", c, resp.Status, text)
		}
	}
}

func TestStalledUploadsAreBoundedAndLeaveNothing(t *testing.T) {
	a, _ := recorded(t)
	url := serve(t, Config{Archive: a, SnapshotMax: 1 << 30, uploadSlack: time.Hour})
	dir := filepath.Join(a.Dir(), "recordings", "c", "S@1", "snapshots")
	var conns []net.Conn
	for i := range maxUploads {
		c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprintf(c, "PUT /snapshots/c/S?seq=%d HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\nhalf", i+1)
		conns = append(conns, c)
	}
	testenv.Eventually(t, "all uploads have started", func() bool { names, _ := os.ReadDir(dir); return len(names) == maxUploads })
	if resp, text := do(t, "PUT", url+"/snapshots/c/S?seq=9", strings.NewReader("x")); resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" {
		t.Error(resp.Status, text)
	}
	for _, c := range conns {
		c.Close()
	}
	testenv.Eventually(t, "a new upload is accepted", func() bool {
		resp, _ := do(t, "PUT", url+"/snapshots/c/S?seq=9", strings.NewReader("x"))
		return resp.StatusCode == 200
	})
	testenv.Eventually(t, "the stalled uploads are removed", func() bool { names, _ := os.ReadDir(dir); return len(names) == 1 })
}
