package cli

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// seal turns the journals of a into segments.
func (e *env) seal(ctx context.Context, a *store.Archive) error {
	update, end := e.progress("seal")
	defer end()
	if err := a.Seal(ctx, update); err != nil {
		return fmt.Errorf("%w; the journal is kept, and the next writing command seals it", err)
	}
	return nil
}

// upload waits until the bucket holds all segments of a, if there is a bucket.
func (e *env) upload(ctx context.Context, a *store.Archive) error {
	update, end := e.progress("upload")
	defer end()
	if err := bucket.Upload(ctx, a, update); err != nil {
		return fmt.Errorf("the upload has failed: %w; the messages are kept in %s, and the next capture or import with the same settings uploads them", err, a.Dir())
	}
	return nil
}

// progress shows the progress of the store in bytes on a terminal.
func (e *env) progress(name string) (update func(store.Progress), end func()) {
	bar, end := term.ByteBar(e.stderr, name)
	return func(p store.Progress) { bar(p.Done, p.Total) }, end
}

// messageProgress is progress for a job that counts messages.
func (e *env) messageProgress(name string) (update func(store.Progress), end func()) {
	bar, end := term.Bar(e.stderr, name)
	return func(p store.Progress) { bar(p.Done, p.Total) }, end
}
