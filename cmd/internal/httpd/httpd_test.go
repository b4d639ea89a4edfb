package httpd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/manualtest"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/evidence"
)

// fill gives every counter of a struct a different value.
func fill(v reflect.Value, from uint64) uint64 {
	for i := range v.NumField() {
		if f := v.Field(i); f.Kind() == reflect.Uint64 {
			from++
			f.SetUint(from)
		} else if v.Type().Field(i).Anonymous {
			from = fill(f, from)
		}
	}
	return from
}

// sample returns a channel that has every kind of metric.
func sample(name string, from uint64) capture.Status {
	received := time.Unix(1_700_000_000, 500_000_000).UTC()
	st := capture.Status{
		Channel: name, State: capture.StateDegraded, Since: &received,
		Reasons: []capture.Degradation{{Reason: capture.ReasonGap, Since: received, Text: "3 messages still requested in 1 gap"}},
		Open:    &capture.OpenGaps{Gaps: 1, Messages: 3},
		Degraded: []capture.Degraded{
			{Reason: capture.ReasonGap, Now: true, Times: 4, Seconds: 2.5},
			{Reason: capture.ReasonStorage}, {Reason: capture.ReasonLineSilent}, {Reason: capture.ReasonNoPackets},
		},
		Lines: []capture.LineStatus{
			{Line: "A", Addr: "239.255.0.1:1", State: capture.LineLive, LastPacket: &received, Latency: &capture.Latency{P50: -37}},
			{Line: "B", Addr: "239.255.0.2:1", State: capture.LineSilent},
		},
		Sockets:  []capture.SocketStatus{{Addr: "239.255.0.1:1", Line: "A", Received: 7}},
		Storage:  capture.Storage{State: "ok", WaitingBytes: 77},
		Measured: &measure.LineTotals{Lines: make([]measure.LineStats, 2)},
		Sessions: []capture.SessionStatus{
			{Session: moldcast.Session{'D', 'A', 'Y', 0xFF}, Take: 2, State: "live", FirstSeq: 1, NextSeq: 90, DurableSeq: 80, HeadSeq: 100, Holes: 1, Lag: 20, LagSeconds: 0.25, Timing: &capture.Timing{Settle: 0.0002}},
			{Session: moldcast.Session{'O', 'L', 'D'}, Take: 1, State: "ended"},
		},
	}
	n := fill(reflect.ValueOf(&st.Counters).Elem(), from)
	n = fill(reflect.ValueOf(&st.Verdicts).Elem(), n)
	for i := range st.Lines {
		n = fill(reflect.ValueOf(&st.Lines[i]).Elem(), n)
	}
	for _, v := range []int64{900_000, 2_000_000, 3_000_000_000} {
		st.Measured.Repair.Add(v)
	}
	for _, v := range []int64{2_000, 2_001, 70_000} {
		st.Measured.Lines[1].Skew.Add(v)
	}
	return st
}

// recorded returns an archive that holds messages 1 to 9 of c/S.
func recorded(t *testing.T) (*store.Archive, store.Ref) {
	t.Helper()
	a, err := store.OpenWriter(filepath.Join(t.TempDir(), "a"), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	w, err := a.Record(store.Ref{Channel: "c", Session: moldcast.Session([]byte("S         ")), Take: 1})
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

// serve starts a node. If cfg has no archive, it uses one with the messages 1..9 of c/S.
func serve(t *testing.T, cfg Config) (url string) {
	t.Helper()
	if cfg.Archive == nil {
		cfg.Archive, _ = recorded(t)
	}
	cfg.LogDropped = func() uint64 { return 0 }
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Port == nil {
		cfg.Port = new(Port)
	}
	cfg.Port.Listener, cfg.Port.Log = l, slog.New(slog.DiscardHandler)
	done := make(chan error, 1)
	go func() {
		done <- cfg.Port.Serve(t.Context(), Handler(t.Context(), cfg))
	}()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return "http://" + l.Addr().String()
}

// do sends a request. The headers are pairs of name and value.
func do(t *testing.T, method, url string, body io.Reader, headers ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequest(method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	r.Host, r.Close = r.Header.Get("Host"), true
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body) // Some tests expect a short body.
	return resp, string(b)
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	resp, body := do(t, "GET", url, nil)
	return resp.StatusCode, body
}

func always(d Document) func(context.Context) (Document, error) {
	return func(context.Context) (Document, error) { return d, nil }
}

func capturing(channels ...capture.Status) Document {
	return Document{Role: RoleCapture, Captured: channels}
}

// scrape returns the metrics after the linter of Prometheus has accepted them.
func scrape(t *testing.T, url string) map[string]*dto.MetricFamily {
	t.Helper()
	_, text := get(t, url+"/metrics")
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("%v %v", problems, err)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	all, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// value returns the metric with these labels, each written as name=value.
func value(t *testing.T, all map[string]*dto.MetricFamily, name string, labels ...string) *dto.Metric {
	t.Helper()
	f := all[name]
	if f == nil {
		t.Fatalf("no metric %s", name)
	}
next:
	for _, m := range f.Metric {
		for _, want := range labels {
			found := false
			for _, l := range m.Label {
				found = found || l.GetName()+"="+l.GetValue() == want
			}
			if !found {
				continue next
			}
		}
		return m
	}
	t.Fatalf("no %s with %v: %v", name, labels, f)
	return nil
}

// busyNode returns a status that has every metric of a capture.
func busyNode() Document {
	d := capturing(sample("x", 1000), sample("y", 2000))
	d.Clock = store.Clock{State: store.Synchronized}
	d.Upload = new(bucket.Backlog)
	d.Live = new(live.Stats)
	d.Requests = &retransmit.Report{Answered: 7, Refused: map[string]uint64{"missing": 13}}
	d.Streams = &retransmit.StreamReport{
		States: map[retransmit.ReaderState]int{retransmit.ReaderHistory: 2},
		List:   []retransmit.ReaderInfo{{Lag: 70}, {Lag: 9}},
	}
	return d
}

func TestReferenceListsEveryMetric(t *testing.T) {
	d := busyNode()
	d.Disk = new(store.Space)
	d.Captured[0].Trading = new(true)
	d.Captured[0].Venues = []receiver.VenueStatus{{Quota: []quota.Left{{}}}}
	found := findings{counts: map[string]*verdictCounts{"x": {}}, statements: new(evidence.Status)}
	items := map[string]string{}
	for _, d := range []Document{d, {Role: RoleRetransmit}} {
		registry := prometheus.NewRegistry()
		d.found = found
		d.Judge()
		registry.MustRegister(collector{&d, 0, &Config{Port: new(Port), Signs: true, Stamps: true}})
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, family := range families {
			var labels []string
			for _, label := range family.Metric[0].Label {
				labels = append(labels, label.GetName())
			}
			name := strings.TrimSuffix(family.GetName()+"{"+strings.Join(labels, ",")+"}", "{}")
			items[name] = fmt.Sprintf("- `%s` (%s): %s\n", name, strings.ToLower(family.GetType().String()), family.GetHelp())
		}
	}
	manualtest.Check(t, "metrics", strings.Join(slices.Sorted(maps.Values(items)), ""))
}

func TestMetricsAgreeWithStatus(t *testing.T) {
	url := serve(t, Config{Describe: always(busyNode()), Version: "v1"})
	all := scrape(t, url)

	_, body := get(t, url+"/status")
	var doc map[string]any
	if err := json.Unmarshal([]byte(body), &doc); err != nil {
		t.Fatal(err)
	}
	channels := doc["channels"].([]any)
	if len(channels) != 2 || doc["state"] != "degraded" || doc["version"] != "v1" {
		t.Fatalf("%s", body)
	}
	for _, c := range channels {
		c := c.(map[string]any)
		label := "channel=" + c["channel"].(string)
		for name := range strings.FieldsSeq("packets messages bytes malformed kernel_dropped queue_dropped gaps_opened naks_sent messages_repaired messages_lost") {
			m := value(t, all, "moldtape_"+name+"_total", label)
			if want, ok := c[name].(float64); !ok || m.GetCounter().GetValue() != want || want == 0 {
				t.Errorf("%s of %s is %v, /status has %v", name, label, m.GetCounter().GetValue(), c[name])
			}
		}
		for name := range strings.FieldsSeq("duplicates out_of_order gaps_recovered messages_recovered stale implausible conflicts wrong_session messages_streamed unchecked_joins") {
			if c[name] == nil {
				t.Errorf("/status lacks %s, on which scripts rely", name)
			}
		}
		for _, l := range c["lines"].([]any) {
			l := l.(map[string]any)
			line := "line=" + l["line"].(string)
			for _, name := range []string{"packets", "lost"} {
				if m := value(t, all, "moldtape_line_"+name+"_total", label, line); m.GetCounter().GetValue() != l[name] {
					t.Errorf("%s %s: %v, /status has %v", line, name, m, l[name])
				}
			}
		}
	}
	for _, c := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"build_info", []string{"version=v1"}, 1},
		{"degraded", []string{"channel=x", "reason=gap"}, 1},
		{"degraded", []string{"channel=x", "reason=no_packets"}, 0},
		{"open_gap_messages", []string{"channel=x"}, 3},
		{"up", []string{"channel=x"}, 0},
		{"storage_up", []string{"channel=x"}, 1},
		{"line_up", []string{"channel=x", "line=A"}, 1},
		{"line_up", []string{"channel=x", "line=B"}, 0},
		{"watermark_lag_seconds", []string{"channel=y", "session=DAY%FF%00%00%00%00%00%00", "take=2"}, 0.25},
		{"requests_answered_total", nil, 7},
		{"requests_refused_total", []string{"reason=missing"}, 13},
		{"stream_lag_messages", nil, 70},
		{"stream_readers", []string{"state=history"}, 2},
	} {
		if m := value(t, all, "moldtape_"+c.name, c.labels...); m.GetGauge().GetValue()+m.GetCounter().GetValue() != c.want {
			t.Errorf("%s %v: %v, want %v", c.name, c.labels, m, c.want)
		}
	}
	if n := len(all["moldtape_watermark_lag_seconds"].Metric); n != 2 {
		t.Errorf("%d sessions have metrics; closed ones must have none", n)
	}
	if all["go_goroutines"] == nil || all["process_resident_memory_bytes"] == nil {
		t.Error("the metrics of the process are missing")
	}

	repair := value(t, all, "moldtape_repair_seconds", "channel=x").GetHistogram()
	if repair.GetSampleCount() != 3 || math.Abs(repair.GetSampleSum()-3.0029) > 1e-9 {
		t.Errorf("repair %v", repair)
	}
	below := map[bool]uint64{}
	for _, b := range repair.Bucket {
		below[b.GetUpperBound() > 1] = max(below[b.GetUpperBound() > 1], b.GetCumulativeCount())
	}
	if below[false] != 2 || below[true] != 3 {
		t.Errorf("repair %v", repair)
	}
	if h := value(t, all, "moldtape_line_skew_seconds", "channel=x", "line=B").GetHistogram(); h.GetSampleCount() != 3 || h.GetSampleSum() < 74e-6 || h.GetSampleSum() > 74.1e-6 {
		t.Errorf("skew %v", h)
	}
	if g := value(t, all, "moldtape_line_latency_seconds", "channel=x", "line=A").GetGauge(); g.GetValue() != -37 {
		t.Errorf("latency %v", g)
	}
}

func TestTheClockHasMetricsAndLeavesTheNodeHealthy(t *testing.T) {
	for _, c := range []struct {
		clock store.Clock
		want  string
	}{
		{store.Clock{State: store.Synchronized, MaxError: 0.0009}, "max_error_seconds 0.0009, synchronized 1"},
		{store.Clock{State: store.Unsynchronized, MaxError: 16}, "max_error_seconds 16, synchronized 0"},
		{store.Clock{State: store.ClockUnknown}, "synchronized 0"},
	} {
		d := capturing()
		d.Clock = c.clock
		url := serve(t, Config{Describe: always(d)})
		if got := gauges(t, url, "moldtape_clock_"); got != c.want {
			t.Errorf("%v: got %q, want %q", c.clock, got, c.want)
		}
		if code, body := get(t, url+"/healthz"); code != http.StatusOK {
			t.Errorf("%v: %s", c.clock, body)
		}
	}
}

// gauges returns the metrics whose names begin with a prefix, without it.
func gauges(t *testing.T, url, prefix string) string {
	t.Helper()
	var found []string
	for name, family := range scrape(t, url) {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found = append(found, fmt.Sprint(rest, " ", family.Metric[0].GetGauge().GetValue()))
		}
	}
	slices.Sort(found)
	return strings.Join(found, ", ")
}

func TestStatusReportsTheDisk(t *testing.T) {
	url := serve(t, Config{Describe: always(capturing())})
	var d Document
	envtest.Eventually(t, "the status reports the disk", func() bool {
		_, body := get(t, url+"/status")
		return json.Unmarshal([]byte(body), &d) == nil && d.Disk != nil
	})
	if d.Disk.SizeBytes == 0 || d.Disk.ReserveBytes == 0 || d.Disk.FreeBytes > d.Disk.SizeBytes {
		t.Errorf("%+v", d.Disk)
	}
}

func TestHealthFollowsTheChannels(t *testing.T) {
	full, failed := sample("full", 0), sample("failed", 0)
	full.Storage = capture.Storage{State: "failing", Error: "no space left"}
	full.Problems = []health.Problem{{Kind: health.NotStoring, Channel: "full"}}
	failed.State, failed.Error = capture.StateFailed, "the socket is closed"
	damaged := Document{Role: RoleRetransmit, Served: []retransmit.ServedChannel{{Channel: "b", State: "degraded"}}}
	for _, c := range []struct {
		name string
		d    Document
		err  error
		code int
		want string
	}{
		{"open gap", capturing(sample("x", 0)), nil, 200, `{"status":"ok"}`},
		{"full disk", capturing(sample("x", 0), full), nil, 503, `"channel":"full"`},
		{"failed channel", capturing(failed), nil, 503, `"state":"failed","error":"the socket is closed"`},
		{"stopping", Document{}, errors.New("it stops"), 503, `"status":"stopping","error":"it stops"`},
		{"damaged recording", damaged, nil, 200, `{"status":"ok"}`},
		{"missing archive", Document{Role: RoleRetransmit, Error: "no directory"}, nil, 503, `"status":"degraded","error":"no directory"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			url := serve(t, Config{Describe: func(context.Context) (Document, error) { return c.d, c.err }})
			if code, body := get(t, url+"/healthz"); code != c.code || !strings.Contains(body, c.want) {
				t.Errorf("%d %s", code, body)
			}
			for _, path := range []string{"/status", "/metrics"} {
				if code, _ := get(t, url+path); (code == 200) != (c.err == nil) {
					t.Errorf("%s: %d", path, code)
				}
			}
		})
	}
}

func TestNodeHasTheWorstStateOfItsChannels(t *testing.T) {
	for want, states := range map[string]string{
		"ok": "ended ok", "ended": "ended stopped", "degraded": "ok degraded ended", "failed": "degraded failed ok stopped",
	} {
		d := capturing()
		for state := range strings.FieldsSeq(states) {
			d.Captured = append(d.Captured, capture.Status{State: state})
		}
		if got := d.worstState(); got != want {
			t.Errorf("%s: %s, want %s", states, got, want)
		}
	}
}

func TestProfilesAreOffByDefault(t *testing.T) {
	for on, want := range map[bool]int{false: 404, true: 200} {
		url := serve(t, Config{Pprof: on})
		if code, _ := get(t, url+"/debug/pprof/cmdline"); code != 404 {
			t.Errorf("the command line is served: %d", code)
		}
		for _, path := range []string{"/debug/pprof/", "/debug/pprof/goroutine?debug=1"} {
			if code, _ := get(t, url+path); code != want {
				t.Errorf("%s: %d, want %d", path, code, want)
			}
		}
	}
}

func TestClientsShareOneStatus(t *testing.T) {
	var calls atomic.Int64
	url := serve(t, Config{Describe: func(context.Context) (Document, error) {
		calls.Add(1)
		return capturing(sample("x", 0)), nil
	}})
	began := time.Now()
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			for range 50 {
				if code, _ := get(t, url+[]string{"/status", "/metrics", "/healthz"}[i%3]); code != 200 {
					t.Errorf("%d", code)
				}
			}
		})
	}
	all.Wait()
	if most := int64(time.Since(began)/maxAge) + 1; calls.Load() > most {
		t.Errorf("the node was described %d times in %v", calls.Load(), time.Since(began))
	}
}

func TestHangingChannelGives503(t *testing.T) {
	a, _ := recorded(t)
	h := Handler(t.Context(), Config{Archive: a, Describe: func(ctx context.Context) (Document, error) {
		<-ctx.Done()
		return Document{}, ctx.Err()
	}})
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/status", nil))
			if w.Code != 503 {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	}
	all.Wait()
}

func TestWrongRequestsAreRefused(t *testing.T) {
	url := serve(t, Config{Describe: always(capturing())})
	addr := strings.TrimPrefix(url, "http://")
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	go fmt.Fprintf(c, "GET /status HTTP/1.1\r\nHost: localhost\r\nX-Long: %s\r\n\r\n", strings.Repeat("x", 1<<20)) // The server stops reading.
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err == nil && resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("a header of 1 MB: %s", resp.Status)
	}
	if code, _ := get(t, url+"/nothing"); code != 404 {
		t.Errorf("%d", code)
	}
	if resp, err := http.Post(url+"/status", "text/plain", strings.NewReader("x")); err != nil || resp.StatusCode != 405 {
		t.Errorf("POST: %v %v", resp, err)
	}
}
