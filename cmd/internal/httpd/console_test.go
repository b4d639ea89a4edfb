package httpd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// archiveOf returns an archive in memory. Each recording has one message in each of its seconds.
func archiveOf(t testing.TB, seconds int, names ...string) *store.Archive {
	t.Helper()
	a, err := store.OpenWriter("/a", store.Options{FS: vfs.NewMem(), Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	for _, name := range names {
		addSeconds(t, a, name, seconds)
	}
	return a
}

func addSeconds(t testing.TB, a *store.Archive, name string, seconds int) {
	t.Helper()
	ref, _ := store.ParseRef(name)
	r, err := a.Record(ref)
	if err != nil {
		t.Fatal(err)
	}
	_, _, head := r.Watermarks()
	p := moldcast.Piece{First: max(head, 1), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1)}
	for ; seconds > 0 && err == nil; seconds, p.First = seconds-1, p.First+1 {
		p.Time = moldcast.StampOf(time.Date(2020, 1, 1, 0, 0, int(p.First), 0, time.UTC))
		_, err = r.Append(p)
	}
	if err := errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
}

func request(ctx context.Context, h http.Handler, url string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil))
	return w
}

func TestPageIsProtectedAndRevalidated(t *testing.T) {
	h := ConsoleHandler(t.Context(), ConsoleConfig{}, http.NotFoundHandler())
	page := request(t.Context(), h, "/")
	for name, want := range map[string]string{
		"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff",
		"Content-Security-Policy": "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'",
	} {
		if got := page.Header().Get(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	r, again := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	r.Header.Set("If-None-Match", page.Header().Get("ETag"))
	if h.ServeHTTP(again, r); again.Code != http.StatusNotModified {
		t.Errorf("an unchanged page gets %d", again.Code)
	}
}

func TestAnswersAndErrors(t *testing.T) {
	a := archiveOf(t, 4, "c/S", "hidden/SECRET")
	for _, v := range a.Resident().Views() {
		if err := a.Hold(v.Ref(), store.Hold{Reason: "case 7", By: "ann"}); err != nil {
			t.Fatal(err)
		}
	}
	h := ConsoleHandler(t.Context(), ConsoleConfig{Archive: a, Channels: []string{"c"}}, http.NotFoundHandler())
	for _, c := range []struct {
		url  string
		code int
		text string
	}{
		{"/recordings", 200, `"recordings":[{"name":"c/S","channel":"c",`},
		{"/recordings", 200, `"forecast":{"bytes_per_day":0,"seconds_until_full":null,"text":"`},
		{"/audit", 200, `"event":"hold","session":"c/S","by":"ann","reason":"case 7"}],`},
		{"/timeline?recording=c/S", 200, `"from":"2020-01-01T00:00:01Z","step_seconds":1,"messages":[1,1,1,1],`},
		{"/timeline?recording=c/S&steps=2", 200, `"messages":[2,2],"peak":[1,1],"repaired":[0,0],"missing":[0,0],"events":[],"omitted_events":0,`},
		{"/timeline?recording=c/S&from=2020-01-01T01:00:04%2B01:00&to=2020-01-01T00:00:16Z", 200, `"step_seconds":1,"messages":[1,0,0,`},
		{"/timeline?recording=c/S&from=2020-01-01T00:00:01.9Z&to=2020-01-01T00:00:02.1Z&steps=2", 200, `"step_seconds":0.1,"messages":[0,1],`},
		{"/timeline?recording=c/S&from=9999-01-01T00:00:00Z", 400, "want a time"},
		{"/moment?recording=c/S&at=00:00:02", 404, "page not found"}, // A replay has no moments.
		{"/timeline?recording=c/S&from=noon", 400, `from "noon": want a time`},
		{"/timeline?recording=c/S&from=2020-01-02T00:00:00Z&to=2020-01-01T00:00:00Z", 400, "to is before from"},
		{"/timeline?recording=c/S&steps=2001", 400, "want 1..2000"},
		{"/timeline?recording=../S", 400, "want CHANNEL/SESSION"},
		{"/timeline", 400, "want CHANNEL/SESSION"},
		{"/timeline?recording=c/S@2", 404, "there is no recording c/S@2"},
		{"/timeline?recording=hidden/X", 404, "there is no recording"},
		{"/timeline?recording=hidden/SECRET", 404, "there is no recording"},
		{"/static/none.js", 404, ""},
		{"/static/..%2Fweb.go", 404, ""},
	} {
		w := request(t.Context(), h, c.url)
		if text := w.Body.String(); w.Code != c.code || !strings.Contains(text, c.text) || strings.Contains(text, "SECRET") && !strings.Contains(c.url, "SECRET") {
			t.Errorf("%s: %d %s", c.url, w.Code, text)
		}
	}
}

func TestAnswersAreSharedForASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := archiveOf(t, 1, "c/S")
		h := ConsoleHandler(t.Context(), ConsoleConfig{Archive: a}, http.NotFoundHandler())
		for _, url := range []string{"/recordings", "/timeline?recording=c/S"} {
			first := request(t.Context(), h, url).Body.String()
			addSeconds(t, a, "c/S", 1)
			shared := request(t.Context(), h, url).Body.String()
			time.Sleep(time.Second)
			if later := request(t.Context(), h, url).Body.String(); shared != first || later == first {
				t.Errorf("%s:\n%s\n%s\n%s", url, first, shared, later)
			}
		}
	})
}

func TestUnchangedAnswerIsNotSentAgain(t *testing.T) {
	h := ConsoleHandler(t.Context(), ConsoleConfig{Archive: archiveOf(t, 1, "c/S")}, http.NotFoundHandler())
	r, again := httptest.NewRequest(http.MethodGet, "/recordings", nil), httptest.NewRecorder()
	r.Header.Set("If-None-Match", request(t.Context(), h, "/recordings").Header().Get("ETag"))
	if h.ServeHTTP(again, r); again.Code != http.StatusNotModified {
		t.Errorf("an unchanged list gets %d", again.Code)
	}
}

func TestLargeStatusIsSentLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		status := strings.Repeat("x", 10*eventBytesPerSecond)
		h := ConsoleHandler(t.Context(), ConsoleConfig{Status: func(context.Context) (any, error) { return status, nil }}, http.NotFoundHandler())
		watching, cancel := context.WithTimeout(t.Context(), 2*maxEventAge+time.Second)
		defer cancel()
		if n := strings.Count(request(watching, h, "/events").Body.String(), "data:"); n != 3 {
			t.Errorf("got %d events, want 3", n)
		}
	})
}

// stalledViewer accepts no data until its context is done.
type stalledViewer struct {
	http.ResponseWriter
	ctx context.Context
}

func (v stalledViewer) Write([]byte) (int, error) {
	<-v.ctx.Done()
	return 0, v.ctx.Err()
}

func TestViewersShareOneStatusASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		h := ConsoleHandler(t.Context(), ConsoleConfig{Status: func(context.Context) (any, error) {
			if calls.Add(1) == 2 {
				return nil, errors.New("two\nlines")
			}
			return calls.Load(), nil
		}}, http.NotFoundHandler())
		watching, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		var viewers sync.WaitGroup
		viewers.Go(func() {
			h.ServeHTTP(stalledViewer{httptest.NewRecorder(), watching}, httptest.NewRequest(http.MethodGet, "/events", nil))
		})
		for range maxViewers - 1 {
			viewers.Go(func() {
				const want = "data: 1\n\nevent: problem\ndata: \"two\\nlines\"\n\ndata: 3\n\n"
				if got := request(watching, h, "/events").Body.String(); got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		}
		synctest.Wait()
		if w := request(watching, h, "/events"); w.Code != http.StatusServiceUnavailable {
			t.Errorf("one viewer too many gets %d", w.Code)
		}
		viewers.Wait()
		if time.Sleep(time.Minute); calls.Load() != 3 {
			t.Errorf("the status was requested %d times in 2.5 s with viewers and a minute without", calls.Load())
		}
	})
}

func TestEventsOutliveTheTimeoutsOfTheServerAndEndWithTheNode(t *testing.T) {
	t.Parallel()
	node, stop := context.WithCancel(t.Context())
	defer stop()
	var calls atomic.Int64
	server := httptest.NewUnstartedServer(ConsoleHandler(node, ConsoleConfig{Status: func(context.Context) (any, error) {
		if calls.Add(1) == 2 {
			stop()
		}
		return calls.Load(), nil
	}}, http.NotFoundHandler()))
	server.Config.ReadHeaderTimeout, server.Config.ReadTimeout, server.Config.WriteTimeout = time.Minute, time.Millisecond, time.Millisecond
	server.Start()
	defer server.Close()
	resp, err := server.Client().Get(server.URL + "/events")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || string(got) != "data: 1\n\ndata: 2\n\n" || resp.Header.Get("Content-Type") != "text/event-stream" {
		t.Errorf("%q, %v, %v", got, err, resp.Header)
	}
}

// BenchmarkAnswer measures an answer that is not shared yet. The archive has 1,000 recordings and a long one.
func BenchmarkAnswer(b *testing.B) {
	a := archiveOf(b, 86400, "c/DAY")
	for i := range 1000 {
		addSeconds(b, a, fmt.Sprint("c/S", i), 1)
	}
	if err := a.Seal(b.Context(), nil); err != nil {
		b.Fatal(err)
	}
	for name, url := range map[string]string{"recordings": "/recordings", "timeline": "/timeline?recording=c/DAY"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if w := request(b.Context(), ConsoleHandler(b.Context(), ConsoleConfig{Archive: a}, http.NotFoundHandler()), url); w.Code != http.StatusOK {
					b.Fatal(w.Body)
				}
			}
		})
	}
}

func TestViewersLeaveRoomForMonitoring(t *testing.T) {
	if busy := 2*maxViewers + maxFullLists; busy >= maxConns {
		t.Fatalf("the console can occupy %d of %d connections", busy, maxConns)
	}
	url := serve(t, Config{Describe: always(capturing(sample("a", 0)))})
	for i := range 2 * maxViewers {
		resp, err := http.Get(url + "/events")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		line, _ := bufio.NewReader(resp.Body).ReadString('\n')
		var d Document
		err = json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &d)
		if i < maxViewers && (err != nil || len(d.Captured) != 1) || i >= maxViewers && resp.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("viewer %d: %s %s", i, resp.Status, line)
		}
	}
	for _, path := range []string{"/healthz", "/metrics", "/", "/recordings", "/timeline?recording=c/S"} {
		if resp, text := do(t, "GET", url+path, nil); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s %s", path, resp.Status, text)
		}
	}
}
