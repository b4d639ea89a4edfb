// Package remote lets a repair write a recording that a capture has open. It also asks a capture to seal its journal,
// which compresses it into segments.
//
// A recording has one writer. So the repair fetches and judges the messages in its own process,
// with its own sources and permissions, and passes only its changes to the capture. Each channel has a
// Unix socket in the archive for that. The calls are those of net/rpc.
package remote

import (
	"context"
	"fmt"
	"net/rpc"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// batchBytes is the size at which buffered messages are sent. It is small, because the capture reads no packets while it
// stores a batch.
const batchBytes = 64 << 10

// ErrNotOpen means that the capture runs, but does not write the recording. Its text must stay, because net/rpc
// transmits an error only as text.
const ErrNotOpen = rpc.ServerError("it does not have the recording open")

// Recording writes a recording through the capture that has it open. The methods have the contracts of
// store.Recording, but an error may be reported by a later call. After an error, nothing more is changed.
// One goroutine owns it.
type Recording struct {
	client   *rpc.Client
	view     *store.View
	waiting  []Piece      // are not sent yet
	bytes    int          // of waiting
	isStale  bool         // the view lacks a change
	appended moldcast.Set // the messages that were appended since the view was last refreshed
	isSilent bool         // the lines were silent when Open was called
	err      error        // the first failure
}

// noArgument is sent to a method that needs none, because net/rpc demands one.
const noArgument = true

// A Piece is a moldcast.Piece (consecutive messages with their time) as net/rpc can send it.
type Piece struct {
	First   moldcast.Seq
	Encoded []byte // by moldcast.AppendPiece
}

func encode(p moldcast.Piece) Piece { return Piece{p.First, moldcast.AppendPiece(nil, &p)} }

// Decode returns the piece, which shares its bytes with p.
func (p Piece) Decode() (decoded moldcast.Piece) {
	moldcast.ParsePiece(&decoded, p.Encoded, p.First)
	return decoded
}

// Open connects to the capture of a recording. It waits while another repair of the channel runs.
// Errors include ErrNotOpen.
func Open(ctx context.Context, dial Dialer, v *store.View) (*Recording, error) {
	conn, err := dial(v.Info().BaseChannel())
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	r := &Recording{client: rpc.NewClient(conn), view: v, isStale: true}
	if err := r.client.Call(service+".Open", v.Ref(), &r.isSilent); err != nil {
		conn.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, err
	}
	return r, nil
}

// call sends the waiting messages first, so that all changes keep their order.
func (r *Recording) call(method string, argument, result any) {
	r.sendWaiting()
	r.send(method, argument, result)
}

func (r *Recording) sendWaiting() {
	if len(r.waiting) > 0 {
		r.send("Append", r.waiting, nil)
	}
	r.waiting = nil
	r.bytes = 0
}

func (r *Recording) send(method string, argument, result any) {
	if r.err != nil {
		return
	}
	if err := r.client.Call(service+"."+method, argument, result); err != nil {
		r.err = fmt.Errorf("the capture of %v has not stored the repair: %w; run the repair again", r.Ref(), err)
	}
}

// change calls a method that changes the recording. Some names differ from those here, and must stay, because the capture may be
// of another version.
func (r *Recording) change(method string, argument any) {
	r.isStale = true
	r.call(method, argument, nil)
}

// Ref names the recording.
func (r *Recording) Ref() store.Ref { return r.view.Ref() }

// View returns the recording with all changes of r. After a change, it makes the capture sync, and reads the archive again. It
// does not follow the capture's own changes in between.
func (r *Recording) View() *store.View {
	if r.isStale {
		r.isStale = false
		r.appended.Clear()
		r.call("Flush", noArgument, nil)
		refreshErr := r.view.Refresh()
		if r.err == nil {
			r.err = refreshErr
		}
	}
	return r.view
}

// Compare compares p with the stored messages. If some of them were appended since the view was refreshed, the capture compares,
// which saves the sync that View would need.
func (r *Recording) Compare(p moldcast.Piece) (c compare.Comparison, err error) {
	if !r.appended.Overlaps(p.Range()) {
		const mayReadDisk = true
		return compare.Messages(r.view, p.First, p.Msgs, mayReadDisk)
	}
	r.call("Compare", encode(p), &c)
	return c, r.err
}

// Append buffers p for the next batch. That batch fails if the capture has meanwhile stored other bytes under the same numbers.
func (r *Recording) Append(p moldcast.Piece) (stored int, err error) {
	r.isStale = true
	r.appended.Add(p.Range())
	r.waiting = append(r.waiting, encode(p))
	r.bytes += len(p.Msgs.Framed())
	if r.bytes >= batchBytes {
		r.sendWaiting()
	}
	return p.Msgs.Len(), r.err
}

// MayExtend reports whether the repair may add messages above the highest one. While the feed delivers, only the capture does.
func (r *Recording) MayExtend() bool { return r.isSilent }

// Start records where the session begins.
func (r *Recording) Start(first moldcast.Seq) { r.change("Start", first) }

// Expect records that the messages below next exist.
func (r *Recording) Expect(next moldcast.Seq) { r.change("Expect", next) }

// Withdraw cancels the End of Session.
func (r *Recording) Withdraw() { r.change("Withdraw", noArgument) }

// AddLostUnsequenced records that so many unsequenced packets are lost.
func (r *Recording) AddLostUnsequenced(packets uint64) { r.change("AddLostUnsequenced", packets) }

// AddControl records an End of Session, an unsequenced packet or a stray.
func (r *Recording) AddControl(m moldcast.ControlPacket) { r.change("Mark", m) }

// AddDoubt records a possible loss or restart that the sequence numbers do not show.
func (r *Recording) AddDoubt(d moldcast.Doubt) { r.change("AddDoubt", d) }

// EndDoubt removes what AddDoubt has recorded.
func (r *Recording) EndDoubt(d moldcast.Doubt) { r.change("EndDoubt", d) }

// SettleDoubt records that a doubt is proved or accepted.
func (r *Recording) SettleDoubt(d moldcast.Doubt) { r.change("SettleDoubt", d) }

// AddFill records the source of some messages.
func (r *Recording) AddFill(f store.Fill) { r.change("Filled", f) }

// JoinAt records that the messages below first precede a late join.
func (r *Recording) JoinAt(first moldcast.Seq) { r.change("JoinAt", first) }

// AddWitness records what another node has observed, such as when it was running.
func (r *Recording) AddWitness(w store.Witness) { r.change("AddWitness", w) }

// Close waits until all changes are durable. The capture continues.
func (r *Recording) Close() error {
	r.View() // It makes the capture sync.
	r.client.Close()
	return r.err
}
