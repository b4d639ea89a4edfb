package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Quick is a cheap verification for the signer of statements, which must not sign a good verdict on changed files.
// The signer has already compared the audit log with the manifests, and has decoded the new segments.
//
// Quick compares the decoded segments with their hashes. It also compares the descriptions of these and of the other segments
// with the seals inside them. Only if something differs does it call Run, which gives the View the right verdict.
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

// hasOtherSeal reports whether the seal in a segment differs from its description, belongs to another recording, or cannot be read.
func hasOtherSeal(f store.File) bool {
	sealed, err := segment.ReadSummary(f.Open)
	return err != nil || sealed.Recording != f.View.Ref().String() || !f.IsCopyOf(&sealed)
}
