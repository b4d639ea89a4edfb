package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// Quick is for a caller that has taken the inventory, and decodes some segments itself. It compares these
// with their hashes and names. It calls Run only if one differs, so that the View then has the right verdict.
func Quick(ctx context.Context, v *store.View, decoded []store.File) error {
	differs := func(f store.File) bool {
		sum, _, _ := disk.HashFile(ctx, f.Open) // After an error the sum is empty, and Run explains it.
		return sum != f.SHA256 || f.Recording != v.Ref().String()
	}
	if !slices.ContainsFunc(decoded, differs) {
		return nil
	}
	_, err := Run(ctx, v.Archive(), []store.Ref{v.Ref()}, nil)
	return err
}
