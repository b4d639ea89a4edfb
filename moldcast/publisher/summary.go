package publisher

import (
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// Summary is the state of a Publisher. Each sequence number that ends a range is one past its last message.
type Summary struct {
	Session    string          `json:"session"`
	NextSeq    uint64          `json:"next_seq"`
	Messages   uint64          `json:"messages"`
	Bytes      uint64          `json:"bytes"`
	Packets    uint64          `json:"packets"`
	Heartbeats uint64          `json:"heartbeats"`
	Elapsed    float64         `json:"elapsed_seconds"`  // without Config.Linger
	NotSent    uint64          `json:"not_sent"`         // packets that the system refused or Advanced.Impair lost
	Ended      bool            `json:"ended"`            // End of Session was sent
	Quorum     *QuorumSummary  `json:"quorum,omitempty"` // nil without Advanced.Quorum
	Requests   uint64          `json:"requests"`
	Answered   uint64          `json:"answered"`
	TooLate    uint64          `json:"too_late"` // requests whose first message had left the ring
	Impaired   impair.Counters `json:"-"`        // by Advanced.Impair
}

// QuorumSummary is the progress of Advanced.Quorum, in which archives acknowledge the messages that they have on disk.
type QuorumSummary struct {
	K             int               `json:"k"`          // how many archives must hold a message
	Seq           moldcast.Seq      `json:"quorum_seq"` // K archives hold every message below it.
	Lag           uint64            `json:"lag"`        // sent messages that the quorum does not hold
	Complete      int               `json:"complete"`   // archives that hold every sent message
	Archives      []ArchiveSummary  `json:"archives"`
	Acks          map[string]uint64 `json:"acks"`     // counts the acknowledgements by their result; see quorum.AckVerdict
	Lowered       uint64            `json:"lowered"`  // times that an archive held less than before
	Replaced      uint64            `json:"replaced"` // archives that a new one on the same machine and directory has replaced
	KernelDropped uint64            `json:"kernel_dropped"`
}

// ArchiveSummary is the newest acknowledgement of one archive.
type ArchiveSummary struct {
	Node       quorum.NodeID       `json:"node"`
	Addr       netip.Addr          `json:"addr"`
	FirstSeq   moldcast.Seq        `json:"first_seq"`
	DurableSeq moldcast.Seq        `json:"durable_seq"`
	State      quorum.ArchiveState `json:"state"`  // whether it counts towards the quorum
	Silent     bool                `json:"silent"` // It has sent no acknowledgement for 3 s.
	AckAge     float64             `json:"ack_age_seconds"`
}

// Summary returns the state so far.
func (p *Publisher) Summary() Summary {
	p.mu.Lock()
	sent, impaired := p.sender.Stats(), p.line.Counters()
	s := Summary{
		Session: p.cfg.Session, NextSeq: uint64(p.sender.Sent()), Ended: sent.Ends > 0,
		Messages: sent.Messages, Bytes: sent.Bytes, Packets: sent.Packets, Heartbeats: sent.Heartbeats,
		Elapsed: p.totals.Elapsed, NotSent: p.totals.NotSent + impaired.Lost, Impaired: impaired,
		Requests: p.totals.Requests, Answered: p.totals.Answered, TooLate: p.late.Total(),
	}
	p.mu.Unlock()
	if p.quorum != nil {
		s.Quorum = p.quorumStatus().summary()
		if conn, ok := p.acks.(*mcast.Conn); ok {
			s.Quorum.KernelDropped = conn.Counters().KernelDropped
		}
	}
	return s
}

func (q quorumStatus) summary() *QuorumSummary {
	s := &QuorumSummary{
		K: q.K, Seq: q.Seq, Lag: uint64(q.Sent - q.Seq), Complete: q.Complete(),
		Archives: []ArchiveSummary{}, Acks: map[string]uint64{},
		Lowered: q.Stats.Lowered, Replaced: q.Stats.Replaced,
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
