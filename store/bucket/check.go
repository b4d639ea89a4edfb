package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

func (c *catalog) TakeInventory([]store.Ref) error { return nil }

func (c *catalog) StoreFindings(*store.View, []store.Fault) error { return nil }

// Inventory lists the hashes in the seals. A repair settles faults in its audit log.
func (c *catalog) Inventory(v *store.View) store.Inventory {
	inventory := store.Inventory{Hashes: map[string]string{}, Settled: map[string]bool{}}
	entries, _, _ := c.AuditLog() // CheckShared reports an error.
	for _, e := range entries {
		if e.Settles() {
			inventory.Settled[e.SHA256] = true
		}
	}
	for f := range v.Files() {
		inventory.Segments = append(inventory.Segments, f)
		inventory.Hashes[f.Name] = f.SHA256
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
	s := store.Shared{Faults: slices.Clone(c.faults), Notes: slices.Clone(c.notes)}
	for _, b := range c.logs.breaks {
		if b.Acknowledged {
			s.Notes = append(s.Notes, history.BreakFault(b))
		} else {
			s.Faults = append(s.Faults, history.BreakFault(b))
		}
	}
	return s
}
