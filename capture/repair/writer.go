package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// A writer changes the recording. It is a local, or a remote.Recording while a capture has the recording open.
type writer interface {
	Ref() store.Ref
	View() *store.View
	Compare(moldcast.Piece) (compare.Comparison, error)
	Append(moldcast.Piece) (stored int, err error)
	MayExtend() bool
	Start(first moldcast.Seq)
	Expect(next moldcast.Seq)
	AddControl(moldcast.ControlPacket)
	AddDoubt(moldcast.Doubt)
	EndDoubt(moldcast.Doubt)
	SettleDoubt(moldcast.Doubt)
	AddFill(store.Fill)
	Close() error
}

// A local is a recording that the repair has opened itself.
type local struct{ *store.Recording }

func (local) MayExtend() bool { return true }

func (l local) Compare(p moldcast.Piece) (compare.Comparison, error) {
	return compare.Messages(l.View(), p.First, p.Msgs, true)
}

// record opens the recording for writing.
func (j *Job) record(ctx context.Context, a *store.Archive) (writer, error) {
	ref := j.ours.Ref()
	w, err := a.Record(ref)
	if errors.Is(err, store.ErrLocked) {
		captured, err := remote.Open(ctx, a.Loaded(ref))
		if err != nil {
			return nil, fmt.Errorf("%v is being written by an import or another repair, or its capture cannot be reached (%w); try again later", ref, err)
		}
		return captured, nil
	}
	if err != nil {
		return nil, err
	}
	// A deleted recording has been created anew, so it has yet to learn of its holes.
	if err := a.TakeInventory(ref); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return local{w}, nil
}
