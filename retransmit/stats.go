package retransmit

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Reason says why a request was not answered.
type Reason uint8

// The reasons.
const (
	Empty          Reason = iota // The datagram has 0 bytes.
	Malformed                    // The datagram does not have 20 bytes.
	CountZero                    // The request is for 0 messages.
	SeqZero                      // The request begins at sequence 0.
	BadSource                    // The source is no unicast address with a port.
	NotAllowed                   // The source is outside the allowed networks.
	Repeated                     // The same request has just been admitted, or still waits.
	ClientRate                   // The client exceeds its rate.
	TotalRate                    // All clients together exceed their rate.
	UnknownSession               // The Source does not have the session.
	BelowFirst                   // The request begins below the first message.
	BeyondHead                   // The request begins at or above the head.
	Missing                      // The request begins in a hole.
	ColdFull                     // Too many requests wait for the disk.
	ReadFailed                   // The archive could not be read.
	SendFailed                   // The kernel refused the answer.
	Stopped                      // The server stopped while the request waited.
	Reasons                      // The number of reasons.

	noReason // The request can be answered.
	onDisk   // The answer needs a disk read.
)

// String returns the name of the reason's counter. The reason is below Reasons.
func (r Reason) String() string {
	return [Reasons]string{
		"empty", "malformed", "count_zero", "seq_zero", "bad_source", "not_allowed", "repeated", "client_rate", "total_rate",
		"unknown_session", "below_first", "beyond_head", "missing", "cold_full", "read_failed", "send_failed", "stopped",
	}[r]
}

// Stats holds the counters of a Server. While the server is idle, Requests is
// the sum of Answered, Unanswered and Pending.
type Stats struct {
	Requests   uint64          `json:"received"` // datagrams
	Answered   uint64          `json:"answered"`
	Cold       uint64          `json:"cold"`     // answers that waited for the disk or for Upstream
	Messages   uint64          `json:"messages"` // in answers, including those that the kernel refused
	Bytes      uint64          `json:"bytes"`    // UDP payload of the same answers
	Wanted     uint64          `json:"wanted"`   // ranges passed to Upstream
	Arrived    uint64          `json:"arrived"`  // requests whose missing messages arrived in time
	Pending    int             `json:"pending"`  // requests that wait now
	Clients    int             `json:"clients"`  // that have their own counters now
	Unanswered [Reasons]uint64 `json:"-"`
}

// Add adds the counters of another server.
func (s *Stats) Add(o Stats) {
	s.Requests += o.Requests
	s.Answered += o.Answered
	s.Cold += o.Cold
	s.Messages += o.Messages
	s.Bytes += o.Bytes
	s.Wanted += o.Wanted
	s.Arrived += o.Arrived
	s.Pending += o.Pending
	s.Clients += o.Clients
	for r, n := range o.Unanswered {
		s.Unanswered[r] += n
	}
}

// Counter is a number with its snake_case name.
type Counter struct {
	Name  string
	Value uint64
}

// Counters lists the totals in a fixed order.
func (s Stats) Counters() []Counter {
	list := []Counter{
		{"requests", s.Requests}, {"answered", s.Answered}, {"cold", s.Cold},
		{"messages", s.Messages}, {"bytes", s.Bytes}, {"wanted", s.Wanted}, {"arrived", s.Arrived},
	}
	for r := range Reasons {
		list = append(list, Counter{r.String(), s.Unanswered[r]})
	}
	return list
}

// StreamEnd says why a connection ended.
type StreamEnd uint8

// The ends of a connection.
const (
	StreamNotAllowed   StreamEnd = iota // The client is outside the allowed networks.
	StreamFull                          // The server has too many connections.
	StreamNoLogin                       // The client did not log in in time.
	StreamRejected                      // The session is not available.
	StreamProtocol                      // The client violated the protocol.
	StreamSilent                        // The client sent no heartbeat.
	StreamStalled                       // The client stopped reading.
	StreamHole                          // The stream reached a hole.
	StreamComplete                      // The stream reached the End of Session.
	StreamLogout                        // The client logged out.
	StreamLost                          // The connection broke, or the client closed it.
	StreamFailed                        // The archive could not be read.
	StreamMoved                         // Another take became the current one.
	StreamStopped                       // The server stopped.
	StreamUnauthorised                  // The user or the password is wrong.
	StreamEnds                          // The number of ends.
)

// String returns the name of the end's counter. The end is below StreamEnds.
func (e StreamEnd) String() string {
	return [StreamEnds]string{
		"not_allowed", "full", "no_login", "rejected", "protocol", "silent", "stalled", "hole",
		"complete", "logout", "lost", "read_failed", "moved", "stopped", "unauthorised",
	}[e]
}

// StreamStats holds the counters of a StreamServer. Connections is the sum of
// Readers and Ends.
type StreamStats struct {
	Connections     uint64             `json:"connections"`
	Messages        uint64             `json:"messages"`       // sent
	Bytes           uint64             `json:"bytes"`          // of sent messages with their framing, and of snapshots
	Chunks          uint64             `json:"chunks"`         // writes of messages
	ChunksEncoded   uint64             `json:"chunks_encoded"` // times that a chunk was begun or extended
	MessagesEncoded uint64             `json:"messages_encoded"`
	Reads           uint64             `json:"reads"`       // disk reads for chunks
	Readers         int                `json:"readers"`     // open connections
	Waiting         int                `json:"waiting"`     // readers that wait for the disk now
	CacheBytes      int64              `json:"cache_bytes"` // memory of the cached chunks
	Ends            [StreamEnds]uint64 `json:"-"`
}

// Add adds the counters of another server.
func (s *StreamStats) Add(o StreamStats) {
	s.Connections += o.Connections
	s.Messages += o.Messages
	s.Bytes += o.Bytes
	s.Chunks += o.Chunks
	s.ChunksEncoded += o.ChunksEncoded
	s.MessagesEncoded += o.MessagesEncoded
	s.Reads += o.Reads
	s.Readers += o.Readers
	s.Waiting += o.Waiting
	s.CacheBytes += o.CacheBytes
	for e, n := range o.Ends {
		s.Ends[e] += n
	}
}

// Counters lists the totals in a fixed order.
func (s StreamStats) Counters() []Counter {
	list := []Counter{
		{"connections", s.Connections}, {"messages", s.Messages}, {"bytes", s.Bytes}, {"chunks", s.Chunks},
		{"chunks_encoded", s.ChunksEncoded}, {"messages_encoded", s.MessagesEncoded}, {"reads", s.Reads},
	}
	for e := range StreamEnds {
		list = append(list, Counter{e.String(), s.Ends[e]})
	}
	return list
}

// ReaderState says what the reader of a recovery stream is doing.
type ReaderState string

// The states of a reader.
const (
	ReaderLogin   ReaderState = "login"   // Its login is not accepted yet.
	ReaderHistory ReaderState = "history" // It receives stored messages.
	ReaderWaiting ReaderState = "waiting" // It waits for the disk.
	ReaderGap     ReaderState = "gap"     // It waits for missing messages.
	ReaderLive    ReaderState = "live"    // It has reached the head.
)

// ReaderInfo describes the reader of a recovery stream.
type ReaderInfo struct {
	Addr    string           `json:"addr"`
	User    string           `json:"user,omitempty"` // any bytes
	Session moldcast.Session `json:"session"`
	State   ReaderState      `json:"state"`
	Place   int              `json:"place,omitempty"` // in the queue for the disk, from 1; else 0
	Next    moldcast.Seq     `json:"next_seq"`        // the first message that is not written to the connection
	Lag     uint64           `json:"lag"`             // messages between Next and the head
	Queued  int              `json:"queued_bytes"`    // written bytes that the client has not acknowledged
	Since   time.Time        `json:"since"`           // when it connected
}
