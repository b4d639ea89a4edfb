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

// AckConfig says where a channel acknowledges its durable messages.
type AckConfig struct {
	To  []mcast.Remote // publishers
	Key []byte         // of quorum.AckCodec
}

// AckNode identifies the archive. The channels of one process share it.
type AckNode struct {
	ID    quorum.NodeID
	Place uint64
	Epoch uint64 // from 1
	acks  atomic.Uint64
}

// AckStatus counts the acknowledgements of a channel.
type AckStatus struct {
	Node    quorum.NodeID    `json:"node"` // zero until it is known
	To      []netip.AddrPort `json:"to"`
	Sent    uint64           `json:"sent"`
	NotSent uint64           `json:"not_sent"` // refused by the system
}

const (
	ackMinPause   = 5 * time.Millisecond    // between two acknowledgements of new messages
	ackIdle       = 50 * time.Millisecond   // between checked messages, and until the first look without a sync
	ackAfterClose = 5 * quorum.AckKeepAlive // a closed recording is still acknowledged for this long
)

// An acker acknowledges the current takes on its own goroutine, after each sync.
type acker struct {
	to     []mcast.Remote
	codec  *quorum.AckCodec
	socket mcast.Socket
	wake   chan struct{}

	takes         sync.Map // from moldcast.Session to *acked
	node          atomic.Pointer[AckNode]
	sent, notSent atomic.Uint64
	failure       atomic.Pointer[ackFailure] // the latest one, or nil
}

type ackFailure struct {
	at  time.Time
	to  netip.AddrPort
	err error
}

// ackedTake is the last acknowledgement of a take.
type ackedTake struct {
	rec                           *store.Recording
	last                          quorum.Ack
	sentAt, checkedAt, lastOpenAt time.Time
}

func newAcker(cfg AckConfig, log *slog.Logger) (*acker, error) {
	socket, err := mcast.Listen(mcast.ListenConfig{RecvBuffer: 4096, Log: log})
	if err != nil {
		return nil, fmt.Errorf("socket for acknowledgements: %w", err)
	}
	return &acker{to: cfg.To, codec: quorum.NewAckCodec(cfg.Key), socket: socket, wake: make(chan struct{}, 1)}, nil
}

// Acknowledge starts the acknowledgements. Any goroutine may call it.
func (c *Channel) Acknowledge(n *AckNode) {
	if c.acks != nil {
		c.acks.node.Store(n)
	}
}

// follow makes rec the take that is acknowledged under its name.
func (a *acker) follow(rec *store.Recording) {
	if a != nil {
		a.takes.Store(rec.Ref().Session, &ackedTake{rec: rec, lastOpenAt: time.Now()})
		rec.NotifySynced(a.wake)
	}
}

func (a *acker) run(stop <-chan struct{}) {
	for pause := ackIdle; ; pause = min(2*pause, quorum.AckKeepAlive/4) {
		if a.sendDue(false) {
			pause = ackIdle
			time.Sleep(ackMinPause)
		}
		select {
		case <-a.wake:
		case <-time.After(pause):
		case <-stop:
			// The last state is sent twice, because a datagram may be lost.
			a.sendDue(true)
			a.sendDue(true)
			return
		}
	}
}

// sendDue sends the acknowledgements that are due, and reports whether one was new.
func (a *acker) sendDue(all bool) (changed bool) {
	node := a.node.Load()
	now := time.Now()
	for name, value := range a.takes.Range {
		t := value.(*ackedTake)
		if t.rec.View().Activity().Local {
			t.lastOpenAt = now
		} else if now.Sub(t.lastOpenAt) > ackAfterClose {
			a.takes.CompareAndDelete(name, t)
		}
		ack := t.current(now, all)
		due := all || ack != t.last || now.Sub(t.sentAt) >= quorum.AckKeepAlive
		if node == nil || ack.Held.First == 0 || !due {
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

// current returns the durable range, with the hash of one of its newest messages.
func (t *ackedTake) current(now time.Time, check bool) quorum.Ack {
	ack := t.last
	ack.Session = t.rec.Ref().Session
	ack.Held = t.rec.Durable()
	if !ack.Held.Contains(ack.Checked) {
		ack.Checked, ack.Check = 0, 0
		check = true
	}
	check = check || now.Sub(t.checkedAt) >= ackIdle
	if q := ack.Held.Next - 1; check && !ack.Held.Empty() && q != ack.Checked {
		t.checkedAt = now
		if framed, n, _ := t.rec.View().Append(nil, q, 1, moldcast.MaxDatagram, true); n == 1 {
			ack.Checked, ack.Check = q, quorum.AckCheck(q, framed[moldcast.LengthSize:])
		}
	}
	return ack
}

// resolved returns the publishers whose addresses are known by now.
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
