package retransmit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store"
)

// This file describes the servers and the served recordings for a node's /status. A process may have one server for each
// channel, so the reports are sums. Scripts rely on the JSON names.

const reportedClients = 100 // the length of Report.Top

// Servers are the servers of one process that answer retransmission requests, in any protocol.
type Servers []interface {
	Stats() Stats
	Clients(n int) (list []ClientStatus, forgotten uint64)
	KernelDropped() uint64
}

// Report describes request servers. It is "requests" in /status.
type Report struct {
	Stats
	Refused   map[string]uint64 `json:"refused"`           // by Reason
	Top       []ClientStatus    `json:"top_clients"`       // the 100 with the most requests, in that order
	Forgotten uint64            `json:"forgotten_clients"` // whose counters were dropped
}

// Stats returns the sums of all servers.
func (servers Servers) Stats() (sum Stats) {
	for _, s := range servers {
		measure.Add(&sum, s.Stats())
	}
	return sum
}

// Report returns nil if there is no server. Any goroutine may call it.
func (servers Servers) Report() *Report {
	if len(servers) == 0 {
		return nil
	}
	r := &Report{Stats: servers.Stats(), Top: []ClientStatus{}}
	r.Refused = byName[Reason](r.Unanswered[:])
	for _, s := range servers {
		top, forgotten := s.Clients(reportedClients)
		r.Top = append(r.Top, top...)
		r.Forgotten += forgotten
	}
	slices.SortStableFunc(r.Top, func(a, b ClientStatus) int { return cmp.Compare(b.Requests, a.Requests) })
	r.Top = r.Top[:min(len(r.Top), reportedClients)]
	return r
}

// StreamServers are the servers of recovery streams of one process.
type StreamServers []*StreamServer

// StreamReport describes servers of recovery streams. It is "streams" in /status.
type StreamReport struct {
	StreamStats
	States map[ReaderState]int `json:"states"` // counts the readers
	Ended  map[string]uint64   `json:"ended"`  // connections by StreamEnd
	List   []ReaderInfo        `json:"list"`   // by server, oldest first
}

// Report returns nil if there is no server. Any goroutine may call it.
func (servers StreamServers) Report() *StreamReport {
	if len(servers) == 0 {
		return nil
	}
	r := &StreamReport{List: []ReaderInfo{}}
	for _, s := range servers {
		measure.Add(&r.StreamStats, s.Stats())
		r.List = append(r.List, s.Readers()...)
	}
	r.Ended = byName[StreamEnd](r.Ends[:])
	r.States = map[ReaderState]int{ReaderLogin: 0, ReaderHistory: 0, ReaderWaiting: 0, ReaderGap: 0, ReaderLive: 0}
	for _, reader := range r.List {
		r.States[reader.State]++
	}
	return r
}

// byName turns counters that are indexed by K into a map.
func byName[K Reason | StreamEnd](counts []uint64) map[string]uint64 {
	named := map[string]uint64{}
	for i, n := range counts {
		named[fmt.Sprint(K(i))] = n
	}
	return named
}

// The states of a ServedChannel.
const (
	ServedOK       = "ok"
	ServedDegraded = "degraded" // A session has a Fault.
)

// ServedChannel describes the recordings of a channel. It is an element of
// "channels" in the /status of a node that does not capture.
type ServedChannel struct {
	Channel  string          `json:"channel"`
	Feed     string          `json:"-"` // of its first recording; the health of a node reports it
	State    string          `json:"state"`
	Sessions []ServedSession `json:"sessions"` // ordered by LastTime
}

// ServedSession has the fields of store.Info that a client needs.
type ServedSession struct {
	Session    string        `json:"session"`
	Take       int           `json:"take"` // numbers the runs of the session; a restart of the sender begins the next
	State      store.State   `json:"state"`
	Verdict    store.Verdict `json:"verdict"`
	FirstSeq   moldcast.Seq  `json:"first_seq"`   // the first message that is not pruned; it may be missing
	NextSeq    moldcast.Seq  `json:"next_seq"`    // the first missing message, or else HeadSeq
	DurableSeq moldcast.Seq  `json:"durable_seq"` // each lower message is on disk, or its loss is
	HeadSeq    moldcast.Seq  `json:"head_seq"`    // one past the highest stored message
	Messages   uint64        `json:"messages"`
	Holes      int           `json:"holes"`               // missing ranges, including OpenGaps
	OpenGaps   int           `json:"open_gaps,omitempty"` // missing ranges that a capture still requests
	Lost       uint64        `json:"lost,omitempty"`      // messages in holes that are not open gaps
	Segments   int           `json:"segments"`
	LastTime   *time.Time    `json:"last_time"`
	Fault      string        `json:"fault,omitempty"`  // why messages cannot be served
	Pruned     bool          `json:"pruned,omitempty"` // A user or retention has deleted all its messages.
}

// Report describes the served recordings by channel.
func (c *Catalog) Report() []ServedChannel {
	all := []ServedChannel{}
	for _, v := range c.Views() {
		i := v.Summary() // The views are sorted by channel.
		if len(all) == 0 || all[len(all)-1].Channel != i.Channel {
			all = append(all, ServedChannel{Channel: i.Channel, Feed: i.Feed, State: ServedOK})
		}
		channel := &all[len(all)-1]
		// Holes includes the open gaps, and HoleList does not. A live recording may change between the two counts.
		holes := max(i.Holes, len(i.HoleList))
		fault := cmp.Or(describeDamage(i.HoleList), i.Fault)
		if fault != "" {
			channel.State = ServedDegraded
		}
		channel.Sessions = append(channel.Sessions, ServedSession{
			Session: i.Session, Take: i.Take, State: i.State, Verdict: i.Verdict,
			FirstSeq: i.FirstSeq, NextSeq: i.NextSeq, DurableSeq: i.DurableSeq, HeadSeq: i.HeadSeq,
			Messages: i.Messages, Holes: holes, OpenGaps: holes - len(i.HoleList), Segments: i.Segments,
			Lost: i.Missing - i.Awaited, LastTime: i.LastTime, Fault: fault, Pruned: i.IsPruned(),
		})
	}
	for _, channel := range all {
		slices.SortStableFunc(channel.Sessions, func(a, b ServedSession) int {
			return moldcast.TimeOrZero(a.LastTime).Compare(moldcast.TimeOrZero(b.LastTime))
		})
	}
	return all
}

// describeDamage names the first damaged range. It is empty if there is none.
func describeDamage(holes []moldcast.Hole) string {
	i := slices.IndexFunc(holes, func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged })
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("the messages %v are damaged and not served; `moldtape verify` lists all damage, and `moldtape repair` restores it", holes[i].Range)
}
