package listener

// Summary has the totals of a Listener. They count messages, unless noted.
type Summary struct {
	Session   string `json:"session"`             // the selected one, or "" before its first packets
	Successor string `json:"successor,omitempty"` // the session that has taken over, after ErrReplaced

	Received   uint64 `json:"received"` // including duplicates
	Delivered  uint64 `json:"delivered"`
	Duplicates uint64 `json:"duplicates"`
	OutOfOrder uint64 `json:"out_of_order"`
	Gaps       uint64 `json:"gaps"`
	Recovered  uint64 `json:"recovered"`
	Lost       uint64 `json:"lost"`
	NAKSent    uint64 `json:"nak_sent"` // requests

	Streamed      uint64 `json:"streamed"`       // from recovery streams
	Reconnects    uint64 `json:"reconnects"`     // failed connections to recovery streams
	BufferDropped uint64 `json:"buffer_dropped"` // found the buffer full, and were requested again
	Conflicts     uint64 `json:"conflicts"`      // contradict delivered messages
	Strays        uint64 `json:"strays"`         // have arrived, but fit neither a gap nor the delivered messages; see ErrUnverified
	Doubts        int    `json:"doubts"`         // possible restarts that are not ruled out

	// These count packets.
	Malformed     uint64 `json:"malformed"`
	WrongSession  uint64 `json:"wrong_session"`
	QueueDropped  uint64 `json:"queue_dropped"`
	KernelDropped uint64 `json:"kernel_dropped"`

	SnapshotSeq      uint64 `json:"snapshot_seq"`      // where the delivery began after a snapshot, or 0
	SnapshotRestarts uint64 `json:"snapshot_restarts"` // snapshots that did not connect to the stream
}

// Summary returns the totals. Call it after Run, or in a callback.
func (l *Listener) Summary() Summary {
	c := l.receiver.Counters()
	// The receiver's QueueDropped is the sum of two counts: the drops of the sockets' queues, and those of the arbiter, as when
	// the delivery's buffer is full. The summary separates them.
	bufferDropped := l.receiver.Arbiter.Counters.QueueDropped
	var session string
	if l.session != nil {
		session = l.session.String()
	}
	return Summary{
		Session: session, Successor: l.totals.Successor,
		Received: c.Messages + c.Duplicates, Delivered: l.totals.Delivered, Duplicates: c.Duplicates, OutOfOrder: c.OutOfOrder,
		Gaps: c.GapsOpened, Recovered: c.MessagesRecovered, Lost: l.totals.Lost, NAKSent: c.NaksSent,
		Streamed: c.Streamed, Reconnects: l.receiver.StreamFailures.Load(), BufferDropped: bufferDropped, Conflicts: c.Conflicts, Strays: c.Strays,
		Malformed: c.Malformed, WrongSession: c.WrongSession, QueueDropped: c.QueueDropped - bufferDropped, KernelDropped: c.KernelDropped,
		SnapshotSeq: l.totals.SnapshotSeq, SnapshotRestarts: l.totals.SnapshotRestarts, Doubts: l.totals.Doubts,
	}
}
