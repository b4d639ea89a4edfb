package listener

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// This file uses the peers of a Listener, which are recovery servers on SoupBinTCP, for two jobs besides gap fill. It
// fetches a snapshot, so that a late joiner need not begin with message 1. And while the lines are silent, it learns from
// a peer how far the session has come.
//
// All of it runs on its own goroutine, and reaches the state of the Listener only through Receiver.Do.
// That state is mainly l.take, which buffers the messages of the sender's current run and passes them to the application in order.
// Nothing below l.take.next is requested any more. The arbiter merges the lines and requests the gaps, and l.fail ends the
// Listener with an error, unless that is nil.

const (
	snapshotTries = 20
	peerLine      = 2                           // The position of a peer is passed on as heartbeats of a third line, after A and B.
	lastSeq       = moldcast.Seq(math.MaxInt64) // A login at it begins at the peer's newest message, and a Read up to it has no limit.
)

// Snapshot receives an application's state after all messages below a sequence.
// Its methods run on another goroutine than Run, before any delivery. Their
// errors end the Listener. It is a part of [Advanced].
type Snapshot interface {
	// Latest is the highest acceptable sequence. 0 selects the newest snapshot.
	Latest() moldcast.Seq

	// Begin announces a snapshot of size bytes, and discards any earlier one.
	Begin(seq moldcast.Seq, size uint64) error

	Write(b []byte) error

	// Done reports that the snapshot is complete and connects to the stream.
	Done() error
}

var errNoSnapshot = errors.New("the recovery server has no snapshot")

// usePeers fetches the snapshot, and follows the peers while the line is silent.
// So a session can be received after its sender has stopped.
func (l *Listener) usePeers(ctx context.Context) {
	warn := rate.Sometimes{Interval: 10 * time.Second}
	pause := receiver.MinReconnect
	for turn := 0; mcast.Sleep(ctx, pause) == nil; turn++ {
		var silent, needsSnapshot bool
		var session *moldcast.Session
		running := l.receiver.Do(ctx, func() {
			session = l.session
			silent = session != nil && l.isSilent(l.clock.Now())
			needsSnapshot = l.take != nil && l.take.paused && !l.isUndecided // The selected take is paused only for its snapshot.
			if needsSnapshot {
				l.begin()
			}
		})
		if !running {
			return
		}
		pause = receiver.MinReconnect
		switch {
		case needsSnapshot:
			l.startFromSnapshot(ctx)
		case silent:
			addr := l.sources.Peers.Addrs[turn%len(l.sources.Peers.Addrs)]
			if err := l.follow(ctx, addr, *session); err != nil && ctx.Err() == nil {
				warn.Do(func() { l.cfg.Log.Warn("the line is silent, and a recovery stream fails", "peer", addr, "err", err) })
			}
			pause = receiver.StreamIdle
		}
	}
}

// follow tells the arbiter how far the session has come at a peer, in the form of heartbeats or an End of Session. The arbiter
// then sees a gap, and requests its messages like any others. follow returns when a line sends again, or the peer is idle.
func (l *Listener) follow(ctx context.Context, addr string, session moldcast.Session) error {
	conn, err := l.sources.Connect(ctx, addr, l.sources.Peers.Login(session, lastSeq))
	if err != nil {
		return err
	}
	defer conn.Close()
	for more := true; more; {
		e, err := conn.Read(lastSeq, receiver.StreamTimeout)
		if errors.Is(err, os.ErrDeadlineExceeded) && conn.Next() != lastSeq {
			return nil // The peer has accepted the login, and is idle.
		} else if err != nil {
			return err
		}
		p := merge.Packet{Line: peerLine, Stamp: l.clock.Wall(), Session: session, First: max(conn.Next(), e.Range.Next), Kind: moldcast.Heartbeat}
		if e.Kind == soup.End {
			p.Kind = moldcast.End
		}
		offer := func() {
			// The arbiter believes a long jump of the numbers only after a second packet.
			l.receiver.Arbiter.Offer(l.clock.Now(), &p)
			l.receiver.Arbiter.Offer(l.clock.Now(), &p)
			more = l.isSilent(l.clock.Now()) && (l.take == nil || !l.take.paused)
		}
		if !l.receiver.Do(ctx, offer) {
			break
		}
	}
	return nil
}

// startFromSnapshot fetches a snapshot while the live stream is buffered, and then starts the
// delivery. If no recovery server has a snapshot, it starts without one.
func (l *Listener) startFromSnapshot(ctx context.Context) {
	log := l.cfg.Log
	addrs := slices.Clone(l.sources.Peers.Addrs)
	log.Info("recovering: the live stream is buffered until a snapshot has arrived")
	var seq moldcast.Seq
	var err error
	for failures := 0; len(addrs) > 0 && seq == 0 && err == nil; {
		i := failures % len(addrs)
		var failed error
		seq, failed, err = l.fetchSnapshot(ctx, addrs[i])
		if failed == errNoSnapshot {
			addrs = slices.Delete(addrs, i, i+1)
		} else if failed != nil {
			if mcast.Sleep(ctx, gap.Backoff(receiver.MinReconnect, receiver.MaxReconnect, failures)) != nil {
				return
			}
			log.Warn("the snapshot is fetched again", "peer", addrs[i], "err", failed)
			failures++
			if failures == snapshotTries {
				err = fmt.Errorf("no snapshot after %d tries: %w", failures, failed)
			}
		}
	}
	if seq == 0 && err == nil {
		log.Warn("no recovery server has a snapshot; delivery begins without one")
	}
	l.receiver.Do(ctx, func() {
		l.fail(err)
		l.beginAfterSnapshot(seq)
	})
}

// beginAfterSnapshot starts the delivery at seq, which is 0 without a snapshot.
func (l *Listener) beginAfterSnapshot(seq moldcast.Seq) {
	d := l.take
	l.totals.SnapshotSeq = uint64(seq)
	wanted := l.cfg.Advanced.Snapshot.Latest()
	d.first = cmp.Or(seq, wanted, 1)
	d.passed = d.first
	d.paused = false
	if d.first < d.next { // An earlier try has had a snapshot, and has stopped the requests for the messages below it.
		l.fail(errors.New("the recovery servers no longer have a snapshot"))
	}
	d.advance(moldcast.Range{Next: d.first}) // All below first counts as done, so the buffered messages from there on are delivered.
	l.forgetDelivered()
}

// fetchSnapshot fetches a snapshot from one peer, and returns its sequence. failed is a failure of the peer, after which
// another try may work. err is an error of the application's Snapshot, and ends the Listener.
func (l *Listener) fetchSnapshot(ctx context.Context, addr string) (seq moldcast.Seq, failed, err error) {
	if l.contradicts(ctx, addr) {
		return 0, errors.New("the recovery server holds other messages than the live stream"), nil
	}
	snapshot := l.cfg.Advanced.Snapshot
	login := l.sources.Peers.Login(*l.session, snapshot.Latest())
	login.User = soup.SnapshotLogin(login.User)
	conn, failed := l.sources.Connect(ctx, addr, login)
	if failed != nil {
		return 0, failed, nil
	}
	defer conn.Close()
	for err == nil {
		e, failed := conn.Read(lastSeq, receiver.StreamTimeout)
		switch {
		case failed != nil:
			return 0, failed, nil
		case e.Kind == soup.NoSnapshot:
			return 0, errNoSnapshot, nil
		case e.Kind == soup.Snapshot:
			seq = e.First
			err = snapshot.Begin(e.First, e.Size)
		case e.Kind == soup.SnapshotBytes:
			err = snapshot.Write(e.Bytes)
		case e.Kind == soup.SnapshotDone && l.connects(ctx, conn, seq):
			return seq, nil, snapshot.Done()
		case e.Kind == soup.SnapshotDone:
			l.receiver.Do(ctx, func() {
				// The messages below the snapshot are no longer requested, so that other sources can repair those after it
				// before the next try.
				l.totals.SnapshotRestarts++
				l.take.next = max(l.take.next, seq)
				l.forgetDelivered()
			})
			return 0, fmt.Errorf("message %d, which follows the snapshot, is lost", seq), nil
		}
	}
	return 0, nil, err
}

// contradicts reports whether a peer holds another run of the sender than the live stream, so that its snapshot would be
// wrong. It compares the lowest buffered message. If that is impossible, the result is false.
func (l *Listener) contradicts(ctx context.Context, addr string) bool {
	var live moldcast.Piece
	if !l.receiver.Do(ctx, func() { live = l.take.buffer.lowest() }) || live.First == 0 {
		return false
	}
	conn, err := l.sources.Connect(ctx, addr, l.sources.Peers.Login(*l.session, live.First))
	if err != nil {
		return false
	}
	defer conn.Close()
	if _, err := conn.Read(lastSeq, receiver.StreamTimeout); err != nil { // The first event only accepts the login.
		return false
	}
	e, _ := conn.Read(lastSeq, soup.Beat) // A peer that holds the message sends it within one heartbeat interval.
	endsEarlier := e.Kind == soup.End && e.First <= live.First
	differs := e.Kind == soup.Data && e.First == live.First && !bytes.Equal(e.Msgs.Next(), live.Msgs.Next())
	return endsEarlier || differs
}

// connects reports whether the message after a snapshot is buffered, is held by
// the peer, or was not sent yet.
func (l *Listener) connects(ctx context.Context, conn *receiver.Connection, seq moldcast.Seq) bool {
	var buffered, forgotten bool
	running := l.receiver.Do(ctx, func() {
		buffered = l.take.buffer.contains(seq)
		forgotten = seq < l.take.next // An earlier try had a newer snapshot, so this message is no longer requested.
	})
	if !running || forgotten {
		return false
	}
	if buffered {
		return true
	}
	e, err := conn.Read(lastSeq, receiver.StreamTimeout)
	return e.Kind == soup.Data || e.Kind == soup.End || errors.Is(err, os.ErrDeadlineExceeded)
}
