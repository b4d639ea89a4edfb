package bench

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// Report is the output of "moldtape bench": the figures, and the facts about the machine and the feed that they depend on.
type Report struct {
	Cores   int     `json:"cores"`
	Load    float64 `json:"load"` // the load average of the minute before the run
	Kernel  string  `json:"kernel"`
	RmemMax int     `json:"rmem_max"` // net.core.rmem_max in bytes; 0 if a namespace hides it
	Dir     string  `json:"dir"`      // whose disk was measured

	Feed              string  `json:"feed"`
	Messages          int     `json:"messages"`
	BytesPerMessage   float64 `json:"bytes_per_message"` // with the length field
	MessagesPerPacket float64 `json:"messages_per_packet"`

	Time    float64   `json:"time_seconds"` // of one measurement
	Results []Result  `json:"results"`
	Skipped []Skipped `json:"skipped"`
}

// Result is one figure.
type Result struct {
	Part  string  `json:"part"`
	What  string  `json:"what"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
}

// Skipped is a measurement that this machine does not allow.
type Skipped struct {
	Part   string `json:"part"`
	What   string `json:"what"`
	Reason string `json:"reason"`
}

func newReport(o Options) Report {
	f := o.Feed
	r := Report{
		Cores: runtime.NumCPU(), Dir: filepath.Dir(o.Dir), Time: o.Time.Seconds(), Skipped: []Skipped{},
		Feed: f.Name, Messages: f.Messages, BytesPerMessage: f.bytesPerMessage(), MessagesPerPacket: f.messagesPerPacket(),
	}
	scanFile("/proc/loadavg", &r.Load)
	scanFile("/proc/sys/kernel/osrelease", &r.Kernel)
	scanFile("/proc/sys/net/core/rmem_max", &r.RmemMax)
	return r
}

// scanFile reads the first word of a file into v. On an error, v stays unchanged.
func scanFile(path string, v any) {
	text, _ := os.ReadFile(path)
	_, _ = fmt.Sscan(string(text), v)
}

// Print writes the report for people.
func (r Report) Print(w io.Writer) {
	t := term.NewTable(w)
	t.Rowf("machine", "%s, load %.1f, Linux %s", term.Count(r.Cores, "core"), r.Load, r.Kernel)
	if r.RmemMax > 0 {
		t.Row("net.core.rmem_max", term.Bytes(uint64(r.RmemMax)))
	}
	t.Row("directory", r.Dir)
	t.Rowf("feed", "%s: %s of %.1f bytes, %.2f per packet", r.Feed, term.Count(r.Messages, "message"), r.BytesPerMessage, r.MessagesPerPacket)
	t.Flush()
	fmt.Fprintln(w)
	t = term.NewTable(w, "PART", "WHAT", "FIGURE")
	for _, x := range r.Results {
		t.Row(x.Part, x.What, Number(x.Value)+" "+x.Unit)
	}
	for _, s := range r.Skipped {
		t.Row(s.Part, s.What, "not measured: "+s.Reason)
	}
	t.Flush()
}

// Number rounds v to three significant digits, such as 0.0221 or 324,000.
func Number(v float64) string {
	rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.2e", v), 64)
	return humanize.Commaf(rounded)
}
