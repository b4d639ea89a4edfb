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

// ServeRepairs lets other processes of the archive's owner repair what a channel records, until
// ctx is done; see package remote. A socket that fails, as on a full disk, is opened again.
func (n *Node) ServeRepairs(ctx context.Context, c *Channel) {
	newHandler := func(awaitTurn func()) any {
		return &repairing{ctx: ctx, channel: c, archive: n.archive, lastSeal: &n.lastSeal, awaitTurn: awaitTurn}
	}
	for failures := 0; ctx.Err() == nil; failures++ {
		err := remote.Serve(ctx, n.archive, c.Name(), newHandler)
		if failures == 0 && ctx.Err() == nil {
			c.log.Warn("the command repair cannot reach this capture; it is tried again", "err", err)
		}
		_ = mcast.Sleep(ctx, retryEvery) // The loop checks ctx.
	}
}

// A repairing is one connection of package remote. Its methods have the form that net/rpc demands.
// Their names must stay, because the repair may be of another version than the running capture.
type repairing struct {
	ctx      context.Context
	channel  *Channel
	archive  *store.Archive
	lastSeal *atomic.Int64 // is shared by all channels
	ref      store.Ref     // is set by Open

	awaitTurn func() // see remote.NewHandler
}

type nothing = struct{}

// withTake runs use in the loop of the channel, so that a change cannot fall between two steps of the arbiter.
func (r *repairing) withTake(use func(t *merge.Take)) error {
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

// Open selects the recording.
func (r *repairing) Open(ref store.Ref, isSilent *bool) error {
	r.awaitTurn()
	r.ref = ref
	err := r.withTake(func(t *merge.Take) {
		*isSilent = r.channel.clock.Now().Sub(max(t.ActiveAt(), t.Began)) > r.channel.silence()
	})
	if err != nil {
		return err
	}
	return r.archive.Loaded(ref).Refresh() // The repair may have found damage.
}

func (r *repairing) Start(first moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).Start(first) })
}

func (r *repairing) Expect(next moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		t.SkipTo(next, 0)
		recordingOf(t).Expect(next)
	})
}

func (r *repairing) Withdraw(bool, *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).Withdraw() })
}

func (r *repairing) AddLostUnsequenced(packets uint64, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddLostUnsequenced(packets) })
}

// Mark stores a control packet. The arbiter does not learn of it, because after an end it would close the take during the repair.
func (r *repairing) Mark(m moldcast.ControlPacket, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddControl(m) })
}

// Append stores pieces like the answers to the channel's own requests.
func (r *repairing) Append(encoded []remote.Piece, _ *nothing) error {
	if err := r.archive.AwaitRoom(r.ctx); err != nil {
		return err
	}
	var doubtful []moldcast.Piece // The take had some of their messages already, or has refused them.
	err := r.withTake(func(t *merge.Take) {
		for _, e := range encoded {
			p := e.Decode()
			t.Discontinuities.NoteRepair(p.Range())
			if t.Store(new(p), gap.Live) < p.Msgs.Len() {
				doubtful = append(doubtful, p)
			}
		}
	})
	if err != nil {
		return err
	}
	for _, p := range doubtful {
		c, err := compare.Messages(r.archive.Loaded(r.ref), p.First, p.Msgs, true)
		if err != nil {
			return err
		}
		if c.Same < p.Msgs.Len() {
			return fmt.Errorf("it has stored other messages as %v, or its disk is full", p.Range())
		}
	}
	return nil
}

func (r *repairing) Compare(e remote.Piece, c *compare.Comparison) (err error) {
	*c, err = compare.Messages(r.archive.Loaded(r.ref), e.First, e.Decode().Msgs, true)
	return err
}

// AddDoubt also lets the arbiter request the proof for an unlinked fill. Only the arbiter may use the login for a venue's server.
func (r *repairing) AddDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).AddDoubt(d)
		if d.Reason == moldcast.Source && d.State == moldcast.Open {
			t.Discontinuities.Load(d)
		}
	})
}

func (r *repairing) EndDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).EndDoubt(d)
		endDiscontinuity(t, d)
	})
}

func (r *repairing) SettleDoubt(d moldcast.Doubt, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		recordingOf(t).SettleDoubt(d)
		endDiscontinuity(t, d)
	})
}

// endDiscontinuity stops the arbiter's requests for a proof.
func endDiscontinuity(t *merge.Take, d moldcast.Doubt) {
	t.Discontinuities.End(func(open *continuity.Discontinuity) bool { return open.Reason == d.Reason && open.Range == d.Range })
}

func (r *repairing) Filled(f store.Fill, _ *nothing) error {
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddFill(f) })
}

func (r *repairing) AddWitness(w store.Witness, _ *nothing) error {
	if w.IsEmpty() {
		w.Offset = new(moldcast.Stamp) // Package gob sends a pointer to 0 as nil.
	}
	return r.withTake(func(t *merge.Take) { recordingOf(t).AddWitness(w) })
}

func (r *repairing) JoinAt(first moldcast.Seq, _ *nothing) error {
	return r.withTake(func(t *merge.Take) {
		t.JoinAt(first)
		recordingOf(t).JoinAt(first)
	})
}

// Reload returns when the recordings of the session are closed. It waits for a moment at which no packet
// is undecided. If it finds none, the lines may begin a needless take, which a later repair joins.
func (r *repairing) Reload(s remote.Session, _ *nothing) error {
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

func (r *repairing) tryReload(id arbiter.ID) bool {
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

func (r *repairing) Flush(bool, *nothing) error { return r.archive.Flush(r.ctx) }

// Seal seals the journal, unless another channel has done so for the same request.
func (r *repairing) Seal(request int64, _ *nothing) error {
	if r.lastSeal.Swap(request) == request {
		return nil
	}
	return r.archive.Seal(r.ctx, nil)
}
