package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Quick is for a caller that has taken the inventory, and decodes some segments itself. It
// compares these with their hashes, and them and the others with their seals. It calls Run
// only if one differs, so that the View then has the right verdict.
func Quick(ctx context.Context, v *store.View, decoded, others []store.File) error {
	for i, f := range slices.Concat(decoded, others) {
		isSame, err := isAsDescribed(ctx, f, i < len(decoded))
		if err != nil && !disk.LostForGood(err) {
			return err
		}
		if !isSame {
			_, err := Run(ctx, v.Archive(), []store.Ref{v.Ref()}, nil)
			return err
		}
	}
	return nil
}

func isAsDescribed(ctx context.Context, f store.File, withHash bool) (bool, error) {
	if withHash {
		sum, _, err := disk.HashFile(ctx, f.Open)
		if err != nil || sum != f.SHA256 {
			return false, err
		}
	}
	seal, err := segment.ReadSeal(f.Open)
	isSame := err == nil && slices.Equal(encode(seal.Summary), encode(f.Summary))
	return isSame && f.Recording == f.View.Ref().String(), nil // Run explains an error.
}
