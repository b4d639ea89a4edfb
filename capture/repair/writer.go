package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// A writer changes the recording that is repaired. A recording has only one writer at a time. So this is a localWriter if the
// repair can open the recording itself, and a remote.Recording, which passes each change on, while a capture has it open. Most
// methods are those of store.Recording.
//
// A doubt is a possible restart of the sender, or a loss of unknown size. A Fill records what a repair has added, and a Witness
// what another site has seen of the recording.
type writer interface {
	Ref() store.Ref
	View() *store.View
	Compare(moldcast.Piece) (compare.Comparison, error)
	Append(moldcast.Piece) (stored int, err error)
	MayExtend() bool          // No capture receives this recording now, so the repair may add messages after its last one.
	Start(first moldcast.Seq) // Missing messages from first on are holes.
	Expect(next moldcast.Seq) // Missing messages below next are holes.
	AddControl(moldcast.ControlPacket)
	AddLostUnsequenced(packets uint64)
	Withdraw() // cancels the End of Session
	AddDoubt(moldcast.Doubt)
	EndDoubt(moldcast.Doubt)
	SettleDoubt(moldcast.Doubt)
	AddFill(store.Fill)
	AddWitness(store.Witness)
	JoinAt(first moldcast.Seq) // The messages below first precede a late join, and are no hole.
	Close() error
}

// A localWriter is a recording that the repair has opened itself.
type localWriter struct {
	*store.Recording
	ctx context.Context
}

// Append waits while a capture may need the write buffer, because a repair can wait and a feed cannot.
func (l localWriter) Append(p moldcast.Piece) (int, error) {
	if err := l.View().Archive().AwaitRoom(l.ctx); err != nil {
		return 0, err
	}
	return l.Recording.Append(p)
}

func (localWriter) MayExtend() bool { return true }

// mayReadDisk lets compare.Messages wait for messages that are not in memory.
const mayReadDisk = true

func (l localWriter) Compare(p moldcast.Piece) (compare.Comparison, error) {
	return compare.Messages(l.View(), p.First, p.Msgs, mayReadDisk)
}

// checkRoom fails if so many more bytes would use the disk space that is reserved for a capture. The error wraps
// store.ErrDiskFull.
func checkRoom(a *store.Archive, bytes int) error {
	if err := a.CheckRoom(); err != nil {
		return err
	}
	if space := a.Space(); space != nil && space.Headroom(bytes) < 0 {
		return fmt.Errorf("%w: %s has no room for %s more; free some space", store.ErrDiskFull, a.Dir(), humanize.IBytes(uint64(bytes)))
	}
	return nil
}

// withWriter opens a recording for use, and closes it. If a capture opens or closes it meanwhile, use is called again.
func withWriter(ctx context.Context, dial remote.Dialer, v *store.View, use func(context.Context, writer) error) error {
	const pause = 200 * time.Millisecond
	for {
		// ErrNotOpen means that the recording has changed hands: a capture has taken it from us, or has closed it.
		attempt, cancel := context.WithCancelCause(ctx)
		w, err := openWriter(attempt, dial, v, func() { cancel(remote.ErrNotOpen) })
		if err == nil {
			useErr := use(attempt, w)
			closeErr := w.Close()
			err = cmp.Or(closeErr, useErr)
		}
		cancel(err)
		if !errors.Is(context.Cause(attempt), remote.ErrNotOpen) {
			return err
		}
		if err := mcast.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// openWriter opens the recording, or else connects to its capture. If a capture wants the opened recording, it calls onWanted
// and gives way.
func openWriter(ctx context.Context, dial remote.Dialer, v *store.View, onWanted func()) (writer, error) {
	a, ref := v.Archive(), v.Ref()
	w, err := a.Record(ref)
	if errors.Is(err, store.ErrLocked) {
		captured, err := remote.Open(ctx, dial, v)
		if err != nil {
			return nil, fmt.Errorf("%v is being written by an import or another repair, or its capture cannot be reached (%w); try again later", ref, err)
		}
		return captured, nil
	}
	if err != nil {
		return nil, err
	}
	w.GiveWay(onWanted)

	// If the files of the recording were deleted, Record has created it anew. Only the audit log then shows what it lacks.
	if _, err := a.LoadOne(ref, store.WholeLog); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return localWriter{w, ctx}, nil
}
