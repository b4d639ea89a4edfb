package httpd

import (
	"bytes"
	"maps"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

// This file serves /metrics for Prometheus. Nothing is counted here: each scrape turns the current Document
// into constant metrics, so they always agree with /status. Alerts and dashboards depend on the names and labels.

const (
	nanosPerSecond = 1e9

	metricsType = "text/plain; version=0.0.4; charset=utf-8"

	upHelp = "1 if the channel is neither degraded nor failed."
)

func (s *server) metrics(d *Document) ([]byte, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{d, s.LogDropped(), &s.Config}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	families, err := registry.Gather()
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(&text, family); err != nil {
			return nil, err
		}
	}
	return text.Bytes(), nil
}

// A collector turns one Document into metrics. Each of them answers a question of an operator.
type collector struct {
	*Document
	logDropped uint64
	node       *Config
}

// Describe declares no metrics, because they depend on the node.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (d collector) Collect(out chan<- prometheus.Metric) {
	e := emitter{out, prometheus.Labels{}}
	e.with("version", d.Version).with("goversion", runtime.Version()).gauge("build_info", "Always 1. The labels name the build.", 1)
	e.timestamp("start_time_seconds", "Unix time at which the node started.", d.Started)
	e.counter("log_dropped_total", "Log lines dropped because stderr was full or closed.", d.logDropped)
	e.counter("http_refused_total", "HTTP requests refused for their host name, address or password.", d.node.Port.refused.Load())
	e.problems(d.Health)
	if d.Role == RoleRetransmit && d.Relay == "" { // A relay has no archive.
		e.flag("archive_up", "1 if the archive can be read.", d.Error == "")
	}
	if d.Disk != nil {
		e.gauge("disk_free_bytes", "Free space on the file system of the archive.", float64(d.Disk.FreeBytes))
		e.gauge("disk_size_bytes", "Size of the file system of the archive.", float64(d.Disk.SizeBytes))
		e.gauge("disk_reserve_bytes", "Free space below which a capture stores nothing.", float64(d.Disk.ReserveBytes))
	}
	if d.Role == RoleCapture {
		e.clock(d.Clock)
	}
	for channel, t := range d.found.counts {
		e.with("channel", channel).verdicts(t)
	}
	if d.found.statements != nil {
		e.evidence(d.found.statements, d.node)
	}
	if u := d.Upload; u != nil {
		e.flag("upload_failing", "1 if the last upload to the bucket has failed.", u.Error != "")
		var backlog time.Duration
		if u.Oldest != nil {
			backlog = max(0, d.Time.Sub(*u.Oldest))
		}
		e.gauge("upload_backlog_seconds", "Age of the oldest sealed segment that the bucket lacks, or 0.", backlog.Seconds())
	}
	if d.Requests != nil {
		e.requests(d.Requests)
	}
	if d.Streams != nil {
		e.streams(d.Streams)
	}
	if d.Live != nil {
		e.gauge("live_clients", "Connected book clients of /live.", float64(d.Live.Clients))
		e.counter("live_restarts_total", "Times that the input of a channel failed or changed.", d.Live.Restarts)
	}
	for _, c := range d.Captured {
		e.with("channel", c.Channel).captured(&c)
	}
	for _, c := range d.Served {
		e.with("channel", c.Channel).flag("up", upHelp, c.State == retransmit.ServedOK)
	}
}

// problems sends each current problem twice: by where it is, and counted by its suspected cause. The keys of both maps
// are problems with only the fields that become labels, because Prometheus refuses a series that is sent twice.
func (e emitter) problems(r *health.Report) {
	places := map[health.Problem]bool{} // Two peers of a channel share one series.
	causes := map[health.Problem]float64{}
	for _, g := range r.Problems {
		for _, p := range g.Cases {
			places[health.Problem{Kind: p.Kind, Channel: p.Channel, Line: p.Line}] = true
			causes[health.Problem{Kind: p.Kind, Cause: p.Suspect()}]++
		}
	}
	for p := range places {
		e := e.with("kind", string(p.Kind)).with("severity", string(p.Severity()))
		e.with("channel", p.Channel).with("line", p.Line).gauge("problem", "1 for each problem that `status` lists now.", 1)
	}
	for p, cases := range causes {
		e.with("kind", string(p.Kind)).with("cause", p.Cause).gauge("cause", "The number of lines or channels that have a problem with this cause, such as an interface or a peer.", cases)
	}
}

func (e emitter) clock(c store.Clock) {
	e.flag("clock_synchronized", "1 if the kernel reports a synchronized clock, and 0 if not or if that is unknown.", c.State == store.Synchronized)
	if c.OrUnknown().State != store.ClockUnknown {
		e.gauge("clock_max_error_seconds", "Maximum error of the clock according to the kernel.", c.MaxError)
	}
}

// evidence describes the signed statements for auditors, and their timestamps. It sends nothing for what a node does not
// use, so that no alert expects it.
func (e emitter) evidence(s *evidence.Status, node *Config) {
	usesStatements := node.Signs || s.Statements > 0 || s.Problem != ""
	if !usesStatements {
		return
	}
	e.flag("evidence_chain_broken", "1 if the chain of signed statements is broken or cannot be read.", s.Problem != "")
	e.timestamp("evidence_signed_timestamp_seconds", "Unix time of the newest signed statement, or 0.", s.Signed)
	if node.Stamps || !s.Stamped.IsZero() {
		e.timestamp("evidence_stamped_timestamp_seconds", "Unix time of the newest timestamp of a statement, or 0.", s.Stamped)
	}
}

func (e emitter) verdicts(t *verdictCounts) {
	e.gauge("missing_messages", "Messages in holes of the recordings of the last 7 days.", float64(t.missing))
	for _, verdict := range store.Verdicts() {
		const help = "Recordings of the last 7 days, and older ones with a fault, by verdict."
		e.with("verdict", string(verdict)).gauge("recordings", help, float64(t.verdicts[verdict]))
	}
}

func (e emitter) requests(r *retransmit.Report) {
	e.counter("requests_answered_total", "Retransmission requests answered.", r.Answered)
	for reason, n := range r.Refused {
		e.with("reason", reason).counter("requests_refused_total", "Requests not answered, by reason.", n)
	}
}

func (e emitter) streams(r *retransmit.StreamReport) {
	for state, n := range r.States {
		e.with("state", string(state)).gauge("stream_readers", "Readers of recovery streams, by state.", float64(n))
	}
	var lag float64
	for _, reader := range r.List {
		lag = max(lag, float64(reader.Lag))
	}
	e.gauge("stream_lag_messages", "Messages by which the slowest reader is behind.", lag)
}

func (e emitter) captured(c *capture.Status) {
	e.traffic(c.Counters)
	e.flag("up", upHelp, c.State != capture.StateDegraded && c.State != capture.StateFailed)
	for _, state := range []string{capture.StateOK, capture.StateDegraded, capture.StateEnded, capture.StateStopped, capture.StateFailed} {
		e.with("state", state).flag("channel_state", "1 if the channel is in this state.", c.State == state)
	}
	if c.Trading != nil {
		e.flag("trading", "1 within the trading hours of the channel. Without the key hours, it is absent.", *c.Trading)
	}
	e.timestamp("last_loss_timestamp_seconds", "Unix time of the newest loss of this process, or 0.", moldcast.TimeOrZero(c.LastLoss))
	for _, d := range c.Degraded {
		e := e.with("reason", d.Reason)
		e.flag("degraded", "1 while the channel is degraded for this reason.", d.Now)
		e.emit("degraded_seconds_total", "Time for which the channel was degraded.", prometheus.CounterValue, d.Seconds)
	}
	var open capture.OpenGaps
	if c.Open != nil {
		open = *c.Open
	}
	e.gauge("open_gap_messages", "Messages in open gaps, which are still requested.", float64(open.Messages))
	e.histogram("repair_seconds", "Time from the start of a gap until it was filled.", &c.Measured.Repair, repairBuckets)
	e.flag("storage_up", "1 if received messages can be stored.", !c.Storage.Failing())
	for i, l := range c.Lines {
		e.with("line", l.Line).line(l, &c.Measured.Lines[i].Skew)
	}
	for _, v := range c.Venues {
		e.with("server", v.Addr).venue(v)
	}
	for _, s := range c.Sessions {
		if isOpen := s.Timing != nil; isOpen { // Only an open recording has a Timing, and only its lag can change.
			e := e.with("session", s.Session.String()).with("take", strconv.Itoa(s.Take))
			e.gauge("watermark_lag_seconds", "Age of the oldest message that waits for a sync or for a gap.", s.LagSeconds)
		}
	}
}

func (e emitter) traffic(c merge.Counters) {
	e.counter("packets_total", "Packets received from lines and request servers, including heartbeats.", c.Packets)
	e.counter("messages_total", "Messages stored.", c.Messages)
	e.counter("bytes_total", "Payload bytes of the stored messages.", c.Bytes)
	e.counter("malformed_total", "Packets that could not be parsed.", c.Malformed)
	e.counter("strays_total", "Messages that fit no take, and are kept beside one.", c.Strays)
	e.counter("kernel_dropped_total", "Packets that the kernel dropped because a receive buffer was full.", c.KernelDropped)
	e.counter("queue_dropped_total", "Messages or packets dropped because a queue was full.", c.QueueDropped)
	e.counter("gaps_opened_total", "Gaps that no other line has filled in time.", c.GapsOpened)
	e.counter("naks_sent_total", "Retransmission requests sent.", c.NaksSent)
	e.counter("messages_repaired_total", "Messages stored from answers and recovery streams, and not from a line.", c.Repaired)
	e.counter("messages_lost_total", "Messages that were not repaired in time and became a hole.", c.MessagesLost)
}

func (e emitter) venue(v receiver.VenueStatus) {
	for _, q := range v.Quota {
		e := e.with("limit", q.Name)
		e.gauge("quota_left", "What the login may still use of this limit.", float64(q.Left))
		e.gauge("quota_limit", "The part of the venue's limit that moldtape uses.", float64(q.Limit))
	}
}

func (e emitter) line(l capture.LineStatus, skew *measure.Histogram) {
	if l.State != capture.LineStandby { // A standby line is expected to be silent, so it must raise no alert.
		e.flag("line_up", "1 if the line delivered a packet within three heartbeat intervals.", l.State == capture.LineLive)
	}
	e.counter("line_packets_total", "Packets received on the line.", l.Packets)
	e.counter("line_lost_total", "Messages that the line skipped and did not deliver within a second.", l.Lost)
	e.counter("line_inexact_packets_total", "Packets without a usable time of the card or switch that the key timestamps names.", l.Inexact)
	e.histogram("line_skew_seconds", "Delay of packets that arrived on another line first.", skew, skewBuckets)
	if l.Latency != nil {
		e.gauge("line_latency_seconds", "Median of arrival minus the venue's send time in the newest measured second.", l.Latency.P50)
	}
}

// An emitter sends metrics with one set of labels.
type emitter struct {
	out    chan<- prometheus.Metric
	labels prometheus.Labels
}

// with returns an emitter with one more label.
func (e emitter) with(name, value string) emitter {
	e.labels = maps.Clone(e.labels)
	e.labels[name] = strings.ToValidUTF8(value, "?")
	return e
}

func (e emitter) desc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("moldtape_"+name, help, nil, e.labels)
}

func (e emitter) emit(name, help string, kind prometheus.ValueType, v float64) {
	e.out <- prometheus.MustNewConstMetric(e.desc(name, help), kind, v)
}

func (e emitter) counter(name, help string, n uint64) {
	e.emit(name, help, prometheus.CounterValue, float64(n))
}

func (e emitter) gauge(name, help string, v float64) { e.emit(name, help, prometheus.GaugeValue, v) }

// timestamp sends a Unix time, or 0 for the zero time.
func (e emitter) timestamp(name, help string, t time.Time) {
	var seconds float64
	if !t.IsZero() {
		seconds = float64(t.UnixNano()) / nanosPerSecond
	}
	e.gauge(name, help, seconds)
}

func (e emitter) flag(name, help string, on bool) {
	if on {
		e.gauge(name, help, 1)
	} else {
		e.gauge(name, help, 0)
	}
}

// buckets are the powers of two from 2^from to 2^to nanoseconds.
type buckets struct{ from, to int }

var (
	repairBuckets = buckets{17, 36} // 131 µs to 69 s
	skewBuckets   = buckets{8, 30}  // 256 ns to 1.07 s
)

func (e emitter) histogram(name, help string, h *measure.Histogram, b buckets) {
	counts := map[float64]uint64{}
	h.Octaves(b.from, b.to+1, func(top int64, n uint64) { counts[float64(top)/nanosPerSecond] = n })
	e.out <- prometheus.MustNewConstHistogram(e.desc(name, help), h.Count(), float64(h.Sum())/nanosPerSecond, counts)
}
