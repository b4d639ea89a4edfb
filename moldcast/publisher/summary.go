package publisher

import (
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// Summary is the state of a Publisher for JSON. Its sequence numbers are exclusive.
type Summary struct {
	Session    moldcast.Session `json:"session"`
	NextSeq    moldcast.Seq     `json:"next_seq"`
	Messages   uint64           `json:"messages"`
	Bytes      uint64           `json:"bytes"`
	Packets    uint64           `json:"packets"`
	Heartbeats uint64           `json:"heartbeats"`
	Elapsed    float64          `json:"elapsed_seconds"` // without Config.Linger
	NotSent    uint64           `json:"not_sent"`        // packets that the system refused or Config.Impair lost
	Ended      bool             `json:"ended"`           // End of Session was sent
	Quorum     *QuorumSummary   `json:"quorum,omitempty"`
}

// QuorumSummary is a QuorumStatus for JSON.
type QuorumSummary struct {
	K             int               `json:"k"`
	Seq           moldcast.Seq      `json:"quorum_seq"`
	Lag           uint64            `json:"lag"`      // sent messages that the quorum does not hold
	Complete      int               `json:"complete"` // archives that hold every sent message
	Archives      []ArchiveSummary  `json:"archives"`
	Acks          map[string]uint64 `json:"acks"` // by quorum.AckVerdict
	Lowered       uint64            `json:"lowered"`
	Replaced      uint64            `json:"replaced"`
	Evicted       uint64            `json:"evicted"`
	KernelDropped uint64            `json:"kernel_dropped"`
}

// ArchiveSummary is the newest acknowledgement of one archive.
type ArchiveSummary struct {
	Node       quorum.NodeID       `json:"node"`
	Addr       netip.Addr          `json:"addr"`
	FirstSeq   moldcast.Seq        `json:"first_seq"`
	DurableSeq moldcast.Seq        `json:"durable_seq"`
	State      quorum.ArchiveState `json:"state"`
	Silent     bool                `json:"silent"`
	AckAge     float64             `json:"ack_age_seconds"`
}

// Summary returns the state so far.
func (p *Publisher) Summary() Summary {
	st := p.Stats()
	s := Summary{
		Session: p.cfg.Sender.Session, Messages: st.Messages, Bytes: st.Bytes, Packets: st.Packets, Heartbeats: st.Heartbeats,
		Elapsed: st.Publishing.Seconds(), NotSent: st.Dropped + st.Impair.Lost, Ended: st.Ends > 0,
	}
	_, s.NextSeq = p.Bounds()
	if p.cfg.Quorum != nil {
		s.Quorum = p.Quorum().summary()
		if conn, ok := p.cfg.Acks.(*mcast.Conn); ok {
			s.Quorum.KernelDropped = conn.Counters().KernelDropped
		}
	}
	return s
}

func (q QuorumStatus) summary() *QuorumSummary {
	s := &QuorumSummary{
		K: q.K, Seq: q.Seq, Lag: uint64(q.Sent - q.Seq), Complete: q.Complete(),
		Archives: []ArchiveSummary{}, Acks: map[string]uint64{},
		Lowered: q.Stats.Lowered, Replaced: q.Stats.Replaced, Evicted: q.Stats.Evicted,
	}
	for _, a := range q.Archives {
		s.Archives = append(s.Archives, ArchiveSummary{
			Node: a.Node, Addr: a.Addr, FirstSeq: a.Held.First, DurableSeq: a.Held.Next,
			State: a.State, Silent: a.Silent, AckAge: q.At.Sub(a.LastAck).Seconds(),
		})
	}
	for verdict := range quorum.AckVerdicts {
		s.Acks[verdict.String()] = q.Stats.Verdicts[verdict]
	}
	return s
}
