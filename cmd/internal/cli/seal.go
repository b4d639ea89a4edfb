package cli

import (
	"context"
	"fmt"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/moldtape/moldtape/store"
)

// seal turns the journals of a into segments. A terminal shows the progress.
func (e *env) seal(ctx context.Context, a *store.Archive) error {
	update, end := e.progressBar("seal")
	defer end()
	if err := a.Seal(ctx, update); err != nil {
		return fmt.Errorf("%w; the journal is kept, and the next writing command seals it", err)
	}
	return nil
}

// progressBar shows a bar if stderr is a terminal. Otherwise update is nil.
func (e *env) progressBar(name string) (update func(store.Progress), end func()) {
	if !isTerminal(e.stderr) {
		return nil, func() {}
	}
	p := mpb.New(mpb.WithOutput(direct(e.stderr)), mpb.WithWidth(60))
	bar := p.AddBar(0, mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name(name+" "), decor.CountersKibiByte("% .1f / % .1f")),
		mpb.AppendDecorators(decor.Percentage()))
	update = func(s store.Progress) {
		bar.SetTotal(int64(s.Total), false)
		bar.SetCurrent(int64(s.Done))
	}
	return update, func() {
		bar.Abort(true)
		p.Wait()
	}
}
