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
	hasOtherHash := func(f store.File) bool {
		sum, _, _ := disk.HashFile(ctx, f.Open) // After an error the sum is empty, and Run explains it.
		return sum != f.SHA256
	}
	differs := slices.ContainsFunc(decoded, hasOtherHash) || slices.ContainsFunc(slices.Concat(decoded, others), hasOtherSeal)
	if !differs {
		return nil
	}
	_, err := Run(ctx, v.Archive(), []store.Ref{v.Ref()}, nil)
	return err
}

// hasOtherSeal is also true if the seal cannot be read, or belongs to another recording.
func hasOtherSeal(f store.File) bool {
	seal, _ := segment.ReadSeal(f.Open) // After an error it is empty.
	return seal.Recording != f.View.Ref().String() || !slices.Equal(encode(seal.Summary), encode(f.Summary))
}
