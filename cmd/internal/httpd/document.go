package httpd

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// The role of a node is the name of its command.
const (
	RoleCapture    = "capture"
	RoleRetransmit = "retransmit"
)

// Document is the status of a node at one time. It is the answer of /status, the source of /metrics and
// of the console's events, and what `moldtape status` decodes and prints.
type Document struct {
	State    string                   `json:"state"`           // the worst state of a channel
	Error    string                   `json:"error,omitempty"` // why the archive cannot be read
	Version  string                   `json:"version"`
	Role     string                   `json:"role"`
	Started  time.Time                `json:"started"`
	Time     time.Time                `json:"time"` // of this status
	Health   *health.Report           `json:"health"`
	Disk     *store.Space             `json:"disk,omitempty"`
	Upload   *bucket.Backlog          `json:"upload,omitempty"` // does not affect State
	Clock    store.Clock              `json:"clock,omitzero"`   // of a capture; does not affect State
	Requests *retransmit.Report       `json:"requests,omitempty"`
	Streams  *retransmit.StreamReport `json:"streams,omitempty"`
	Live     *live.Stats              `json:"live,omitempty"`
	Relay    string                   `json:"relay,omitempty"`   // the upstream of a node that has no archive
	Console  *Subject                 `json:"console,omitempty"` // nil unless the node is `moldtape console`
	Omitted  Omitted                  `json:"omitted,omitzero"`  // the recordings that only /status?all lists

	// The role selects which of these is "channels" in JSON. A channel's Sessions are its recordings.
	Captured []capture.Status           `json:"-"`
	Served   []retransmit.ServedChannel `json:"-"`

	Problems []health.Problem `json:"-"` // that the process has found itself, such as a failed reload

	found  findings // what the last background scan has found in the stored data: holes, faults and unproved days
	number uint64   // counts the documents of a server from 1, so that each is encoded only once

	commandFlags string // see Config.CommandFlags
}

// Judge sets Health, which lists the problems that the other fields show. Captured channels keep the order of the configuration.
func (d *Document) Judge() {
	n := health.Node{Now: d.Time, Problems: d.Problems, Unreadable: d.Error, Statements: d.found.brokenChain, Upload: d.Upload, Clock: d.Clock}
	n.Problems = slices.Concat(n.Problems, d.Console.problems())
	for _, c := range d.Served {
		facts := servedFacts(c)
		if d.Console != nil {
			facts.Activity = health.Shown
		}
		n.Channels = append(n.Channels, facts)
	}
	slices.SortStableFunc(n.Channels, func(a, b health.Channel) int { return health.CompareNames(a.Name, b.Name) })
	for _, c := range d.Captured {
		facts := c.Facts()
		facts.Stored = d.found.recordings[c.Channel]
		facts.Problems = append(facts.Problems, d.found.days[c.Channel]...)
		n.Channels = append(n.Channels, facts)
		n.Disk = d.Disk // Only a capture needs space.
	}
	d.Health = health.Judge(n)
	for i := range d.Health.Problems {
		g := &d.Health.Problems[i]
		g.Advice = term.AddToCommands(g.Advice, d.commandFlags)
	}
}

func servedFacts(c retransmit.ServedChannel) health.Channel {
	facts := health.Channel{Name: c.Channel, Feed: c.Feed, Activity: health.Serves}
	for _, s := range c.Sessions {
		name := store.Info{Channel: c.Channel, Session: s.Session, Take: s.Take}.Ref().String()
		facts.Recordings = append(facts.Recordings, health.Recording{Name: name, Verdict: s.Verdict, Fault: s.Fault, Lost: s.Lost})
	}
	return facts
}

// only returns the status of one channel, and the problems of the node itself. A channel includes its units, which are named
// as in "cboe.3".
func (d Document) only(channel string) *Document {
	isOther := func(name string) bool { return !strings.HasPrefix(name+".", channel+".") }
	d.Captured = slices.DeleteFunc(slices.Clone(d.Captured), func(c capture.Status) bool { return isOther(c.Channel) })
	d.Served = slices.DeleteFunc(slices.Clone(d.Served), func(c retransmit.ServedChannel) bool { return isOther(c.Channel) })
	d.State = d.worstState()
	d.Judge()
	return &d
}

// maxListed limits the served recordings of each channel and listClass. A capture limits its own list.
const maxListed = 10

// brief returns a copy whose size does not depend on the number of recordings. Omitted counts those that it leaves out.
func (d Document) brief() *Document {
	d.Served = slices.Clone(d.Served)
	for i, c := range d.Served {
		d.Served[i].Sessions = shorten(c.Sessions, maxListed, servedClass, &d.Omitted)
	}
	d.Captured = slices.Clone(d.Captured)
	for i, c := range d.Captured {
		// With the whole length as the limit, only pruned recordings are left out.
		d.Captured[i].Sessions = shorten(c.Sessions, len(c.Sessions), capturedClass, &d.Omitted)
		d.Captured[i].LineCopies = shorten(c.LineCopies, len(c.LineCopies), capturedClass, &d.Omitted)
	}
	return &d
}

func servedClass(s retransmit.ServedSession) listClass { return classOf(s.Pruned, s.Verdict, s.State) }

func capturedClass(s capture.SessionStatus) listClass {
	return classOf(s.Pruned, s.Verdict, store.State(s.State))
}

// jsonForm returns a value that encodes and decodes d with the channels of its role.
func (d *Document) jsonForm() any {
	type fields Document // This type lacks the JSON methods.
	var channels any = &d.Captured
	if d.Role == RoleRetransmit {
		channels = &d.Served
	}
	return &struct {
		*fields
		Channels any `json:"channels"`
	}{(*fields)(d), channels}
}

// MarshalJSON implements json.Marshaler.
func (d Document) MarshalJSON() ([]byte, error) { return json.Marshal(d.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler. It reads the role first.
func (d *Document) UnmarshalJSON(b []byte) error {
	if err := json.Unmarshal(b, &struct{ Role *string }{&d.Role}); err != nil {
		return err
	}
	return json.Unmarshal(b, d.jsonForm())
}

// worstState returns the value for State. It is "ended" for a capture whose channels have all ended or stopped.
func (d *Document) worstState() string {
	if d.Error != "" || slices.ContainsFunc(d.Served, func(c retransmit.ServedChannel) bool { return c.State != retransmit.ServedOK }) {
		return capture.StateDegraded
	}
	if d.Role == RoleRetransmit {
		return capture.StateOK
	}
	for _, state := range []string{capture.StateFailed, capture.StateDegraded, capture.StateOK} {
		if slices.ContainsFunc(d.Captured, func(c capture.Status) bool { return c.State == state }) {
			return state
		}
	}
	return capture.StateEnded
}
