package capture

import (
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// This file tells a publisher which of its messages are safely on our disk. A publisher that requires a quorum counts a
// message as durable only when enough archives have acknowledged it; see package quorum.

// AckConfig says where a channel acknowledges its durable messages.
type AckConfig struct {
	To  []mcast.Remote // the publishers
	Key []byte         // authenticates each acknowledgement; see quorum.AckCodec
}

// AckNode identifies this archive in each acknowledgement. The channels of one process share it.
type AckNode struct {
	ID    quorum.NodeID // is stored in the archive, so a copy of its directory has the same ID
	Place uint64        // a hash of the machine and the directory, which distinguishes an archive from its copy
	Epoch uint64        // counts the starts of a capture into the archive, from 1
	acks  atomic.Uint64 // counts the acknowledgements since this start
}

// AckStatus counts the acknowledgements of a channel.
type AckStatus struct {
	Node    quorum.NodeID    `json:"node"` // zero until it is known
	To      []netip.AddrPort `json:"to"`
	Sent    uint64           `json:"sent"`
	NotSent uint64           `json:"not_sent"` // datagrams that the operating system has refused
}

const (
	// ackMinPause follows each acknowledgement of new messages, so that frequent syncs cannot flood the publisher.
	ackMinPause = 5 * time.Millisecond

	// hashEvery limits how often a new message is read and hashed.
	hashEvery = 50 * time.Millisecond

	// ackAfterClose is how long a closed recording is still acknowledged, in case its last acknowledgement was lost.
	ackAfterClose = 5 * quorum.AckKeepAlive
)

// An acker sends the acknowledgements of one channel. It has its own goroutine, which each sync of the archive wakes, so the
// path of a datagram does no work for it.
//
// An acknowledgement is one UDP datagram for one session. It names the messages that are synced without a hole, and never
// more:
//
//	stored         1 2 3  sync   4 - 6 7  sync   5  sync
//	acknowledged          1..3            1..4      1..7
//
// Each datagram holds the whole state, and is repeated every quorum.AckKeepAlive. So a lost one only causes a delay. It also
// has the hash of one recent message, by which the publisher notices if we record another stream under the same name.
type acker struct {
	to     []mcast.Remote
	codec  *quorum.AckCodec
	socket mcast.Socket
	wake   chan struct{} // gets a value after each sync

	takes         sync.Map                // from moldcast.Session to *ackedTake; a take is one recording of a session
	node          atomic.Pointer[AckNode] // nothing is sent while it is nil
	sent, notSent atomic.Uint64
	failure       atomic.Pointer[ackFailure] // the latest one, or nil
}

// An ackFailure is a datagram that could not be sent. The rule unsentAcks reports it.
type ackFailure struct {
	at  time.Time
	to  netip.AddrPort
	err error
}

// An ackedTake is the current take (recording) of a session, and what was last sent about it.
type ackedTake struct {
	rec        *store.Recording
	last       quorum.Ack // without the fields of the AckNode, so that it changes only with the recording
	sentAt     time.Time
	hashedAt   time.Time // when a message was last read for its hash
	lastOpenAt time.Time // when the recording was last seen to be open
}

func newAcker(cfg AckConfig, log *slog.Logger) (*acker, error) {
	socket, err := mcast.Listen(mcast.ListenConfig{RecvBuffer: 4096, Log: log})
	if err != nil {
		return nil, fmt.Errorf("socket for acknowledgements: %w", err)
	}
	return &acker{to: cfg.To, codec: quorum.NewAckCodec(cfg.Key), socket: socket, wake: make(chan struct{}, 1)}, nil
}

// Acknowledge starts the acknowledgements, in the name of n. Any goroutine may call it.
func (c *Channel) Acknowledge(n *AckNode) {
	if c.acks != nil {
		c.acks.node.Store(n)
	}
}

// follow makes rec the take that is acknowledged under its session name, in place of any earlier one. The acker may be nil.
func (a *acker) follow(rec *store.Recording) {
	if a != nil {
		a.takes.Store(rec.Ref().Session, &ackedTake{rec: rec, lastOpenAt: time.Now()})
		rec.NotifySynced(a.wake)
	}
}

// run sends acknowledgements until stop is closed. Without a sync it still wakes, for the repetitions and the hashes that are
// due. That pause grows while nothing changes, so that an idle channel costs little.
func (a *acker) run(stop <-chan struct{}) {
	const firstPause, longestPause = hashEvery, quorum.AckKeepAlive / 4
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		if a.sendDue(onlyDue) {
			pause = firstPause
			time.Sleep(ackMinPause)
		}
		select {
		case <-a.wake:
		case <-time.After(pause):
		case <-stop:
			// The last state is sent twice, because a datagram may be lost.
			a.sendDue(finalState)
			a.sendDue(finalState)
			return
		}
	}
}

// These are the values for the argument isLast of sendDue.
const onlyDue, finalState = false, true

// sendDue acknowledges each take whose state has changed or is due to be repeated. If isLast is set, it acknowledges all
// takes. It reports whether any state has changed.
func (a *acker) sendDue(isLast bool) (changed bool) {
	node := a.node.Load()
	now := time.Now()
	for name, value := range a.takes.Range {
		t := value.(*ackedTake)
		if isOpen := t.rec.View().Activity().Local; isOpen {
			t.lastOpenAt = now
		} else if now.Sub(t.lastOpenAt) > ackAfterClose {
			a.takes.CompareAndDelete(name, t)
		}
		ack := t.current(now, isLast)
		isDue := isLast || ack != t.last || now.Sub(t.sentAt) >= quorum.AckKeepAlive
		hasBegun := ack.Held.First != 0 // Sequence numbers begin at 1.
		if node == nil || !hasBegun || !isDue {
			continue
		}
		changed = changed || ack != t.last
		t.last, t.sentAt = ack, now
		ack.Node = node.ID
		ack.Place = node.Place
		ack.Epoch = node.Epoch
		ack.Counter = node.acks.Add(1)
		a.send(ack)
	}
	return changed
}

// current returns the state of the take: its durable range (Held), the number of one message in that range (Checked), and the
// hash of that message (Check). It keeps the previous hash for hashEvery, unless mustHash is set or that message is no longer in
// the range.
func (t *ackedTake) current(now time.Time, mustHash bool) quorum.Ack {
	ack := t.last
	ack.Session = t.rec.Ref().Session
	ack.Held = t.rec.Durable()
	if !ack.Held.Contains(ack.Checked) {
		ack.Checked, ack.Check = 0, 0
		mustHash = true
	}
	isHashDue := mustHash || now.Sub(t.hashedAt) >= hashEvery
	if newest := ack.Held.Next - 1; isHashDue && !ack.Held.Empty() && newest != ack.Checked {
		t.hashedAt = now
		// Append reads the message with its length prefix. If that fails, the previous hash stays.
		const count, mayReadDisk = 1, true
		if framed, n, _ := t.rec.View().Append(nil, newest, count, moldcast.MaxDatagram, mayReadDisk); n == count {
			ack.Checked, ack.Check = newest, quorum.AckCheck(newest, framed[moldcast.LengthSize:])
		}
	}
	return ack
}

// resolved returns the addresses of the publishers, except those whose names have not been resolved yet.
func (a *acker) resolved() (all []netip.AddrPort) {
	for _, to := range a.to {
		if addr, err := to.AddrPort(); err == nil {
			all = append(all, addr)
		}
	}
	return all
}

func (a *acker) send(ack quorum.Ack) {
	data := a.codec.Append(nil, ack)
	for _, to := range a.resolved() {
		n, err := a.socket.WriteBatch([]mcast.Datagram{{Data: data, Dst: to}})
		a.sent.Add(uint64(n))
		if n == 0 {
			a.notSent.Add(1)
			a.failure.Store(&ackFailure{time.Now(), to, err})
		}
	}
}

func (a *acker) status() *AckStatus {
	if a == nil {
		return nil
	}
	st := &AckStatus{To: a.resolved(), Sent: a.sent.Load(), NotSent: a.notSent.Load()}
	if n := a.node.Load(); n != nil {
		st.Node = n.ID
	}
	return st
}
