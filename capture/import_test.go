package capture_test

import (
	"context"
	"log/slog"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// Package importer imports this one, so only an external test can give it to the plant.
func init() {
	capture.ImportFile = func(ctx context.Context, dir, file string, framing feed.Framing) error {
		options := store.Options{FS: capture.PlantFS, Batch: true}
		_, err := importer.Import(ctx, importer.Config{
			Channel: "test", Feed: framing, By: "test", Log: slog.New(slog.DiscardHandler), Progress: func(_, _ uint64) {},
			Open: func() (*store.Archive, error) { return store.OpenWriter(dir, options) },
			Seal: func(a *store.Archive, _ []store.Ref) error { return a.Seal(ctx, nil) },
		}, []string{file})
		return err
	}
}
