package httpd

import (
	"bytes"
	"cmp"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast/counters"
	"github.com/moldtape/moldtape/moldcast/hist"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

const (
	// maxClientMetrics keeps forged sender addresses from flooding the metrics database.
	maxClientMetrics = 20
	nanosPerSecond   = 1e9

	metricsType = "text/plain; version=0.0.4; charset=utf-8"

	upHelp = "1 if the channel is neither degraded nor failed."
)

func (s *server) metrics(d *Document) ([]byte, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{d, s.LogDropped(), s.survey.latest(s.Archive, s.Channels), &s.Config}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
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

// A collector turns one Document into metrics.
type collector struct {
	*Document
	logDropped uint64
	found      findings
	node       *Config
}

// Describe declares no metrics, because they depend on the node.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (d collector) Collect(out chan<- prometheus.Metric) {
	e := emitter{out, prometheus.Labels{}}
	e.with("version", d.Version).with("goversion", runtime.Version()).gauge("build_info", "Always 1. The labels name the build.", 1)
	e.timestamp("start_time_seconds", "Unix time at which the node started.", &d.Started)
	e.counter("log_dropped_total", "Log lines dropped because stderr was full or closed.", d.logDropped)
	e.counter("http_refused_total", "HTTP requests refused for their host name, address or password.", d.node.Port.refused.Load())
	if d.Role == RoleRetransmit && d.Relay == "" {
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
	for channel, t := range d.found.tallies {
		e.with("channel", channel).tally(t)
	}
	if d.found.statements != nil {
		e.evidence(d.found.statements, d.node)
	}
	if u := d.Upload; u != nil {
		e.flag("upload_failing", "1 if the last upload to the bucket has failed.", u.Error != "")
		e.gauge("upload_backlog_segments", "Sealed segments that the bucket does not hold yet.", float64(u.Segments))
		e.gauge("upload_backlog_bytes", "Size of the segments that wait for their upload.", float64(u.Bytes))
		e.gauge("upload_backlog_seconds", "Time since the oldest of them was sealed, or 0.", max(0, d.Time.Sub(*cmp.Or(u.Oldest, &d.Time)).Seconds()))
	}
	if d.Requests != nil {
		e.requests(d.Requests)
	}
	if d.Streams != nil {
		e.streams(d.Streams)
	}
	if d.Live != nil {
		e.counters("live_", *d.Live)
	}
	for _, c := range d.Captured {
		e.with("channel", c.Channel).captured(&c)
	}
	for _, c := range d.Served {
		e.with("channel", c.Channel).served(c)
	}
}

func (e emitter) clock(c store.Clock) {
	e.flag("clock_synchronized", "1 if the kernel reports a synchronized clock, and 0 if not or if that is unknown.", c.State == store.Synchronized)
	if c.OrUnknown().State != store.ClockUnknown {
		e.gauge("clock_max_error_seconds", "Maximum error of the clock according to the kernel.", c.MaxError)
	}
}

// evidence sends nothing for what a node does not use, so that no alert expects it.
func (e emitter) evidence(s *evidence.Status, node *Config) {
	usesStatements := node.Signs || s.Statements > 0 || s.Problem != ""
	if !usesStatements {
		return
	}
	e.flag("evidence_chain_broken", "1 if the chain of signed statements is broken or cannot be read.", s.Problem != "")
	e.timestamp("evidence_signed_timestamp_seconds", "Unix time of the newest signed statement, or 0.", &s.Signed)
	if node.Stamps || !s.Stamped.IsZero() {
		e.timestamp("evidence_stamped_timestamp_seconds", "Unix time of the newest timestamp of a statement, or 0.", &s.Stamped)
	}
}

func (e emitter) tally(t *channelTally) {
	e.gauge("missing_messages", "Messages in holes of the recordings of the last 7 days.", float64(t.missing))
	for _, verdict := range store.Verdicts() {
		const help = "Recordings of the last 7 days, and older ones with a fault, by verdict."
		e.with("verdict", string(verdict)).gauge("recordings", help, float64(t.verdicts[verdict]))
	}
}

func (e emitter) requests(r *retransmit.Report) {
	e.counters("", r.Stats)
	for reason, n := range r.Refused {
		e.with("reason", reason).counter("requests_refused_total", "Requests not answered, by reason.", n)
	}
	for _, c := range r.Top[:min(len(r.Top), maxClientMetrics)] {
		var refused uint64
		for _, n := range c.Refused {
			refused += n
		}
		e := e.with("client", c.Addr.String()).with("server", c.Server.String())
		e.counter("client_requests_total", "Requests received from one of the 20 most active clients.", c.Requests)
		e.counter("client_answered_total", "Requests of the client that were answered.", c.Answered)
		e.counter("client_answer_bytes_total", "UDP payload bytes sent to the client.", c.Bytes)
		e.counter("client_refused_total", "Requests of the client that were not answered.", refused)
	}
}

func (e emitter) streams(r *retransmit.StreamReport) {
	for state, n := range r.States {
		e.with("state", string(state)).gauge("stream_readers", "Readers of recovery streams, by state.", float64(n))
	}
	var lag, queued float64
	for _, reader := range r.List {
		lag = max(lag, float64(reader.Lag))
		queued += float64(reader.Queued)
	}
	e.gauge("stream_lag_messages", "Messages between the slowest reader and the head.", lag)
	e.gauge("stream_queued_bytes", "Bytes sent to readers and not yet acknowledged.", queued)
	e.counters("stream_", r.StreamStats)
	for how, n := range r.Ended {
		e.with("how", how).counter("stream_ended_total", "Connections that have ended, by cause.", n)
	}
}

func (e emitter) captured(c *capture.Status) {
	e.counters("", c.Counters)
	for verdict, n := range counters.Totals(c.Verdicts) {
		e.with("verdict", verdict).counter("verdicts_total", "Received messages by outcome. For wrong_session, it counts packets.", n)
	}
	e.flag("up", upHelp, c.State != capture.StateDegraded && c.State != capture.StateFailed)
	for _, state := range []string{capture.StateOK, capture.StateDegraded, capture.StateEnded, capture.StateStopped, capture.StateFailed} {
		e.with("state", state).flag("channel_state", "1 if the channel is in this state.", c.State == state)
	}
	e.timestamp("last_loss_timestamp_seconds", "Unix time of the newest loss of this process, or 0.", c.LastLoss)
	for _, d := range c.Degraded {
		e := e.with("reason", d.Reason)
		e.flag("degraded", "1 while the channel is degraded for this reason.", d.Now)
		e.counter("degradations_total", "Times that the channel became degraded.", d.Times)
		e.emit("degraded_seconds_total", "Time for which the channel was degraded.", prometheus.CounterValue, d.Seconds)
	}
	open := cmp.Or(c.Open, &capture.OpenGaps{})
	e.gauge("open_gaps", "Gaps that are being repaired.", float64(open.Gaps))
	e.gauge("open_gap_messages", "Messages missing in open gaps.", float64(open.Messages))
	var recovering float64
	for _, r := range c.Recovering {
		recovering += float64(r.LastSeq - r.FirstSeq + 1)
	}
	e.gauge("recovering_messages", "Messages that recovery streams have yet to deliver.", recovering)
	e.histogram("repair_seconds", "Time from the start of a gap until it was filled.", &c.Measured.Repair, buckets{17, 36, nanosPerSecond})
	e.flag("storage_up", "1 if received messages can be stored.", !c.Storage.Failing())
	e.gauge("storage_waiting_bytes", "Bytes of all channels that wait to be written to the journal.", float64(c.Storage.WaitingBytes))
	e.gauge("storage_unsealed_journals", "Finished journals that wait to be sealed.", float64(c.Storage.Unsealed))
	for i, l := range c.Lines {
		e.with("line", l.Line).line(l, &c.Measured.Lines[i].Skew, &c.Measured.Lines[i].Disorder)
	}
	for _, v := range c.Venues {
		e.with("server", v.Addr).venue(v)
	}
	for _, s := range c.Sockets {
		e := e.with("socket", s.Addr).with("line", s.Line)
		e.counter("socket_received_total", "Packets received by the socket.", s.Received)
		e.counter("socket_queue_dropped_total", "Packets dropped because the queue behind the socket was full.", s.QueueDropped)
		e.counter("socket_kernel_dropped_total", "Packets dropped because the receive buffer was full.", s.KernelDropped)
	}
	for _, s := range c.Sessions {
		if s.Timing != nil { // A closed session no longer changes.
			e.with("session", s.Session.String()).with("take", strconv.Itoa(s.Take)).session(s)
		}
	}
}

func (e emitter) venue(v receiver.VenueStatus) {
	e.counter("venue_requests_total", "Requests sent to the venue's server.", v.Requests)
	e.counter("venue_refused_total", "Requests that the venue's server has refused.", v.Refused)
	e.counter("venue_malformed_total", "Answers of the venue's server that could not be parsed.", v.Malformed)
	for _, q := range v.Quota {
		e := e.with("limit", q.Name)
		e.gauge("quota_left", "What the login may still use of this limit.", float64(q.Left))
		e.gauge("quota_limit", "The part of the venue's limit that moldtape uses.", float64(q.Limit))
	}
}

func (e emitter) line(l capture.LineStatus, skew, disorder *hist.Histogram) {
	if l.State != capture.LineStandby {
		e.flag("line_up", "1 if the line delivered a packet within three heartbeat intervals.", l.State == capture.LineLive)
	}
	if l.LastPacket != nil {
		e.timestamp("line_last_packet_seconds", "Unix time of the newest packet of the line.", l.LastPacket)
	}
	e.counters("line_", l.Counters)
	e.gauge("line_missing", "Messages that the line skipped within the last second.", float64(l.Missing))
	e.histogram("line_skew_seconds", "Delay of packets that arrived on another line first.", skew, buckets{8, 30, nanosPerSecond})
	e.histogram("line_disorder_messages", "Distance of a late packet from the newest message of its line.", disorder, buckets{1, 20, 1})
}

func (e emitter) session(s capture.SessionStatus) {
	e.watermarks(retransmit.ServedSession{FirstSeq: s.FirstSeq, NextSeq: s.NextSeq, DurableSeq: s.DurableSeq, HeadSeq: s.HeadSeq, Segments: s.Segments, Holes: s.Holes})
	e.gauge("watermark_lag_messages", "Messages between the durable watermark and the head.", float64(s.Lag))
	e.gauge("watermark_lag_seconds", "Age of the oldest message above the durable watermark.", s.LagSeconds)
	e.gauge("settle_seconds", "Time until a skipped message is requested.", s.Timing.Settle)
	e.gauge("round_trip_seconds", "Smoothed round-trip time of requests, or 0 if unknown.", s.Timing.RoundTrip)
}

func (e emitter) served(c retransmit.ServedChannel) {
	e.flag("up", upHelp, c.State == retransmit.ServedOK)
	served := slices.DeleteFunc(slices.Clone(c.Sessions), func(s retransmit.ServedSession) bool { return s.Pruned })
	e.gauge("served_sessions", "Recordings of the channel that are served.", float64(len(served)))
	for _, s := range served {
		if s.State == store.Live { // An archive may hold thousands of other sessions.
			e.with("session", s.Session).with("take", strconv.Itoa(s.Take)).watermarks(s)
		}
	}
}

func (e emitter) watermarks(s retransmit.ServedSession) {
	e.gauge("session_first_seq", "First sequence number of the recording.", float64(s.FirstSeq))
	e.gauge("session_next_seq", "First sequence number that is not stored.", float64(s.NextSeq))
	e.gauge("session_durable_seq", "Every message below this number is on disk or recorded as lost.", float64(s.DurableSeq))
	e.gauge("session_head_seq", "One past the highest stored sequence number.", float64(s.HeadSeq))
	e.gauge("session_segments", "Sealed segments of the recording.", float64(s.Segments))
	e.gauge("session_holes", "Missing ranges of the recording, including open gaps.", float64(s.Holes))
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

// counters sends the fields of a struct that have a help tag.
func (e emitter) counters(prefix string, tagged any) {
	for _, m := range counters.Metrics(tagged) {
		if m.IsLevel {
			e.gauge(prefix+m.Name, m.Help, m.Value)
		} else {
			e.emit(prefix+m.Name+"_total", m.Help, prometheus.CounterValue, m.Value)
		}
	}
}

func (e emitter) gauge(name, help string, v float64) { e.emit(name, help, prometheus.GaugeValue, v) }

// timestamp sends a Unix time, or 0 for nil and for the zero time.
func (e emitter) timestamp(name, help string, t *time.Time) {
	var seconds float64
	if t != nil && !t.IsZero() {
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

// buckets are the powers of two from 2^from to 2^to, divided by unit.
type buckets struct {
	from, to int
	unit     float64
}

func (e emitter) histogram(name, help string, h *hist.Histogram, b buckets) {
	counts := map[float64]uint64{}
	h.Octaves(b.from, b.to+1, func(top int64, n uint64) { counts[float64(top)/b.unit] = n })
	e.out <- prometheus.MustNewConstHistogram(e.desc(name, help), h.Count(), float64(h.Sum())/b.unit, counts)
}
