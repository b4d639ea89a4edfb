package remote_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// A handler counts the repairs that have begun and not ended.
type handler struct {
	awaitTurn func()
	repairs   *atomic.Int32
}

func (h handler) Open(_ store.Ref, isAlone *bool) error {
	h.awaitTurn()
	*isAlone = h.repairs.Add(1) == 1
	return nil
}

func (h handler) Flush(bool, *struct{}) error {
	h.repairs.Add(-1)
	return nil
}

func (handler) Seal(int64, *struct{}) error { return nil }

func TestRepairsTakeTurnsAndDelayNoSeal(t *testing.T) {
	a, err := store.OpenWriter(t.TempDir(), store.Options{MinFree: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	ref, _ := store.ParseRef("c/S")
	w, err := a.Record(ref)
	if err != nil {
		t.Fatal(err)
	}
	var serving, repairing sync.WaitGroup
	defer serving.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var repairs atomic.Int32
	serving.Go(func() { _ = remote.Serve(ctx, a, "c", func(await func()) any { return handler{await, &repairs} }) })
	envtest.Eventually(t, "the socket", func() bool { return remote.HasCapture(a, "c") })
	for range 8 {
		repairing.Go(func() {
			r, err := remote.Open(ctx, remote.DialerOf(a), w.View())
			if err != nil {
				t.Error(err)
				return
			}
			defer r.Close()
			if err := remote.Seal(ctx, a); err != nil || !r.MayExtend() {
				t.Errorf("the seal gives %v; the repair is alone: %v", err, r.MayExtend())
			}
		})
	}
	repairing.Wait()
}
