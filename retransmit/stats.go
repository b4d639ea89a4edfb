package retransmit

import (
	"maps"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// This file has the counters and states of the Server, which answers single requests, and of the StreamServer, whose clients
// are called readers. The names appear in /status and in the metrics, so they must not change.

// Reason says why a request was not answered.
type Reason uint8

// The reasons.
const (
	Empty          Reason = iota // The datagram has 0 bytes.
	Malformed                    // The bytes are no request.
	CountZero                    // The request is for 0 messages.
	SeqZero                      // The request begins at sequence 0.
	BadSender                    // The sender is no unicast address with a port.
	NotAllowed                   // The sender is outside the allowed networks.
	Repeated                     // The same request still waits for its answer.
	ClientRate                   // The client exceeds its rate.
	TotalRate                    // All clients together exceed their rate.
	UnknownSession               // No served channel has the session, or several do.
	BelowFirst                   // The message precedes the recording, or retention has deleted it.
	BeyondHead                   // The message is newer than the last stored one.
	Missing                      // The request begins with a message that the recording lacks, or crosses a possible restart.
	ColdFull                     // Too many requests wait for the disk or for the suppliers of the capture.
	ReadFailed                   // The archive could not be read.
	SendFailed                   // The kernel refused the answer.
	Stopped                      // The server stopped while the request waited.
	VenueLimit                   // The request exceeds a limit of the venue's protocol.
	Unauthorised                 // The login is wrong or in use.
	Full                         // The server has too many connections.
	Silent                       // A connection sent nothing in time.
	Reasons                      // The number of reasons.

	// These are no refusals, so they come after Reasons and have no counter.
	NoReason // The request can be answered.
	onDisk   // The answer needs a disk read.
)

// String returns the name of the reason's counter. The reason is below Reasons.
func (r Reason) String() string {
	return [Reasons]string{
		"empty", "malformed", "count_zero", "seq_zero", "bad_source", "not_allowed", "repeated", "client_rate", "total_rate",
		"unknown_session", "below_first", "beyond_head", "missing", "cold_full", "read_failed", "send_failed", "stopped",
		"venue_limit", "unauthorised", "full", "silent",
	}[r]
}

// Stats holds the counters of a Server. While the server is idle, Requests is
// the sum of Answered, Unanswered and Pending. Package measure explains the tags.
type Stats struct {
	Requests uint64 `json:"received" total:"requests"` // retransmission requests received
	Answered uint64 `json:"answered"`                  // requests answered
	Cold     uint64 `json:"cold"`                      // answers that waited for the disk or for an upstream server

	// These two include the answers that the kernel refused.
	Messages uint64 `json:"messages"` // messages sent in answers
	Bytes    uint64 `json:"bytes"`    // UDP payload bytes of answers

	Wanted  uint64 `json:"wanted"`  // missing ranges that were requested upstream for a client
	Arrived uint64 `json:"arrived"` // requests answered after their missing messages arrived
	Pending int    `json:"pending"` // requests that wait for the disk or for an upstream server
	Clients int    `json:"clients"` // clients that have their own counters

	Unanswered [Reasons]uint64 `json:"-"`
}

// Totals returns the counters that only grow, including one for each Reason.
func (s Stats) Totals() map[string]uint64 {
	totals := measure.Totals(s)
	maps.Copy(totals, byName[Reason](s.Unanswered[:]))
	return totals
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
	StreamHole                          // The stream reached messages that are lost for good.
	StreamComplete                      // The stream reached the End of Session.
	StreamLogout                        // The client logged out.
	StreamLost                          // The connection broke, or the client closed it.
	StreamFailed                        // The archive could not be read.
	StreamMoved                         // The sender restarted, so the session's name now means another recording.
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
	Connections     uint64 `json:"connections"`      // connections of readers
	Messages        uint64 `json:"messages"`         // messages sent to readers
	Bytes           uint64 `json:"bytes"`            // bytes sent to readers, including framing and snapshots
	Chunks          uint64 `json:"chunks"`           // chunks of messages sent to readers
	ChunksEncoded   uint64 `json:"chunks_encoded"`   // times that a shared chunk was begun or extended
	MessagesEncoded uint64 `json:"messages_encoded"` // messages that were added to shared chunks
	Reads           uint64 `json:"reads"`            // disk reads for recovery streams
	Readers         int    `json:"readers"`          // open connections
	Waiting         int    `json:"waiting"`          // readers that wait for the disk
	CacheBytes      int64  `json:"cache_bytes"`      // memory of the cache that the readers share

	Ends [StreamEnds]uint64 `json:"-"`
}

// Totals returns the counters that only grow, including one for each StreamEnd.
func (s StreamStats) Totals() map[string]uint64 {
	totals := measure.Totals(s)
	maps.Copy(totals, byName[StreamEnd](s.Ends[:]))
	return totals
}

// ReaderState says what the reader of a recovery stream is doing.
type ReaderState string

// The states of a reader.
const (
	ReaderLogin   ReaderState = "login"   // Its login is not accepted yet.
	ReaderHistory ReaderState = "history" // It receives stored messages.
	ReaderWaiting ReaderState = "waiting" // It waits for the disk.
	ReaderGap     ReaderState = "gap"     // It waits until a gap is filled.
	ReaderLive    ReaderState = "live"    // It has reached the newest message.
)

// ReaderInfo describes the reader of a recovery stream.
type ReaderInfo struct {
	Addr    string           `json:"addr"`
	User    string           `json:"user,omitempty"` // any bytes
	Session moldcast.Session `json:"session"`
	State   ReaderState      `json:"state"`
	Place   int              `json:"place,omitempty"` // in the queue for the disk, from 1; else 0
	Next    moldcast.Seq     `json:"next_seq"`        // the first message that is not written to the connection
	Lag     uint64           `json:"lag"`             // messages between Next and the end of the recording
	Queued  int              `json:"queued_bytes"`    // written bytes that the client has not acknowledged
	Since   time.Time        `json:"since"`           // when it connected
}
