package replay

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// Report is the result of a replay: what it has sent, and how closely it has kept to its schedule. The rest of this file
// measures the timing.
type Report struct {
	Packets  uint64 `json:"packets"`  // data packets that were sent
	Messages uint64 `json:"messages"` // in those packets
	Bytes    uint64 `json:"bytes"`    // of message data, without framing

	Unsequenced uint64 `json:"unsequenced,omitempty"` // those of Packets that use no sequence number of the venue
	Unconverted uint64 `json:"unconverted,omitempty"` // unsequenced packets that were left out in a conversion to MoldUDP64

	Elapsed     float64 `json:"elapsed_seconds"`   // from the first packet to the last, as sent
	Scheduled   float64 `json:"scheduled_seconds"` // from the first packet to the last, as scheduled
	PacingError Errors  `json:"pacing_error_seconds"`

	// Drift is the mean lateness in the last tenth of the time minus that in the first.
	Drift float64 `json:"drift_seconds"`

	PacketRate  float64  `json:"packets_per_second"`  // over Elapsed; 0 if that is 0
	MessageRate float64  `json:"messages_per_second"` // over Elapsed; 0 if that is 0
	Busiest     []Window `json:"busiest_windows"`     // of 1, 10, 100 and 1000 ms

	Holes           uint64 `json:"holes"`             // missing ranges that were not filled
	Damaged         uint64 `json:"damaged"`           // the skipped holes whose cause is damage in the archive
	RequestsServed  uint64 `json:"requests_served"`   // set by the caller
	RequestsTooLate uint64 `json:"requests_too_late"` // whose first message had left the request window; set by the caller
	Heartbeats      uint64 `json:"heartbeats"`        // recorded or generated
	SendErrors      uint64 `json:"send_errors"`       // failed calls of Send
	TX              string `json:"tx"`                // udp, or packet for Ethernet frames
	Starved         uint64 `json:"starved"`           // how often the sender had to wait for the disk

	ClockSteps   uint64 `json:"clock_steps"`   // corrected steps of the recorded clock, in all loops
	TimeOutliers uint64 `json:"time_outliers"` // packets whose recorded time was ignored

	Losses
	Impaired []LineReport `json:"impaired,omitempty"`

	Paced bool `json:"-"` // packets were sent on a schedule, so PacingError is valid
}

// LineReport counts the data packets of one recording on one impaired line.
type LineReport struct {
	Session    string `json:"session"` // the recording
	Line       string `json:"line"`
	Packets    uint64 `json:"packets"` // before the impairment
	Lost       uint64 `json:"lost"`
	Duplicated uint64 `json:"duplicated"`
	Reordered  uint64 `json:"reordered"`
	Delayed    uint64 `json:"delayed"`
	Early      uint64 `json:"early"`      // sent before their delay ended, because too many were waiting
	Impairment string `json:"impairment"` // the text form of impair.Config
}

// Errors are quantiles of the lateness in seconds, within 3 %. They are 0 with
// Pace.Max.
type Errors struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Max  float64 `json:"max"`
}

// Window has the highest packet counts in any period of one length. Comparing Sent with Scheduled shows whether the replay
// has kept the bursts of the recording.
type Window struct {
	Length    float64 `json:"seconds"`
	Scheduled uint64  `json:"packets_scheduled"` // 0 with Pace.Max
	Sent      uint64  `json:"packets_sent"`
}

// A timingMeter measures lateness and peak rates. It is called for each packet of a replay that may last all day, so it
// uses a fixed amount of memory.
type timingMeter struct {
	paced   bool // packets have due times; with Pace.Max they have none
	late    measure.Histogram
	windows [4]struct{ due, sent peakCounter } // by windowLengths
	drift   driftMeter
}

// windowLengths are the periods of Report.Busiest.
var windowLengths = [4]time.Duration{time.Millisecond, 10 * time.Millisecond, 100 * time.Millisecond, time.Second}

func newTimingMeter(paced bool) timingMeter {
	r := timingMeter{paced: paced}
	for i, d := range windowLengths {
		r.windows[i].due.step = moldcast.Instant(d / windowSteps)
		r.windows[i].sent.step = moldcast.Instant(d / windowSteps)
	}
	return r
}

// add records a packet.
func (r *timingMeter) add(due, sent moldcast.Instant) {
	for i := range r.windows {
		w := &r.windows[i]
		w.sent.add(sent)
		if r.paced {
			w.due.add(due)
		}
	}
	if r.paced {
		r.late.Add(int64(sent - due))
		r.drift.add(due, sent)
	}
}

// fill copies the measurements into a report.
func (r *timingMeter) fill(rep *Report) {
	q := func(q float64) float64 { return time.Duration(r.late.Quantile(q)).Seconds() }
	rep.PacingError = Errors{P50: q(0.5), P99: q(0.99), P999: q(0.999), Max: time.Duration(r.late.Max()).Seconds()}
	if rep.Elapsed > 0 {
		rep.PacketRate = float64(rep.Packets) / rep.Elapsed
		rep.MessageRate = float64(rep.Messages) / rep.Elapsed
	}
	rep.Busiest = make([]Window, len(windowLengths))
	for i := range windowLengths {
		rep.Busiest[i] = Window{Length: windowLengths[i].Seconds(), Scheduled: r.windows[i].due.most, Sent: r.windows[i].sent.most}
	}
	rep.Drift = r.drift.result()
	rep.Paced = r.late.Count() > 0
}

// windowSteps is the number of steps into which a peakCounter divides its window.
const windowSteps = 16

// A peakCounter finds the highest number of events in a sliding window. The window is a ring of windowSteps counters, and
// moves one step at a time: for a window of 1 ms, a step is 62.5 µs.
type peakCounter struct {
	step  moldcast.Instant // the length of a step
	end   moldcast.Instant // of the present step
	at    int              // the index of the present step in count
	count [windowSteps]uint64
	sum   uint64 // of count
	most  uint64 // the highest sum so far
}

// add counts an event at t, or in the current step if t is earlier.
func (w *peakCounter) add(t moldcast.Instant) {
	if t >= w.end {
		w.advanceTo(t)
	}
	w.count[w.at]++
	w.sum++
	w.most = max(w.most, w.sum)
}

// advanceTo moves the window until its present step contains t.
func (w *peakCounter) advanceTo(t moldcast.Instant) {
	if w.end == 0 || t-w.end >= windowSteps*w.step { // This is the first event, or all earlier ones have left the window.
		clear(w.count[:])
		w.sum = 0
		w.end = t - t%w.step + w.step
		return
	}
	for t >= w.end {
		w.end += w.step
		w.at = (w.at + 1) % windowSteps
		w.sum -= w.count[w.at]
		w.count[w.at] = 0
	}
}

const (
	maxIntervals = 512
	firstShift   = 20 // the initial driftMeter.shift: about 1 ms
)

// A driftMeter shows whether a replay falls further behind as it goes on. It sums the lateness in intervals of equal
// length. The length of the replay is not known in advance, so when the intervals run out, neighbours are merged and their
// length doubles.
type driftMeter struct {
	origin    moldcast.Instant // when the first packet was due
	shift     int              // an interval is 1<<shift ns
	used      int              // how many intervals the replay has reached
	intervals [maxIntervals]interval
}

// An interval is a part of a replay's time.
type interval struct {
	due  uint64 // how many packets were due in it
	late uint64 // the sum of their lateness, in ns
}

func (l *driftMeter) add(due, sent moldcast.Instant) {
	if l.used == 0 {
		l.origin = due
		l.shift = firstShift
	}
	s := l.extendTo(due)
	s.due++
	s.late += uint64(max(sent-due, 0))
	l.extendTo(sent) // The replay lasts until its last packet is sent, even if that is late.
}

// extendTo returns the interval that contains t, or the first one if t is earlier.
func (l *driftMeter) extendTo(t moldcast.Instant) *interval {
	d := uint64(max(t-l.origin, 0))
	for d>>l.shift >= maxIntervals {
		for i := range maxIntervals / 2 {
			a, b := l.intervals[2*i], l.intervals[2*i+1]
			l.intervals[i] = interval{due: a.due + b.due, late: a.late + b.late}
		}
		clear(l.intervals[maxIntervals/2:])
		l.shift++
		l.used = (l.used + 1) / 2
	}
	i := int(d >> l.shift)
	l.used = max(l.used, i+1)
	return &l.intervals[i]
}

// result computes Report.Drift.
func (l *driftMeter) result() float64 {
	tenth := (l.used + 9) / 10
	return meanLateness(l.intervals[l.used-tenth:l.used]) - meanLateness(l.intervals[:tenth])
}

// meanLateness returns the mean lateness of the packets in some intervals, in seconds.
func meanLateness(intervals []interval) float64 {
	var seconds, packets float64
	for _, s := range intervals {
		seconds += float64(s.late) / 1e9
		packets += float64(s.due)
	}
	return seconds / max(packets, 1)
}
