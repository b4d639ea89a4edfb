package bucket

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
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
	inventory.Segments = slices.Collect(v.Files())
	for _, p := range c.partsOf(v) {
		for _, s := range p.segments {
			inventory.Hashes[s.key] = cmp.Or(s.logged, s.seal.SHA256)
		}
	}
	return inventory
}

// checkSeals compares each seal with its copy in the segment. The hash in the audit log
// covers only that copy, so a changed seal could otherwise hide a doubt.
func (c *catalog) checkSeals(v *store.View, p *part) (faults []store.Fault, _ error) {
	for _, s := range p.segments {
		if s.versions == nil || s.seal.IsLost() {
			continue
		}
		second, err := c.readTableSeal(s.object())
		if errors.Is(err, store.ErrUnavailable) {
			return nil, err
		}
		got, _ := json.Marshal(s.seal.Summary) // Both were read from JSON.
		want, _ := json.Marshal(second.Summary)
		if err != nil || bytes.Equal(got, want) { // The hash shows a damaged segment.
			continue
		}
		f := store.NewFault(v.Ref(), sibling(s.key, sealSuffix), moldcast.Range{}, "it differs from its copy in the segment")
		f.Remedy = verdict.AcceptOnly
		f.ID = history.HashOf(slices.Concat(got, want))
		c.mu.Lock()
		if !c.logs.settled[f.ID] {
			faults = append(faults, f)
		}
		c.mu.Unlock()
	}
	return faults, nil
}

// Check checks the seals, and compares all common messages of the nodes.
// Joining has compared only the last ones.
func (c *catalog) Check(ctx context.Context, v *store.View) (faults []store.Fault, _ error) {
	parts := c.partsOf(v)
	for i, x := range parts {
		changed, err := c.checkSeals(v, x)
		if err != nil {
			return nil, err
		}
		faults = append(faults, changed...)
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
	return store.Shared{Faults: slices.Clone(s.shared), Notes: slices.Concat(s.notes, c.logs.notes), IsPending: len(s.pending) > 0}
}
