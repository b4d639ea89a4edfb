package verify

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Quick is a cheap verification for the signer of statements, which must not sign a good verdict on changed files.
// The signer has already compared the audit log with the manifests (the lists of each recording's segments). It passes the new
// segments, whose messages it has just read, as decoded, and the older ones as others.
//
// Quick compares the decoded segments with their hashes. Each segment also contains a description of itself, its seal, and
// Quick compares that with the manifest's description for all segments. Only if something differs does it call Run, the full
// verification, which gives the View the right verdict.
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

// hasOtherSeal reports whether the seal in a segment differs from the manifest's copy of it, belongs to another recording,
// or cannot be read.
func hasOtherSeal(f store.File) bool {
	sealed, err := segment.ReadSummary(f.Open)
	return err != nil || sealed.Recording != f.View.Ref().String() || !f.IsCopyOf(&sealed)
}
