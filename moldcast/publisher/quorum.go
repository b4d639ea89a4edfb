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

// Multicast does not tell a publisher whether anybody has stored its messages. With Advanced.Quorum, archives acknowledge
// what they have on disk. This file receives those acknowledgements, and implements Advanced.Gate: End of Session is held
// back until K archives hold every message. Meanwhile they can still request what they lack from the publisher's ring,
// which keeps the newest messages.
//
// p.quorum counts the acknowledgements that arrive on the socket p.acks, and p.sender has the ring. p.mu guards both the
// counts and the ring.

// Errors of a Publisher with Advanced.Gate.
var (
	errGate     = errors.New("stopped before the quorum held everything; no End of Session was sent")
	errGateLost = errors.New("the quorum cannot hold everything: archives lack messages that have left the ring; no End of Session was sent")
)

// gatePoll is how often the gate checks the quorum. Archives acknowledge their progress at the same interval.
const gatePoll = moldcast.Instant(5 * time.Millisecond)

// quorumStatus is the progress of a quorum.
type quorumStatus struct {
	K        int              // how many archives must hold a message
	Seq      moldcast.Seq     // K archives hold every message below it durably
	Sent     moldcast.Seq     // one past the last message sent
	At       moldcast.Instant // when this status was taken
	Archives []quorum.ArchiveView
	Stats    quorum.Stats
}

// Complete counts the archives that hold every sent message durably. ArchiveWhole means that an archive holds this session from
// its first message, and Held is its range without a hole.
func (q quorumStatus) Complete() (n int) {
	for _, a := range q.Archives {
		if a.State == quorum.ArchiveWhole && a.Held.Next >= q.Sent {
			n++
		}
	}
	return n
}

// quorumStatus returns the current status. It is zero without a quorum.
func (p *Publisher) quorumStatus() quorumStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.quorum
	if q == nil {
		return quorumStatus{}
	}
	sent := p.sender.Sent()
	now := p.clock.Now()
	return quorumStatus{K: q.K(), Seq: q.Seq(sent), Sent: sent, At: now, Archives: q.Archives(now, nil), Stats: q.Stats()}
}

// receiveAcks runs until the socket is closed.
func (p *Publisher) receiveAcks() {
	q, log := p.quorum, p.cfg.Log
	wrongKey, lowered := rate.Sometimes{Interval: warnEvery}, rate.Sometimes{Interval: warnEvery}
	batch := []mcast.Datagram{{Data: make([]byte, 0, quorum.AckSize+1)}}
	for d := &batch[0]; ; {
		if _, err := p.acks.ReadBatch(batch); err != nil {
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
		} else if after.Lowered > before.Lowered { // This acknowledgement reports less than the archive's previous one.
			lowered.Do(func() {
				log.Warn("an archive holds less than before", "from", d.Src, "quorum_seq", p.quorumStatus().Seq)
			})
		}
	}
}

// waitForQuorum sends heartbeats until the session may end, and then returns nil. Without Advanced.Gate, that is at once.
// GateTimeout runs only while too few archives can be completed from the ring, and none makes progress.
func (p *Publisher) waitForQuorum(ctx context.Context) error {
	var ringFirst moldcast.Seq
	p.locked(func() { ringFirst = p.sender.Kept().First })
	report := rate.Sometimes{Interval: warnEvery}
	lastProgress, lastHeld := time.Now(), uint64(0)
	for q := p.quorumStatus(); p.cfg.Advanced.Gate && q.Seq < q.Sent; q = p.quorumStatus() {
		able, held, stuck := q.countAble(ringFirst)
		if able >= q.K || held != lastHeld {
			lastProgress, lastHeld = time.Now(), held
		}
		report.Do(func() {
			p.cfg.Log.Info("End of Session waits for the quorum", "quorum", q.K, "archives_complete", q.Complete(),
				"archives_seen", len(q.Archives), "quorum_seq", q.Seq, "sent_seq", q.Sent, "lag_messages", q.Sent-q.Seq)
			if len(stuck) > 0 {
				p.cfg.Log.Warn("archives lack messages that have left the ring; repair them from another archive",
					"ring_from", ringFirst, "archives", strings.Join(stuck, ", "), "gate_timeout", p.cfg.Advanced.GateTimeout)
			}
		})
		switch {
		case ctx.Err() != nil:
			return errGate
		case able < q.K && p.cfg.Advanced.GateTimeout > 0 && time.Since(lastProgress) >= p.cfg.Advanced.GateTimeout:
			return fmt.Errorf("%w after %v without progress", errGateLost, p.cfg.Advanced.GateTimeout)
		}
		p.idle(ctx, q.At+gatePoll, nil) // It sends heartbeats until the next check.
	}
	return nil
}

// countAble counts the archives that can still become complete from the ring, whose lowest message is ringFirst. held is the
// sum of the messages of all archives, and stuck names the archives that need an older message.
func (q quorumStatus) countAble(ringFirst moldcast.Seq) (able int, held uint64, stuck []string) {
	able = max(0, q.K-len(q.Archives)) // Each archive that has not acknowledged yet may hold everything.
	for _, a := range q.Archives {
		held += a.Held.Len()
		firstMissing := a.Held.Next
		if a.State == quorum.ArchiveLate { // It has joined late, and lacks the beginning of the session.
			firstMissing = 1
		}
		switch {
		case a.State == quorum.ArchiveOther:
		// It holds other messages under this session's name. It cannot count, and a repair would not help.
		case firstMissing >= ringFirst:
			able++
		case a.State == quorum.ArchiveUnproven:
			able++ // It has reported more than was sent, and counts as soon as one of its messages is found equal.
		default:
			stuck = append(stuck, fmt.Sprintf("%v from %d", a.Addr, firstMissing))
		}
	}
	return able, held, stuck
}
