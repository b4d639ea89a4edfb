package httpd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

const (
	someMoment = "/moment?recording=c/S&at=2020-01-01T00:00:02Z"
	somePcap   = "/pcap?recording=c/S&from=2020-01-01T00:00:00Z&to=2020-01-02T00:00:00Z"
	someZoom   = "/timeline?recording=c/S&from=2020-01-01T00:00:02Z&to=2020-01-01T00:00:02.2Z"
)

func noSchemas(*store.View, func(string)) ([]*fields.Schema, error) { return nil, nil }

// permitted returns the context of a request that may read messages.
func permitted(t *testing.T) context.Context {
	return context.WithValue(t.Context(), messagesKey{}, true)
}

func consoleOf(t *testing.T, cfg ConsoleConfig) http.Handler {
	return ConsoleHandler(t.Context(), cfg, http.NotFoundHandler())
}

func TestOnlyPermittedRequestsGetMessages(t *testing.T) {
	a := archiveOf(t, 4, "c/S")
	local := serve(t, Config{Archive: a, Schemas: noSchemas, Port: &Port{IsLocal: true}})
	shared := serve(t, Config{Archive: a, Schemas: noSchemas, Port: &Port{SharesMessages: true}})
	closed := serve(t, Config{Archive: a, Schemas: noSchemas})
	for _, c := range []struct {
		url     string
		headers []string
		want    bool
	}{
		{local, nil, true},
		{local, []string{"Host", "localhost:9000", "Sec-Fetch-Site", "same-origin"}, true}, // through ssh -L
		{local, []string{"Host", "10.1.2.3"}, false},
		{local, []string{"X-Forwarded-For", "10.1.2.3"}, false},
		{local, []string{"Forwarded", "for=10.1.2.3"}, false},
		{local, []string{"Sec-Fetch-Site", "same-site"}, false},
		{shared, []string{"Host", "10.1.2.3", "X-Forwarded-For", "10.1.2.4"}, true},
		{shared, []string{"Sec-Fetch-Site", "cross-site"}, false},
		{closed, []string{"Host", "localhost"}, false},
	} {
		resp, text := do(t, "GET", c.url+someMoment, nil, c.headers...)
		if resp.StatusCode != 200 || !strings.Contains(text, `"stored":2,`) ||
			strings.Contains(text, `"text"`) != c.want || strings.Contains(text, "http_messages") == c.want {
			t.Errorf("%v, want messages %v: %s %s", c.headers, c.want, resp.Status, text)
		}
		resp, _ = do(t, "GET", c.url+somePcap, nil, c.headers...)
		if want := map[bool]int{true: 200, false: 403}[c.want]; resp.StatusCode != want {
			t.Errorf("%v: the pcap gets %s, want %d", c.headers, resp.Status, want)
		}
	}

	// This is what nginx sends if it has only the line proxy_pass.
	conn, err := net.Dial("tcp", strings.TrimPrefix(local, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\nHost: %v\r\n\r\n", somePcap, conn.RemoteAddr())
	if answer, _ := io.ReadAll(conn); !bytes.HasPrefix(answer, []byte("HTTP/1.0 403")) {
		t.Errorf("a plain proxy gets %.20q", answer)
	}
}

func TestMomentsAndTheirErrors(t *testing.T) {
	cfg := ConsoleConfig{Archive: archiveOf(t, 200, "c/S", "hidden/S"), Channels: []string{"c"}, Schemas: noSchemas}
	cfg.Zone = time.FixedZone("ODD", 5*3600+45*60)
	h := consoleOf(t, cfg)
	for _, c := range []struct {
		url  string
		code int
		text string
	}{
		{"/moment?recording=c/S&at=05:45:02.123", 200, `"at":"2020-01-01T00:00:02.123Z","from":"2020-01-01T00:00:01.123Z"`},
		{someMoment + "&around=1h&seq=120", 200, `"messages":[{"seq":70,`},
		{someMoment + "&around=1h&seq=120", 200, `"earlier":true,"later":true`},
		{someMoment + "&around=2h", 400, "up to 1h"},
		{someMoment + "&seq=-1", 400, "want a sequence number"},
		{"/moment?recording=c/S&at=noon", 400, "such as 09:30"},
		{"/moment?recording=c/S&at=09:30", 404, "from 2020-01-01 05:45:01.000 ODD"},
		{"/moment?recording=hidden/S&at=05:45:02", 404, "there is no recording"},
		{strings.Replace(somePcap, "c/S", "hidden/S", 1), 404, "there is no recording"},
		{"/pcap?recording=c/S", 400, "want two times"},
		{"/pcap?recording=c/S&from=2021-01-01T00:00:00Z&to=2021-01-02T00:00:00Z", 404, "no message in this period"},
		{"/static/zone.js", 200, `{"name":"ODD","offsets":[{"since":0,"seconds":20700,"name":"ODD"}]}`},
	} {
		if w := request(permitted(t), h, c.url); w.Code != c.code || !strings.Contains(w.Body.String(), c.text) {
			t.Errorf("%s: %d %.600s", c.url, w.Code, w.Body)
		}
	}
}

func TestOffsetsAgreeWithTheZone(t *testing.T) {
	for name := range strings.FieldsSeq("UTC America/New_York Australia/Lord_Howe Africa/Casablanca") {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		offsets := offsetsOf(zone)
		for at := time.Date(2000, 1, 1, 0, 0, 0, 0, zone); at.Before(time.Now()); at = at.Add(7 * time.Hour) {
			for len(offsets) > 1 && offsets[1].Since <= at.Unix() {
				offsets = offsets[1:]
			}
			if _, want := at.Zone(); offsets[0].Seconds != want {
				t.Fatalf("%v has the offset %d", at, offsets[0].Seconds)
			}
		}
	}
}

func TestOneLookRunsAndFewWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		h := consoleOf(t, ConsoleConfig{Archive: archiveOf(t, 4, "c/S"), Schemas: func(*store.View, func(string)) ([]*fields.Schema, error) {
			<-release
			panic("in a decoder")
		}})
		var clients sync.WaitGroup
		want := func(url string, code int, text string) {
			clients.Go(func() {
				if w := request(permitted(t), h, url); w.Code != code || !strings.Contains(w.Body.String(), text) {
					t.Errorf("%s: %d %s", url, w.Code, w.Body)
				}
			})
			synctest.Wait()
		}
		want(someMoment, 500, "in a decoder")
		for range maxLooks - 1 {
			want(someZoom, 503, "reading for other requests")
		}
		want(someMoment, 503, "too many viewers")
		want(somePcap, 503, "reading for other requests")
		want("/timeline?recording=c/S", 200, "")
		time.Sleep(lookWait + 1)
		close(release)
		clients.Wait()
		want(someZoom, 200, `"step_seconds":0.001,`)
		clients.Wait()
	})
}

func TestSlowDownloadsDelayNoOtherLook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := consoleOf(t, ConsoleConfig{Archive: archiveOf(t, 4, "c/S"), Schemas: noSchemas})
		for range maxDownloads {
			go h.ServeHTTP(stalledViewer{httptest.NewRecorder(), t.Context()}, httptest.NewRequestWithContext(permitted(t), "GET", somePcap, nil))
			synctest.Wait()
		}
		if moment, pcap := request(permitted(t), h, someMoment), request(permitted(t), h, somePcap); moment.Code != 200 || pcap.Code != 503 {
			t.Errorf("a moment gets %d, and one download too many %d", moment.Code, pcap.Code)
		}
	})
}

func TestLargePcapIsRefusedBeforeItsFirstByte(t *testing.T) {
	envtest.NotWithRace(t)
	a := archiveOf(t, 1, "c/S")
	r, err := a.Record(a.Resident().Views()[0].Ref())
	if err != nil {
		t.Fatal(err)
	}
	const size = 60_000
	p := moldcast.Piece{Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, make([]byte, size)), 1)}
	p.Time = moldcast.StampOf(time.Date(2020, 1, 1, 1, 0, 0, 0, time.UTC))
	for p.First = 2; p.First < maxPcapBytes/size+5 && err == nil; p.First++ {
		_, err = r.Append(p)
	}
	if err := errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	h := consoleOf(t, ConsoleConfig{Archive: a, Schemas: noSchemas, Zone: time.UTC})
	w := request(permitted(t), h, somePcap)
	if w.Code != 400 || !strings.Contains(w.Body.String(), "run: moldtape export c/S@1 --from-time 2020-01-01T00:00:00Z --to-time") {
		t.Errorf("%d %.300q", w.Code, w.Body)
	}
	w = request(permitted(t), h, "/pcap?recording=c/S&from=2020-01-01T00:00:00Z&to=2020-01-01T00:00:02Z")
	if got := w.Header(); got.Get("Content-Length") != fmt.Sprint(w.Body.Len()) || got.Get("Content-Disposition") != "attachment; filename=c-S-000001-000.pcap" {
		t.Errorf("a small one: %d %v", w.Code, got)
	}
}

func TestAPcapInDoubtIsRefused(t *testing.T) {
	a := archiveOf(t, 10, "c/S")
	r, err := a.Record(a.Resident().Views()[0].Ref())
	if err != nil {
		t.Fatal(err)
	}
	r.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 4, Next: 6}, State: moldcast.Open})
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	w := request(permitted(t), consoleOf(t, ConsoleConfig{Archive: a, Schemas: noSchemas, Zone: time.UTC}), somePcap)
	if w.Code != 409 || !strings.Contains(w.Body.String(), "in doubt") {
		t.Errorf("%d %.300q", w.Code, w.Body)
	}
}

func TestPagesHaveTheDatesOfTheCommands(t *testing.T) {
	a := archiveOf(t, 7200, "c/S")
	if err := a.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	h := consoleOf(t, ConsoleConfig{Archive: a, Schemas: noSchemas, Zone: time.FixedZone("", -3600)})
	for url, want := range map[string]string{
		"/timeline?recording=c/S":                 `{"date":"2020-01-01","begin":"2020-01-01T01:00:00Z","end":"2020-01-02T01:00:00Z"}]`,
		"/timeline?recording=c/2020-01-01":        `"from":"2020-01-01T01:00:00Z"`,
		"/moment?recording=c/2020-01-01&at=00:30": `"at":"2020-01-01T01:30:00Z"`,
		"/moment?recording=c/2019-12-31&at=00:30": "outside the recording",
	} {
		if got := request(permitted(t), h, url).Body.String(); !strings.Contains(got, want) {
			t.Errorf("%s lacks %s: %.300s", url, want, got)
		}
	}
}
