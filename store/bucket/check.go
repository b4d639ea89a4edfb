package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// TakeInventory has nothing to do, because each listing is compared with the audit logs.
func (c *catalog) TakeInventory([]store.Ref) error { return nil }

// showDifferences gives each View its own faults, and those that may hide a loss of any recording.
func (c *catalog) showDifferences() {
	for _, v := range c.archive.Views() {
		c.loader.SetDifferences(v, c.differencesOf(v))
		c.loader.SetPending(v, c.survey.pending[nameOf(v.Ref())])
	}
}

func (c *catalog) differencesOf(v *store.View) (faults []store.Fault) {
	for _, p := range c.partsOf(v) {
		for _, f := range p.faults {
			f.Session = v.Ref().String()
			faults = append(faults, f)
		}
	}
	return append(faults, c.survey.shared...)
}

// Inventory lists the hashes in the audit logs, or else those in the seals.
func (c *catalog) Inventory(v *store.View) store.Inventory {
	c.mu.Lock()
	defer c.mu.Unlock()
	inventory := store.Inventory{Hashes: map[string]string{}, Settled: c.logs.settled, Differences: c.differencesOf(v)}
	inventory.Seals = map[string]segment.Summary{}
	inventory.Segments = slices.Collect(v.Files())
	for _, p := range c.partsOf(v) {
		for _, s := range p.segments {
			inventory.Hashes[s.key] = cmp.Or(s.logged, s.seal.SHA256)
			inventory.Seals[s.key] = s.seal.Summary
		}
	}
	return inventory
}

// Check compares all common messages of the nodes. Joining has compared only the last ones.
func (c *catalog) Check(ctx context.Context, v *store.View) (faults []store.Fault, _ error) {
	parts := c.partsOf(v)
	for i, x := range parts {
		for _, y := range parts[:i] {
			switch result, err := compare.Views(ctx, c.viewOf(x), c.viewOf(y), ledger.Onward(0)); {
			case errors.Is(err, store.ErrUnavailable):
				return nil, err
			case err != nil:
				faults = append(faults, store.NewFault(v.Ref(), x.dir, moldcast.Range{}, err.Error()))
			case result.Different > 0:
				problem := fmt.Sprintf("it differs from %s; read one node alone, as in --archive %s", y.dir, c.bucket.URL(y.node))
				faults = append(faults, store.NewFault(v.Ref(), x.dir, moldcast.Range{First: result.At, Next: result.At + 1}, problem))
			}
		}
	}
	return faults, nil
}

// CheckShared returns what the last listing has found besides the recordings.
func (c *catalog) CheckShared() store.Shared {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.survey
	absent := c.absentStatements()
	return store.Shared{Faults: slices.Clone(s.shared), Notes: slices.Concat(s.notes, c.logs.notes, absent), IsPending: len(s.pending)+len(absent) > 0}
}
