package publisher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// Errors of a Publisher with Config.Gate.
var (
	ErrGate     = errors.New("stopped before the quorum held everything; no End of Session was sent")
	ErrGateLost = errors.New("the quorum cannot hold everything: archives lack messages that have left the ring; no End of Session was sent")
)

// gatePoll is the interval at which archives acknowledge progress.
const gatePoll = moldcast.Instant(5 * time.Millisecond)

// QuorumStatus is the progress of a quorum.
type QuorumStatus struct {
	K        int
	Seq      moldcast.Seq // K archives hold every message below it durably
	Sent     moldcast.Seq // one past the last message sent
	Waiting  bool         // End of Session waits for the quorum
	At       moldcast.Instant
	Archives []quorum.ArchiveView
	Stats    quorum.Stats
}

// Complete counts the archives that hold every sent message durably.
func (q QuorumStatus) Complete() (n int) {
	for _, a := range q.Archives {
		if a.State == quorum.ArchiveWhole && a.Held.Next >= q.Sent {
			n++
		}
	}
	return n
}

// Quorum returns the current status. It is zero without Config.Quorum.
func (p *Publisher) Quorum() QuorumStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.cfg.Quorum
	if q == nil {
		return QuorumStatus{}
	}
	sent := p.sender.Sent()
	now := p.clock.Now()
	return QuorumStatus{K: q.K(), Seq: q.Seq(sent), Sent: sent, Waiting: p.waiting, At: now, Archives: q.Archives(now, nil), Stats: q.Stats()}
}

// receiveAcks runs until the socket is closed.
func (p *Publisher) receiveAcks() {
	q, log := p.cfg.Quorum, p.cfg.Log
	wrongKey, lowered := rate.Sometimes{Interval: warnEvery}, rate.Sometimes{Interval: warnEvery}
	batch := []mcast.Datagram{{Data: make([]byte, 0, quorum.AckSize+1)}}
	for d := &batch[0]; ; {
		if _, err := p.cfg.Acks.ReadBatch(batch); err != nil {
			return
		}
		p.mu.Lock()
		before := q.Stats()
		verdict := q.Offer(p.clock.Now(), d.Src.Addr(), d.Data, p.sender)
		after := q.Stats()
		p.mu.Unlock()
		if verdict == quorum.AckUnauthentic {
			wrongKey.Do(func() {
				log.Warn("an acknowledgement is not authentic; check that ack_key is the same on both sides", "from", d.Src, "total", after.Verdicts[verdict])
			})
		} else if after.Lowered > before.Lowered {
			lowered.Do(func() { log.Warn("an archive holds less than before", "from", d.Src, "quorum_seq", p.Quorum().Seq) })
		}
	}
}

// waitForQuorum returns nil when the session may end.
func (p *Publisher) waitForQuorum(ctx context.Context) error {
	p.locked(func() { p.waiting = p.cfg.Gate })
	defer p.locked(func() { p.waiting = false })
	ring, _ := p.Bounds()
	report := rate.Sometimes{Interval: warnEvery}
	lastHope, lastHeld := time.Now(), uint64(0)
	for q := p.Quorum(); p.cfg.Gate && q.Seq < q.Sent; q = p.Quorum() {
		able, held, stuck := q.outlook(p.cfg.Sender.First, ring)
		if able >= q.K || held != lastHeld {
			lastHope, lastHeld = time.Now(), held
		}
		report.Do(func() {
			p.cfg.Log.Info("End of Session waits for the quorum", "quorum", q.K, "archives_complete", q.Complete(),
				"archives_seen", len(q.Archives), "quorum_seq", q.Seq, "sent_seq", q.Sent, "lag_messages", q.Sent-q.Seq)
			if len(stuck) > 0 {
				p.cfg.Log.Warn("archives lack messages that have left the ring; repair them from another archive",
					"ring_from", ring, "archives", strings.Join(stuck, ", "), "gate_timeout", p.cfg.GateTimeout)
			}
		})
		switch {
		case ctx.Err() != nil:
			return ErrGate
		case able < q.K && p.cfg.GateTimeout > 0 && time.Since(lastHope) >= p.cfg.GateTimeout:
			return fmt.Errorf("%w after %v without progress", ErrGateLost, p.cfg.GateTimeout)
		}
		p.idle(ctx, q.At+gatePoll, nil)
	}
	return nil
}

// outlook counts the archives that can still become complete from the ring, and
// the messages of all archives. It names those that need an older message.
func (q QuorumStatus) outlook(first, ring moldcast.Seq) (able int, held uint64, stuck []string) {
	able = max(0, q.K-len(q.Archives)) // An unknown archive may hold everything.
	for _, a := range q.Archives {
		held += a.Held.Len()
		missing := a.Held.Next
		if a.State == quorum.ArchiveLate {
			missing = first
		}
		switch {
		case a.State == quorum.ArchiveOther:
		case missing >= ring || a.State == quorum.ArchiveUnproven:
			able++
		default:
			stuck = append(stuck, fmt.Sprintf("%v from %d", a.Addr, missing))
		}
	}
	return able, held, stuck
}
