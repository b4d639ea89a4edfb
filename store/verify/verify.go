// Package verify proves that recordings are complete and undamaged. It reads every
// message, and compares each file with the list of what should exist.
//
// A recording is complete if it has no hole, has lost no unsequenced packet, and no file
// has a fault. Damage that costs no message is a fault too, until [Acknowledge] has
// recorded it. It is then a note.
package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Report is the result of Run.
type Report struct {
	Complete   bool            `json:"complete"` // there is no fault, and no recording has a hole or has lost an unsequenced packet
	Sessions   int             `json:"sessions"`
	Segments   int             `json:"segments"`
	Blocks     int             `json:"blocks"`
	Snapshots  int             `json:"snapshots"`
	Messages   uint64          `json:"messages"` // that can be read
	Missing    uint64          `json:"missing"`  // messages in holes
	Bytes      uint64          `json:"bytes"`    // read from segments and journals
	Recordings []store.Verdict `json:"recordings"`
	Faults     []store.Fault   `json:"faults"`
	Notes      []store.Fault   `json:"notes"` // damage that a repair has dealt with
}

// Run reads the given recordings completely, or all if refs is empty. It compares each
// file with the manifest, decodes every block, and checks the journals and the audit
// log. It changes no file. Damage that it finds is a hole in the Views of a afterwards.
// The function progress may be nil.
//
// Damage is not an error: it is in the report. A file that cannot be reached is an error.
func Run(ctx context.Context, a *store.Archive, refs []store.Ref, progress func(store.Progress)) (Report, error) {
	c := newVerifier(a, progress)
	err := c.run(ctx, refs)
	return c.report, err
}

// Acknowledge is the last step of a repair. It records, in the manifest and in
// the audit log, the damage that costs no message, and returns it. Run then
// lists exactly this damage as notes instead of faults.
func Acknowledge(ctx context.Context, a *store.Archive, r store.Ref, by string) (acknowledged []store.Fault, err error) {
	c := newVerifier(a, nil)
	if err := c.run(ctx, []store.Ref{r}); err != nil || len(c.harmless) == 0 {
		return nil, err
	}
	err = a.Loaded(r).Change(func(change *store.Change) error {
		for _, h := range c.harmless {
			if err := h.acknowledge(change, by); err != nil {
				return err
			}
			acknowledged = append(acknowledged, h.fault)
		}
		return nil
	})
	return acknowledged, err
}

// harmless is a fault that costs no message, so a repair can acknowledge it.
type harmless struct {
	fault store.Fault
	line  history.Entry // that acknowledges it
}

func (h harmless) acknowledge(c *store.Change, by string) error {
	f := h.fault
	err := c.Audit(store.AuditEntry{
		Event: history.AuditAcknowledged, Session: f.Session, By: by, File: f.File, Reason: f.Problem, SHA256: h.line.Acknowledged,
	})
	if err != nil || f.File == disk.AuditFile {
		return err
	}
	return c.Append(h.line)
}

// verifier is one verification.
type verifier struct {
	archive  *store.Archive
	report   Report
	meter    background.Meter
	harmless []harmless
	audited  []store.Ref // these recordings show actions that the audit log must have
}

func newVerifier(a *store.Archive, progress func(store.Progress)) *verifier {
	return &verifier{
		archive: a,
		report:  Report{Recordings: []store.Verdict{}, Faults: []store.Fault{}, Notes: []store.Fault{}},
		meter:   background.Meter{Report: progress},
	}
}

func (c *verifier) run(ctx context.Context, refs []store.Ref) error {
	backend := c.archive.Backend()
	_ = backend.ReadHolds() // The error is reported by checkAudit.
	views, err := c.load(refs)
	if err != nil {
		return err
	}
	for _, v := range views {
		c.meter.Total += v.Info().BytesDisk
	}
	for _, v := range views {
		err := c.checkRecording(ctx, v)
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
	}
	r := &c.report
	faults, notes := backend.CheckShared(views, len(refs) == 0)
	r.Faults = append(r.Faults, faults...)
	r.Notes = append(r.Notes, notes...)
	c.checkAudit()

	lostMarks := slices.ContainsFunc(r.Recordings, func(v store.Verdict) bool { return v.UnsequencedLost > 0 })
	r.Complete = len(r.Faults) == 0 && r.Missing == 0 && !lostMarks
	r.Bytes = c.meter.Done
	return nil
}

// load returns each of the recordings once, or all if refs is empty.
func (c *verifier) load(refs []store.Ref) (views []*store.View, err error) {
	if len(refs) == 0 {
		err := c.archive.Backend().Refresh(true)
		return c.archive.Views(), err
	}
	for _, r := range refs {
		v, err := c.archive.View(r)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(views, v) {
			views = append(views, v)
		}
	}
	return views, nil
}

// checkAudit checks the audit log and compares it with the recordings.
func (c *verifier) checkAudit() {
	entries, breaks, err := c.archive.AuditLog()
	c.checkChain(store.Fault{File: disk.AuditFile}, breaks, err)
	logged := map[string]bool{}
	for _, e := range entries {
		logged[e.Session] = true
	}
	for _, ref := range c.audited {
		if !logged[ref.String()] {
			problem := fmt.Sprintf("lines are missing: the manifest of %v shows a hold, a snapshot or a removal", ref)
			c.addHarmless(fileFault(ref, disk.AuditFile, problem), history.Entry{}, false)
		}
	}
}

// checkChain reports the breaks of a log, and why it cannot be read. The fault f names it.
func (c *verifier) checkChain(f store.Fault, breaks []store.Break, err error) {
	if err != nil {
		f.Problem = err.Error()
		c.addFault(f)
	}
	for _, b := range breaks {
		f.Problem = b.String()
		c.addHarmless(f, history.Entry{Acknowledged: b.ID}, b.Acknowledged)
	}
}

func fileFault(ref store.Ref, file, problem string) store.Fault {
	return store.NewFault(ref, file, moldcast.Range{}, problem)
}

func (c *verifier) addFault(f store.Fault) { c.report.Faults = append(c.report.Faults, f) }

// addHarmless reports damage that costs no message.
func (c *verifier) addHarmless(f store.Fault, line history.Entry, acknowledged bool) {
	if acknowledged {
		c.report.Notes = append(c.report.Notes, f)
		return
	}
	c.addFault(f)
	c.harmless = append(c.harmless, harmless{f, line})
}
