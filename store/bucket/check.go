package bucket

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Inventory lists the hashes in the seals. A repair acknowledges damage in its audit log.
func (c *catalog) Inventory(v *store.View) store.Inventory {
	inventory := store.Inventory{Hashes: map[string]string{}}
	entries, _, _ := c.AuditLog() // The caller checks the audit log too.
	for _, e := range entries {
		if e.Event == history.AuditAcknowledged {
			inventory.Acknowledged = append(inventory.Acknowledged, e.SHA256)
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
func (c *catalog) CheckShared([]*store.View, bool) (faults, notes []store.Fault) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.faults, c.notes
}
