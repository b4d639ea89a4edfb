package capture

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// ServeRepairs lets other processes of the archive's owner repair what a channel records, until ctx is done. A recording has
// only one writer, so `moldtape repair` passes its changes to the capture through a Unix socket; see package remote. A socket
// that fails, as on a full disk, is opened again.
func (n *Node) ServeRepairs(ctx context.Context, c *Channel) {
	newHandler := func(awaitTurn func()) any {
		return &repairConn{ctx: ctx, channel: c, archive: n.archive, lastSeal: &n.lastSeal, awaitTurn: awaitTurn}
	}
	for failures := 0; ctx.Err() == nil; failures++ {
		err := remote.Serve(ctx, n.archive, c.Name(), newHandler)
		if failures == 0 && ctx.Err() == nil {
			c.log.Warn("the command repair cannot reach this capture; it is tried again", "err", err)
		}
		_ = mcast.Sleep(ctx, retryEvery) // The loop checks ctx.
	}
}

// A repairConn serves one connection of a repair. It is the server side of remote.Recording, which describes the methods. Each
// change goes to the recording. Where necessary it also goes to the merge.Take, which is what the live receiver (the arbiter)
// knows of that recording, so that the two stay in agreement.
//
// The methods have the form that net/rpc demands. Their names must stay, because the repair may be of another version than the
// running capture.
type repairConn struct {
	ctx      context.Context
	channel  *Channel
	archive  *store.Archive
	lastSeal *atomic.Int64 // is shared by all channels
	ref      store.Ref     // is set by Open
	view     *store.View   // of ref; Open sets it too

	awaitTurn func() // waits until no other repair of the channel runs
}

// nothing is the reply of a method without a result. An unnamed bool is the argument of one that needs none.
type nothing = struct{}

// mayReadDisk is for compare.Messages. A repairConn compares outside the turns of the channel, so it may wait.
const mayReadDisk = true

// withTake runs use in a turn of the channel, so that a change cannot fall between two steps of the arbiter.
func (r *repairConn) withTake(use func(t *merge.Take)) error {
	isOpen := false
	hasRun := r.channel.receiver.Do(r.ctx, func() {
		for t := range r.channel.receiver.Arbiter.Takes {
			if recordingOf(t).Ref() == r.ref {
				isOpen = true
				use(t)
				return
			}
		}
	})
	if !hasRun || !isOpen {
		return remote.ErrNotOpen
	}
	return nil
}

// Open selects the recording. It reports whether its lines are silent, because only then may the repair add messages above
// the highest one.
func (r *repairConn) Open(ref store.Ref, isSilent *bool) error {
	r.awaitTurn()
	r.ref = ref
	r.view = nil
	err := r.withTake(func(t *merge.Take) {
		r.view = recordingOf(t).View()
		*isSilent = r.channel.clock.Now().Sub(max(t.ActiveAt(), t.Began)) > r.channel.silenceLimit()
	})
	if err != nil {
		return err
	}
	return r.view.Refresh() // The repair may have found damage.
}

func (r *repairConn) Start(first moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).Start(first) })
}

func (r *repairConn) Expect(next moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		const unknownTime = 0
		t.SkipTo(next, unknownTime)
		recordingOf(t).Expect(next)
	})
}

func (r *repairConn) Withdraw(bool, *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).Withdraw() })
}

func (r *repairConn) AddLostUnsequenced(packets uint64, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddLostUnsequenced(packets) })
}

// Mark stores a control packet. The arbiter does not learn of it, because after an end it would close the take during the repair.
func (r *repairConn) Mark(m moldcast.ControlPacket, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddControl(m) })
}

// Append stores pieces like the answers to the channel's own requests. The lines may have delivered some of their messages
// meanwhile. It fails unless the recording then holds exactly the bytes of the pieces.
func (r *repairConn) Append(encoded []remote.Piece, _ *nothing) error {
	if err := r.archive.AwaitRoom(r.ctx); err != nil {
		return err
	}
	var toCompare []moldcast.Piece // The take had some of their messages already, or has refused them.
	err := r.withTake(func(t *merge.Take) {
		for _, e := range encoded {
			p := e.Decode()
			t.Discontinuities.NoteRepair(p.Range()) // The sender may have restarted between these messages and the live ones.
			stored := t.Store(new(p), gap.Live)     // It may change the piece, so it gets a copy.
			if stored < p.Msgs.Len() {
				toCompare = append(toCompare, p)
			}
		}
	})
	if err != nil {
		return err
	}
	for _, p := range toCompare {
		c, err := compare.Messages(r.view, p.First, p.Msgs, mayReadDisk)
		if err != nil {
			return err
		}
		if c.Same < p.Msgs.Len() {
			return fmt.Errorf("it has stored other messages as %v, or its disk is full", p.Range())
		}
	}
	return nil
}

func (r *repairConn) Compare(e remote.Piece, c *compare.Comparison) (err error) {
	if r.view == nil {
		return remote.ErrNotOpen
	}
	*c, err = compare.Messages(r.view, e.First, e.Decode().Msgs, mayReadDisk)
	return err
}

// AddDoubt stores d, a possible loss or restart. The reason Source means that the repair could not compare its source with a
// stored message. The arbiter then requests one for that comparison. The repair may be unable to, because only the capture may
// use its login at a venue's server.
func (r *repairConn) AddDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).AddDoubt(d)
		if d.Reason == moldcast.Source && d.State == moldcast.Open {
			t.Discontinuities.Load(d)
		}
	})
}

func (r *repairConn) EndDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).EndDoubt(d)
		endDiscontinuity(t, d)
	})
}

func (r *repairConn) SettleDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).SettleDoubt(d)
		endDiscontinuity(t, d)
	})
}

// endDiscontinuity stops the arbiter's requests for messages that would settle d.
func endDiscontinuity(t *merge.Take, d moldcast.Doubt) {
	t.Discontinuities.End(func(open *continuity.Discontinuity) bool { return open.Reason == d.Reason && open.Range == d.Range })
}

func (r *repairConn) Filled(f store.Fill, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddFill(f) })
}

func (r *repairConn) AddWitness(w store.Witness, _ *nothing) error {
	if w.IsEmpty() {
		w.Offset = new(moldcast.Stamp) // It had only a clock offset of 0, and package gob sends a pointer to 0 as nil.
	}
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddWitness(w) })
}

func (r *repairConn) JoinAt(first moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		t.JoinAt(first)
		recordingOf(t).JoinAt(first)
	})
}

// Reload closes the recordings of a session, so that the next packet loads the one that a repair has made current. The arbiter
// refuses that while it holds packets whose recording it has not chosen yet, so Reload retries. If it never succeeds, the lines
// may begin a needless further recording, which a later repair joins.
func (r *repairConn) Reload(s remote.Session, _ *nothing) error {
	const attempts, pause = 50, 100 * time.Millisecond
	r.awaitTurn()
	for range attempts {
		if r.tryReload(arbiter.ID{Session: s.Name, Unit: s.Unit}) {
			return nil
		}
		if mcast.Sleep(r.ctx, pause) != nil {
			break
		}
	}
	return remote.ErrNotOpen
}

// tryReload is one attempt of Reload. It waits until the archive has released the closed recordings.
func (r *repairConn) tryReload(id arbiter.ID) bool {
	c := r.channel
	var closing []*recording
	var isClosed bool
	hasRun := c.receiver.Do(r.ctx, func() {
		isClosed = c.receiver.Arbiter.Reload(id)
		closing = slices.Clone(c.sink.closed)
	})
	if !hasRun {
		return false
	}
	for _, closed := range closing {
		<-closed.released
	}
	return isClosed
}

func (r *repairConn) Flush(bool, *nothing) error { return r.archive.Flush(r.ctx) }

// Seal turns the journal into segments. All channels share the journal, and each gets the request with the same number, so
// only the first one acts.
func (r *repairConn) Seal(request int64, _ *nothing) error {
	if r.lastSeal.Swap(request) == request {
		return nil
	}
	return r.archive.Seal(r.ctx, nil)
}
