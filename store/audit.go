package store

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
)

// MaxReason is the longest reason in an audit entry, in bytes.
const MaxReason = 4096

// AuditEvent is the kind of an AuditEntry.
type AuditEvent string

// The events of the audit log. A removal is logged before the file is deleted.
const (
	AuditPrune           AuditEvent = "prune"
	AuditHold            AuditEvent = "hold"
	AuditRelease         AuditEvent = "release"
	AuditRepair          AuditEvent = "repair"
	AuditSnapshot        AuditEvent = "snapshot"
	AuditSnapshotRemoved AuditEvent = "snapshot_removed"
	AuditDamage          AuditEvent = "damage"       // a damaged file was replaced
	AuditAcknowledged    AuditEvent = "acknowledged" // see Archive.Acknowledge
	AuditUnchecked       AuditEvent = "unchecked"    // a capture could not rule out a restart of the sender
)

// AuditEntry is one line of the audit log.
type AuditEntry struct {
	Prev     string       `json:"prev,omitempty"` // SHA-256 of the line before, without its newline
	Time     time.Time    `json:"time"`
	Event    AuditEvent   `json:"event"`
	Session  string       `json:"session"` // CHANNEL/SESSION[@TAKE]
	By       string       `json:"by,omitempty"`
	Node     string       `json:"node,omitempty"`
	Reason   string       `json:"reason,omitempty"`
	File     string       `json:"file,omitempty"` // relative to the archive
	SHA256   string       `json:"sha256,omitempty"`
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"`
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"` // inclusive
	Messages uint64       `json:"messages,omitempty"`
	Bytes    uint64       `json:"bytes,omitempty"`
}

// Hold says why nothing of a recording may be removed.
type Hold struct {
	Reason string    `json:"reason"`
	By     string    `json:"by,omitempty"`
	Time   time.Time `json:"time"`
}

// Audit appends an entry to the audit log, durably. It sets Prev, Time and Node.
func (a *Archive) Audit(e AuditEntry) error {
	e.Prev, e.Time, e.Node = "", a.opts.Clock().UTC(), a.opts.Node
	if err := a.appendLine(auditFile, e); err != nil || a.catalog == nil {
		return err
	}
	return a.catalog.uploadAudit()
}

// checkAuditWritable fails if the audit log cannot be opened for writing. A removal
// takes effect in the manifest, so it must not begin if it cannot be logged.
func (a *Archive) checkAuditWritable() error {
	f, err := a.dir.fs.OpenReadWrite(a.dir.path(auditFile), vfs.WriteCategoryUnspecified)
	if err == nil {
		return f.Close()
	} else if diskFull(err) {
		return nil // The removal makes room; see logRemoval.
	}
	return err
}

// AuditLog returns the intact entries of the audit log and the breaks of its
// chain. The chain cannot show that whole lines were removed from its end.
func (a *Archive) AuditLog() ([]AuditEntry, []Break, error) {
	if a.catalog != nil {
		f, err := a.catalog.findings()
		return f.audit, f.breaks, err
	}
	var c chain
	entries, err := readChain[AuditEntry](a.dir, auditFile, &c)
	return entries, c.breaksOf(entries), err
}

// breaksOf returns the breaks of an audit log, which its entries may acknowledge.
func (c *chain) breaksOf(entries []AuditEntry) []Break {
	for _, e := range entries {
		if e.Event == AuditAcknowledged {
			c.acknowledge(e.SHA256)
		}
	}
	return c.breaks
}

// change runs fn with the current manifest. Meanwhile no other process places a
// hold, removes a file or adds a snapshot.
func (v *View) change(fn func() error) error {
	return v.archive.dir.locked(recordingsDir, &v.archive.changeMu, func() error {
		if err := cmp.Or(v.readManifest(), v.archive.readHolds()); err != nil {
			return err
		}
		return fn()
	})
}

// protection returns the hold of the recording, and whether its manifest is
// damaged. A damaged line may have been a hold.
func (v *View) protection() (hold *Hold, damaged error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return cmp.Or(v.hold, v.auditedHold()), v.manifestErr
}

// Hold protects a recording from removal until Release. The argument by names
// the user. Errors wrap ErrNotFound, ErrOnHold or ErrReason.
func (a *Archive) Hold(r Ref, reason, by string) error {
	return a.changeHold(r, AuditEntry{Event: AuditHold, Session: r.String(), Reason: reason, By: by})
}

// Release ends a hold. Errors wrap ErrNotFound, ErrNotOnHold or ErrReason.
func (a *Archive) Release(r Ref, reason, by string) error {
	return a.changeHold(r, AuditEntry{Event: AuditRelease, Session: r.String(), Reason: reason, By: by})
}

func (a *Archive) changeHold(r Ref, e AuditEntry) error {
	if strings.TrimSpace(e.Reason) == "" || len(e.Reason) > MaxReason {
		return ErrReason
	}
	v, err := a.View(r)
	if err != nil {
		return err
	}
	return v.change(func() error {
		line := manifestEntry{Released: true}
		switch hold, _ := v.protection(); {
		case e.Event == AuditHold && hold != nil:
			return fmt.Errorf("%v: %w already: %s", r, ErrOnHold, hold.Reason)
		case e.Event == AuditHold:
			line = manifestEntry{Hold: &Hold{Reason: e.Reason, By: e.By, Time: a.opts.Clock().UTC()}}
		case hold == nil:
			return fmt.Errorf("%v: %w", r, ErrNotOnHold)
		}
		if a.catalog != nil {
			return a.catalog.changeHold(v, e)
		}
		// The audit log comes first, so that nothing changes without an entry.
		if err := a.Audit(e); err != nil {
			return err
		}
		return cmp.Or(v.appendManifest(line), a.readHolds())
	})
}

// auditedHolds are the holds according to the audit log. A hold counts if the
// manifest or the audit log has it, so one lost line releases nothing.
type auditedHolds struct {
	mu sync.Mutex
	chain
	holds sync.Map // from the name of a recording, or the directory of a source, to its *Hold
}

// readHolds applies the lines that were added to the audit log.
func (a *Archive) readHolds() error {
	if a.catalog != nil {
		return a.catalog.refresh(false)
	}
	h := &a.audited
	h.mu.Lock()
	defer h.mu.Unlock()
	entries, err := readChain[AuditEntry](a.dir, auditFile, &h.chain)
	for _, e := range entries {
		h.note(e.Session, e)
	}
	return err
}

func (h *auditedHolds) note(name string, e AuditEntry) {
	switch e.Event {
	case AuditHold:
		h.holds.Store(name, &Hold{Reason: e.Reason, By: e.By, Time: e.Time})
	case AuditRelease:
		h.holds.Delete(name)
	}
}

// auditedHold returns the hold that the last readHolds found, or nil. The caller holds the mutex.
func (v *View) auditedHold() *Hold {
	value, _ := v.archive.audited.holds.Load(v.ref.String())
	for i := 0; value == nil && i < len(v.sources); i++ {
		value, _ = v.archive.audited.holds.Load(v.sources[i].dir)
	}
	hold, _ := value.(*Hold)
	return hold
}
