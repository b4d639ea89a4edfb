package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

var statusTime = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// degradedFor returns a channel that has been degraded for the time d.
func degradedFor(name, reason string, d time.Duration) capture.Status {
	since := statusTime.Add(-d)
	st := capture.Status{Channel: name, State: capture.StateDegraded, Since: &since, Reasons: []capture.Degradation{{Reason: reason, Since: since, Text: "details"}}}
	st.Problems = []health.Problem{{Kind: health.Kind(reason), Channel: name, Since: since, Text: "details"}}
	if reason == capture.ReasonGap {
		st.Open = &capture.OpenGaps{Gaps: 3, Messages: 7, Ranges: []capture.OpenGap{
			{Session: moldcast.Session{'D', 'A', 'Y', ' ', ' ', ' ', ' ', ' ', ' ', ' '}, Take: 1, FirstSeq: 4, LastSeq: 9, Tries: 2},
		}}
	}
	return st
}

// fakeNode returns the address of a server that calls answer for each request.
func fakeNode(t *testing.T, answer http.HandlerFunc) string {
	server := httptest.NewServer(answer)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// statusOf runs "status" against a node that answers with d. It expects exit code 1
// and the problem on stderr, or exit code 0 if problem is empty.
func statusOf(t *testing.T, d httpd.Document, problem string, flags ...string) string {
	t.Helper()
	d.State, d.Role, d.Time = "ok", cmp.Or(d.Role, httpd.RoleCapture), statusTime
	if d.Health == nil {
		d.Judge()
	}
	addr := fakeNode(t, func(w http.ResponseWriter, _ *http.Request) { httpd.WriteJSON(w, 200, d) })
	code, stdout, stderr := runCLI(t, "", append([]string{"status", addr, "--tz", "Asia/Tokyo"}, flags...)...)
	if code != min(len(problem), exitFault) || !strings.Contains(stderr, problem) {
		t.Errorf("exit code %d with %q, want %q", code, stderr, problem)
	}
	if strings.Contains(stdout, "\n"+`\n`) {
		t.Errorf("an empty line is escaped in %s", stdout)
	}
	return stdout
}

// wantInOrder ignores the width of columns.
func wantInOrder(t *testing.T, output string, parts ...string) {
	t.Helper()
	rest, ok := strings.Join(strings.Fields(output), " "), false
	for _, part := range parts {
		if _, rest, ok = strings.Cut(rest, part); !ok {
			t.Fatalf("%q is missing or out of order in\n%s", part, output)
		}
	}
}

func TestStatusShowsTheUploadWithoutFailing(t *testing.T) {
	d := httpd.Document{Upload: &bucket.Backlog{Bucket: "s3://tape/ny"}}
	wantInOrder(t, statusOf(t, d, ""), "upload to s3://tape/ny: backlog of 0 segments CHANNEL")
	d.Upload = &bucket.Backlog{Bucket: "s3://tape/ny", Segments: 2, Bytes: 900, Oldest: &statusTime, Error: "no\x1broute", Since: &statusTime}
	wantInOrder(t, statusOf(t, d, ""), "NOTICE: the upload fails", "backlog of 2 segments, 900 B", "12:04:05", "FAILING since", "no\\x1broute")
}

func TestStatusFailsIfAChannelIsDegraded(t *testing.T) {
	ok := capture.Status{Channel: "fine", State: capture.StateOK}
	ended := capture.Status{Channel: "done", State: capture.StateEnded}
	for _, c := range []struct {
		name     string
		channels []capture.Status
		err      string // empty: exit 0
	}{
		{"ok", []capture.Status{ok, ended}, ""},
		{"ended", []capture.Status{ended}, ""},
		{"a gap that is being repaired", []capture.Status{ok, degradedFor("g", capture.ReasonGap, 999*time.Millisecond)}, ""},
		{"a gap that stays", []capture.Status{ok, degradedFor("g", capture.ReasonGap, time.Second)}, "degraded: a gap stays open on channel g"},
		{"one has failed, one has stopped", []capture.Status{ok, {Channel: "f", State: capture.StateFailed, Error: "socket"}, {Channel: "s", State: capture.StateStopped}}, "recording has failed on channel f"},
		{"stopped", []capture.Status{ended, {Channel: "s", State: capture.StateStopped}}, ""},
		{"of another version", []capture.Status{degradedFor("x", "elsewhere", 0)}, "elsewhere on channel x"},
		{"silent", []capture.Status{degradedFor("b", capture.ReasonLineSilent, 5*time.Second), degradedFor("a", capture.ReasonNoPackets, time.Second)}, "no packets on channel a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := httpd.Document{Captured: c.channels}
			statusOf(t, d, c.err)
			var got httpd.Document
			if out := statusOf(t, d, c.err, "--json"); json.Unmarshal([]byte(out), &got) != nil || len(got.Captured) != len(c.channels) {
				t.Errorf("%s", out)
			}
		})
	}
}

func TestStatusFailsIfNoNodeAnswers(t *testing.T) {
	const unjudged = `{"state":"ok","role":"capture","channels":[{"channel":"c"}]}`
	answer := func(code int, body string) string {
		return fakeNode(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, code) })
	}
	for addr, want := range map[string]string{
		"127.0.0.1:1":                       "does not answer: dial tcp",
		answer(503, "the node is stopping"): "HTTP status 503: the node is stopping",
		answer(404, "nothing"):              "answers with HTTP status 404",
		answer(302, ""):                     "answers with HTTP status 302",
		answer(200, "<html>"):               "not a moldtape node",
		answer(200, "{}"):                   "not a moldtape node",
		answer(200, unjudged):               "upgrade that node",
	} {
		if code, stdout, stderr := runCLI(t, "", "status", addr); code != exitFault || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("exit code %d with %q and %q, want %q", code, stdout, stderr, want)
		}
	}
}

func TestStatusOfANodeCannotControlTheTerminal(t *testing.T) {
	d := httpd.Document{Captured: []capture.Status{{Channel: "a\x1b[2Jb", State: capture.StateFailed, Error: "x\r\u009by"}}}
	wantInOrder(t, statusOf(t, d, `on channel a\x1b[2Jb`), `a\x1b[2Jb: x\r\u009by`, `a\x1b[2Jb recording has failed`)
}

func TestStatusWatchContinuesAfterAnError(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var requests atomic.Int64
	addr := fakeNode(t, func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 1:
			w.WriteHeader(503)
		case 2:
			fmt.Fprintln(w, `{"state":"ok"}`)
		default:
			interrupt()
		}
	})
	var out bytes.Buffer
	e := testEnv(t, "", &out)
	e.json = true
	client, _ := newStatusClient(e.cfg, addr, false)
	if err := (&statusCommand{env: e}).watch(ctx, client); err != nil || out.String() != `{"state":"ok"}`+"\n" {
		t.Errorf("%q, %v", out.String(), err)
	}
}

func TestStatusOfAPlantFitsOneScreen(t *testing.T) {
	d := httpd.Document{Role: httpd.RoleCapture}
	for i := range 200 {
		c := capture.Status{Channel: fmt.Sprint("c", i), State: capture.StateOK}
		if i > 1 {
			c.Problems = []health.Problem{{Kind: health.LineSilent, Channel: c.Channel, Line: "B", Text: "details"}}
		}
		d.Captured = append(d.Captured, c)
	}
	d.Captured[10].Sessions = []capture.SessionStatus{{Lost: 5}}
	status := func(want int, args ...string) string {
		t.Helper()
		describe := func(context.Context) (httpd.Document, error) { return d, nil }
		addr := fakeNode(t, httpd.Handler(t.Context(), httpd.Config{Describe: describe}).ServeHTTP)
		code, stdout, stderr := runCLI(t, "", append([]string{"status", addr}, args...)...)
		if code != want || strings.Count(stdout, "\n") > 24 {
			t.Errorf("%v: exit code %d with\n%s%s", args, code, stdout, stderr)
		}
		return stdout + stderr
	}
	wantInOrder(t, status(1), "CRITICAL: messages lost on channel c10", "WARNING: line B is silent on 198 channels c2: details", "200 channels:", "waiting 2")
	wantInOrder(t, status(1, "c20"), "line B is silent on channel c20", "CHANNEL STATE")
	wantInOrder(t, status(1, "c"), "no channel of that name")
	d.Problems = []health.Problem{{Kind: health.Reload, Text: "line 3 is wrong"}}
	wantInOrder(t, status(1, "c1"), "WARNING: the reload has failed", "line 3 is wrong")
	d.Problems = nil
	wantInOrder(t, status(0, "c1"), "c1 waiting")
}

func TestStatusShowsNoGoodStateBesideALoss(t *testing.T) {
	d := httpd.Document{Captured: []capture.Status{{
		Channel: "itch", State: capture.StateOK,
		Lines: []capture.LineStatus{{Line: "A", Addr: "G:P", State: capture.LineLive, Lossy: true}},
		Sessions: []capture.SessionStatus{
			{Session: moldcast.Session([]byte("OLD       ")), Holes: 1, Lost: 8, Verdict: store.Incomplete},
			{Session: moldcast.Session([]byte("NEW       ")), Holes: 2, OpenGaps: 2, Timing: &capture.Timing{}},
		},
	}}}
	wantInOrder(t, statusOf(t, d, "messages lost"), "has lost 8 messages", "itch messages lost OLD no message 0 1 8", "NEW no message 2 0", "A G:P live")

	d.Role = httpd.RoleRetransmit
	d.Captured = nil
	d.Served = []retransmit.ServedChannel{{
		Channel: "itch", State: retransmit.ServedOK, Sessions: []retransmit.ServedSession{{Session: "OLD", Take: 1, Verdict: store.Unverified}},
	}}
	wantInOrder(t, statusOf(t, d, "in doubt on channel itch"), "itch/OLD is unverified", "itch recording in doubt OLD")
}

func TestStatusShowsAReplay(t *testing.T) {
	addr := fakeNode(t, func(w http.ResponseWriter, _ *http.Request) {
		httpd.WriteJSON(w, 200, replay.RemoteStatus{State: "paused", Position: &statusTime, End: statusTime.Add(time.Hour), Percent: 41.5, Messages: 1200})
	})
	code, stdout, stderr := runCLI(t, "", "status", addr, "--tz", "UTC")
	if code != 0 {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	wantInOrder(t, stdout, "REPLAY POSITION (UTC)", "paused 2026-01-02 03:04:05 2026-01-02 04:04:05 41% 1,200")
}

func TestStatusShowsSessionsLinesAndReaders(t *testing.T) {
	d := httpd.Document{Captured: []capture.Status{
		{
			Channel: "itch", State: capture.StateOK, Rate: capture.Rate{Messages: 12345.6},
			Lines: []capture.LineStatus{
				{Line: "A", Addr: "239.0.0.1:1", State: "live", Packets: 1500, Messages: 2000, Repeated: 10, Lost: 10, Compared: 1000, First: 750, Skew: capture.Seconds{Count: 250, P50: 12e-6, P99: 345.6e-6, Max: 0.0123}},
				{Line: "B", Addr: "239.0.0.2:1", State: "silent"},
			},
			Sessions: []capture.SessionStatus{
				{Session: moldcast.Session{'O', 'L', 'D'}, Take: 1, State: "ended", Verdict: store.Complete},
				{Session: moldcast.Session{'D', 'A', 'Y', ' ', ' ', ' ', ' ', ' ', ' ', ' '}, Take: 2, FirstSeq: 1, HeadSeq: 900, NextSeq: 800, DurableSeq: 700, Holes: 1, LagSeconds: 0.05, Verdict: store.Intact, Timing: &capture.Timing{}},
			},
		},
		degradedFor("slow", capture.ReasonGap, time.Minute),
	}}
	day := moldcast.Session([]byte("DAY       "))
	d.Captured[0].Recovering = []receiver.Recovering{{Session: day, Peer: "10.0.0.1:9", FirstSeq: 5, LastSeq: 99, Messages: 1}}
	d.Streams = &retransmit.StreamReport{States: map[retransmit.ReaderState]int{"live": 1, "waiting": 1, "gap": 0}, List: []retransmit.ReaderInfo{
		{Addr: "10.0.0.1:5", User: "ann", Session: day, State: "waiting", Place: 3, Next: 7, Lag: 93, Queued: 2048, Since: statusTime.Add(-time.Minute)},
	}}
	d.Streams.Readers = 2
	wantInOrder(t, statusOf(t, d, "on channel slow", "--readers"),
		"a gap stays open on channel slow, since 2026-01-02 12:03:05 (Asia/Tokyo) slow: details",
		"itch waiting DAY@2 1..899 0 1 0 50ms 12,346",
		"slow a gap stays open - - - - 0 - 0",
		"itch A 239.0.0.1:1 live 1,500 2,000 10 (0.5%) 75.0% 12µs 346µs 12.3ms 0",
		"itch B 239.0.0.2:1 silent 0 0 0 - - - - 0",
		"itch: fetching DAY 5..99 from 10.0.0.1:9, 1 message so far",
		"slow: 3 open gaps, beginning with DAY 4..9, 2 attempts",
		"2 readers of recovery streams: live 1, waiting 1",
		"10.0.0.1:5 ann DAY waiting (3) 7 93 2.0 KiB 1m0s")
}

func TestStatusWarnsOfTheClockButDoesNotFail(t *testing.T) {
	d := httpd.Document{Clock: store.Clock{State: store.Unsynchronized}}
	wantInOrder(t, statusOf(t, d, ""), "the host's clock is unsynchronized")
}

func TestStatusSaysThatThereAreNoClientsOrReaders(t *testing.T) {
	var d httpd.Document
	wantInOrder(t, statusOf(t, d, "", "--clients", "--readers"), "has no request server", "serves no recovery streams")
	d.Requests, d.Streams = new(retransmit.Report), new(retransmit.StreamReport)
	wantInOrder(t, statusOf(t, d, "", "--clients", "--readers"), "No request has been received", "No reader")
}

func TestStatusShowsWhenAClientIsAllowedAgain(t *testing.T) {
	d := httpd.Document{Requests: &retransmit.Report{Top: []retransmit.ClientStatus{
		{Allowed: true}, {Allowed: true, AgainSeconds: 0.25}, {Refused: map[string]uint64{"not_allowed": 3}},
	}}}
	wantInOrder(t, statusOf(t, d, "", "--clients"), " now -", " in 250ms -", " never not_allowed 3")
}

func TestStatusShowsTheNewestServedSessionsAndAllFaults(t *testing.T) {
	many := retransmit.ServedChannel{Channel: "many", State: "ok"}
	for i := range 13 {
		many.Sessions = append(many.Sessions, retransmit.ServedSession{Session: fmt.Sprint("S", i), Take: 1, State: "ended", FirstSeq: 1, HeadSeq: 1234, Verdict: store.Complete})
	}
	d := httpd.Document{Role: httpd.RoleRetransmit, Served: []retransmit.ServedChannel{many}}
	d.Omitted.Pruned, d.Omitted.Older = 2, 3
	d.Requests = &retransmit.Report{Requests: 9, Answered: 6, Refused: map[string]uint64{"missing": 1, "repeated": 2, "empty": 0}}
	wantInOrder(t, statusOf(t, d, ""), "TO (Asia/Tokyo) VERDICT many serving S0 ended 1..1233", "S12 ended", "9 requests: 6 answered, refused: repeated 2, missing 1", "--all also lists 2 pruned and 3 older recordings")

	bad := retransmit.ServedSession{Session: "B", Take: 2, State: "stopped", Fault: "a segment is missing"}
	d.Error, d.Served = "no archive", append(d.Served, retransmit.ServedChannel{Channel: "bad", State: "degraded", Sessions: []retransmit.ServedSession{bad}})
	wantInOrder(t, statusOf(t, d, "the archive cannot be read"), "no archive", "bad/B@2: a segment is missing", "bad recording damaged B@2 stopped")
}
