// Package quorum lets a publisher learn which of its messages are on disk. Each
// archive sends an [Ack] with its durable range. A [Quorum] collects them, and
// computes what at least K archives hold.
//
// Acknowledgements are an extension of moldtape, and no part of MoldUDP64. The types
// take the time as an argument. They own no socket, goroutine or lock.
package quorum

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
)

// maxArchives limits the archives that are tracked.
const maxArchives = 64

// An archive is silent if it has sent no acknowledgement for silentAfter.
const silentAfter = moldcast.Instant(3 * AckKeepAlive)

// Config configures a Quorum. Session and K are required.
type Config struct {
	Session moldcast.Session
	K       int            // archives that must hold a message, 1..64
	Allow   []netip.Prefix // networks that may acknowledge; the default is loopback, or with a Key the private networks
	Key     []byte         // see AckCodec
}

// AckVerdict is the result of an acknowledgement.
type AckVerdict uint8

// The verdicts. Only AckTaken changes the quorum.
const (
	AckTaken        AckVerdict = iota
	AckNotAllowed              // Its sender is outside Config.Allow.
	AckMalformed               // Its size, version or numbers are invalid.
	AckUnauthentic             // It is damaged, or was signed with another key.
	AckOtherSession            // It is for another session.
	AckOld                     // It is not newer than the last one of its archive.
	AckFull                    // The table of archives is full.
	AckVerdicts                // The number of verdicts.
)

var ackVerdictNames = [AckVerdicts]string{"taken", "not_allowed", "malformed", "unauthentic", "other_session", "old", "full"}

func (v AckVerdict) String() string { return ackVerdictNames[v] }

// Stats are a Quorum's totals.
type Stats struct {
	Verdicts [AckVerdicts]uint64
	Lowered  uint64 // times that an archive held less than before
	Replaced uint64 // archives replaced by a new one at the same place
}

// ArchiveState says whether an archive counts towards the quorum.
type ArchiveState uint8

// The states of an archive. Only ArchiveWhole counts.
const (
	ArchiveWhole    ArchiveState = iota // It counts towards the quorum.
	ArchiveLate                         // It lacks the beginning of the session.
	ArchiveOther                        // It holds other messages under the same session name.
	ArchiveUnproven                     // It has reported more than was sent, so it may hold an earlier run. No message is compared yet.
)

func (s ArchiveState) String() string { return [...]string{"whole", "late", "other", "unproven"}[s] }

// MarshalText returns the same text as String.
func (s ArchiveState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// ArchiveView is what a Quorum knows of an archive.
type ArchiveView struct {
	Node    NodeID
	Addr    netip.Addr // of its last acknowledgement
	Held    moldcast.Range
	State   ArchiveState
	Silent  bool
	LastAck moldcast.Instant
}

// Quorum computes which messages of a session at least K archives have on disk.
// It is not safe for concurrent use.
//
//   - An archive counts once, by its NodeID. A copy of an archive has the same one.
//   - Its newest acknowledgement counts, even if it reports less than before.
//   - A silent archive still counts.
//   - A new archive with the Place and address of another replaces it. So two
//     containers with the same directory, host name and address count as one.
//
// Without a key, any allowed address can acknowledge for any archive.
type Quorum struct {
	cfg   Config
	codec *AckCodec
	rows  []archive
	votes []moldcast.Seq // scratch
	stats Stats
}

type archive struct {
	Ack         // the newest one
	addr        netip.Addr
	lastAck     moldcast.Instant
	same, other bool // the result of the last comparison with the sender's ring
	ahead       bool // it held more than was sent
}

// New checks the ranges of c and returns a Quorum.
func New(c Config) (*Quorum, error) {
	c.Allow = admit.Networks(c.Allow, len(c.Key) > 0)
	if c.K < 1 || c.K > maxArchives {
		return nil, fmt.Errorf("quorum of %d: want 1 to %d archives", c.K, maxArchives)
	}
	return &Quorum{cfg: c, codec: NewAckCodec(c.Key), rows: make([]archive, 0, maxArchives)}, nil
}

// K returns the number of archives that must hold a message.
func (q *Quorum) K() int { return q.cfg.K }

// Stats returns a copy of the totals.
func (q *Quorum) Stats() Stats { return q.stats }

// Offer processes a datagram. The argument s is the Sender of the session.
func (q *Quorum) Offer(now moldcast.Instant, from netip.Addr, datagram []byte, s *moldcast.Sender) AckVerdict {
	v := q.offer(now, from.Unmap(), datagram, s)
	q.stats.Verdicts[v]++
	return v
}

func (q *Quorum) offer(now moldcast.Instant, from netip.Addr, datagram []byte, s *moldcast.Sender) AckVerdict {
	if !admit.Allowed(q.cfg.Allow, from) {
		return AckNotAllowed
	}
	a, err := q.codec.Parse(datagram)
	switch {
	case err == ErrAckTag:
		return AckUnauthentic
	case err != nil:
		return AckMalformed
	case a.Session != q.cfg.Session:
		return AckOtherSession
	}
	r := q.row(from, &a)
	switch {
	case r == nil:
		return AckFull
	case a.Epoch < r.Epoch, a.Epoch == r.Epoch && a.Counter <= r.Counter:
		return AckOld
	}
	isKnown := r.Epoch != 0 // Epochs count the starts of the archive's capture from 1.
	less := isKnown && (a.Held.Next < r.Held.Next || a.Held.First > r.Held.First)
	if less {
		q.stats.Lowered++
	}
	if less || a.Epoch != r.Epoch {
		*r = archive{} // It may hold another recording now, so earlier comparisons are void.
	}
	r.Ack = a
	r.addr = from
	r.lastAck = now
	r.ahead = r.ahead || a.Held.Next > s.Sent()
	// An Ack has the hash of one stored message. It can be compared only while the sender still keeps that message.
	if data, kept := s.Message(a.Checked); kept {
		r.same = AckCheck(a.Checked, data) == a.Check
		r.other = !r.same
	}
	return AckTaken
}

// row finds or adds the archive that sent a. It returns nil if the table is full.
func (q *Quorum) row(from netip.Addr, a *Ack) *archive {
	for i := range q.rows {
		if q.rows[i].Node == a.Node {
			return &q.rows[i]
		}
	}
	for i := range q.rows {
		if r := &q.rows[i]; a.Place != 0 && r.Place == a.Place && r.addr == from {
			q.stats.Replaced++
			*r = archive{}
			return r
		}
	}
	if len(q.rows) < cap(q.rows) {
		q.rows = append(q.rows, archive{})
		return &q.rows[len(q.rows)-1]
	}
	return nil
}

func (q *Quorum) state(r *archive) ArchiveState {
	switch {
	case r.Held.First > 1:
		return ArchiveLate
	case r.other:
		return ArchiveOther
	case r.ahead && !r.same:
		return ArchiveUnproven
	}
	return ArchiveWhole
}

// vote returns the sequence up to which r counts, or 0.
func (q *Quorum) vote(r *archive) moldcast.Seq {
	if q.state(r) != ArchiveWhole {
		return 0
	}
	return r.Held.Next
}

// Seq returns the sequence below which K archives have all messages on disk. The
// result is at most sent. It decreases if an archive loses messages.
func (q *Quorum) Seq(sent moldcast.Seq) moldcast.Seq {
	q.votes = q.votes[:0]
	for i := range q.rows {
		q.votes = append(q.votes, q.vote(&q.rows[i]))
	}
	if len(q.votes) < q.cfg.K {
		return 1
	}
	slices.Sort(q.votes)
	return max(1, min(q.votes[len(q.votes)-q.cfg.K], sent)) // K archives have reached the K-th highest vote.
}

// Archives appends the known archives in order of their first acknowledgement.
func (q *Quorum) Archives(now moldcast.Instant, dst []ArchiveView) []ArchiveView {
	for i := range q.rows {
		r := &q.rows[i]
		dst = append(dst, ArchiveView{Node: r.Node, Addr: r.addr, Held: r.Held, State: q.state(r), Silent: now-r.lastAck >= silentAfter, LastAck: r.lastAck})
	}
	return dst
}
