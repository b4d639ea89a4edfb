package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// Report is the result of Verify.
type Report struct {
	Complete   bool      `json:"complete"` // there is no fault, and no recording has a hole or has lost an unsequenced packet
	Sessions   int       `json:"sessions"`
	Segments   int       `json:"segments"`
	Blocks     int       `json:"blocks"`
	Snapshots  int       `json:"snapshots"`
	Messages   uint64    `json:"messages"` // that can be read
	Missing    uint64    `json:"missing"`  // messages in holes
	Bytes      uint64    `json:"bytes"`    // read from segments and journals
	Recordings []Verdict `json:"recordings"`
	Faults     []Fault   `json:"faults"`
	Notes      []Fault   `json:"notes"` // damage that a repair has dealt with
}

// Verdict says what one recording holds. Messages below FirstSeq were pruned,
// or they were never recorded because the capture joined late.
type Verdict struct {
	Info
	HoleList []HoleInfo `json:"hole_list"`
}

// Fault is damage in one file.
type Fault struct {
	Session  string       `json:"session,omitempty"`
	File     string       `json:"file"`                // relative to the archive
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"` // the affected messages, inclusive, or 0
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"`
	Problem  string       `json:"problem"`
}

// Progress says how many bytes of a long job are done.
type Progress struct{ Done, Total uint64 }

// RangeHash is the SHA-256 of consecutive messages.
type RangeHash struct {
	Range moldcast.Range
	Hash  [32]byte
}

func (f Fault) String() string {
	if f.FirstSeq == 0 {
		return fmt.Sprintf("%s: %s", f.File, f.Problem)
	}
	return fmt.Sprintf("%s: messages %d..%d: %s", f.File, f.FirstSeq, f.LastSeq, f.Problem)
}

// verifier is one call of Verify.
type verifier struct {
	Report
	archive  *Archive
	meter    meter
	harmless []harmless
	failure  error   // of a request to a bucket; it says nothing about the data
	changed  []*View // their manifests show actions that the audit log must have
}

// harmless is a fault that costs no message, so a repair can acknowledge it.
type harmless struct {
	Fault
	line manifestEntry // that acknowledges it
}

// Verify reads the given recordings completely, or all if refs is empty. It
// compares each file with the manifest, decodes every block, and checks the
// journals and the audit log. It changes no file. Damage that it finds is a
// hole in the Views of this Archive afterwards. The function progress may be
// nil. Damage is not an error: it is in the report. A bucket that
// cannot be read is an error.
func (a *Archive) Verify(ctx context.Context, refs []Ref, progress func(Progress)) (Report, error) {
	c := verifier{archive: a, meter: meter{report: progress}}
	err := c.run(ctx, refs)
	return c.Report, err
}

func (c *verifier) run(ctx context.Context, refs []Ref) error {
	c.Report = Report{Recordings: []Verdict{}, Faults: []Fault{}, Notes: []Fault{}}
	_ = c.archive.readHolds() // The error is reported by checkAudit.
	var views []*View
	if len(refs) == 0 {
		if err := c.archive.refresh(true); err != nil {
			return err
		}
		views = c.archive.Views()
	}
	for _, r := range refs {
		v, err := c.archive.View(r)
		if err != nil {
			return err
		}
		if !slices.Contains(views, v) {
			views = append(views, v)
		}
	}
	for _, v := range views {
		c.meter.Total += v.Info().BytesDisk
	}
	for _, v := range views {
		if c.checkRecording(ctx, v); ctx.Err() != nil || c.failure != nil {
			return cmp.Or(ctx.Err(), c.failure)
		}
	}
	c.checkJournals(views)
	if c.archive.catalog != nil {
		found, _ := c.archive.catalog.findings() // The error is reported by checkAudit.
		c.Faults, c.Notes = append(c.Faults, found.faults...), append(c.Notes, found.notes...)
	} else if _, err := c.archive.readIdentity(); err != nil {
		c.Faults = append(c.Faults, Fault{File: identityFile, Problem: err.Error()})
	}
	c.checkAudit(len(refs) == 0 && c.archive.catalog == nil) // A hold may reach a bucket before its recording.
	lostMarks := slices.ContainsFunc(c.Recordings, func(v Verdict) bool { return v.UnsequencedLost > 0 })
	c.Bytes, c.Complete = c.meter.Done, len(c.Faults) == 0 && c.Missing == 0 && !lostMarks
	return nil
}

// checkAudit checks the audit log and compares it with the recordings.
func (c *verifier) checkAudit(wholeArchive bool) {
	entries, breaks, err := c.archive.AuditLog()
	c.checkChain(Fault{File: auditFile}, breaks, err)
	logged := map[string]bool{}
	for _, e := range entries {
		logged[e.Session] = true
	}
	for _, v := range c.changed {
		if !logged[v.ref.String()] {
			problem := fmt.Sprintf("lines are missing: the manifest of %v shows a hold, a snapshot or a removal", v.ref)
			c.addHarmless(v.fault(auditFile, moldcast.Range{}, problem), manifestEntry{}, false)
		}
	}
	for name := range c.archive.audited.holds.Range {
		if wholeArchive && !slices.ContainsFunc(c.Recordings, func(v Verdict) bool { return v.Ref().String() == name }) {
			c.Faults = append(c.Faults, Fault{File: recordingsDir, Problem: fmt.Sprintf("%s is on hold and was deleted; restore it from a copy", name)})
		}
	}
}

// addHarmless reports damage that costs no message.
func (c *verifier) addHarmless(f Fault, line manifestEntry, acknowledged bool) {
	if acknowledged {
		c.Notes = append(c.Notes, f)
		return
	}
	c.Faults = append(c.Faults, f)
	c.harmless = append(c.harmless, harmless{f, line})
}

func (c *verifier) checkChain(f Fault, breaks []Break, err error) {
	if err != nil {
		f.Problem = err.Error()
		c.Faults = append(c.Faults, f)
	}
	for _, b := range breaks {
		f.Problem = b.String()
		c.addHarmless(f, manifestEntry{Acknowledged: b.id}, b.Acknowledged)
	}
}

// fault describes a problem with a file of the recording. The range may be zero.
func (v *View) fault(file string, r moldcast.Range, problem string) Fault {
	return Fault{Session: v.ref.String(), File: file, FirstSeq: r.First, LastSeq: lastOf(r), Problem: problem}
}

func (c *verifier) addError(v *View, file string, err error) {
	if failedRequest(err) {
		c.failure = cmp.Or(c.failure, err)
	} else if err != nil && err != errStale {
		c.Faults = append(c.Faults, v.fault(file, moldcast.Range{}, err.Error()))
	}
}

func (c *verifier) checkRecording(ctx context.Context, v *View) {
	for _, r := range v.contents().runs {
		c.addError(v, r.journal.name(), r.each(ctx, func([]moldcast.Piece) error { return nil }))
		c.addError(v, r.journal.name(), c.checkMarks(r.openMarks()))
		v.mu.Lock()
		size := r.size
		v.mu.Unlock()
		c.meter.add(uint64(size))
	}
	// The runs come first, because a run may become a segment meanwhile.
	err := v.readManifest()
	segments := v.contents().segments
	listed := c.checkManifest(v, err)
	// A repair is in a later segment than the damage, so it is checked first.
	for _, s := range slices.Backward(segments) {
		if c.addError(v, s.name(), c.checkSegment(ctx, s, listed)); c.failure != nil {
			return
		}
	}
	c.checkCopies(ctx, v)
	for _, info := range v.snapshotInfos() {
		if s, _ := v.snapshot(info.Seq); s != nil && ctx.Err() == nil {
			c.Snapshots++
			if err := v.checkSnapshot(s); err != nil && !v.snapshotChanged(s) {
				c.addError(v, v.ref.file(snapshotName(s.Seq)), err)
			}
		}
	}
	verdict := v.Verdict()
	c.Recordings = append(c.Recordings, verdict)
	c.Sessions++
	c.Messages += verdict.Messages
	c.Missing += verdict.Missing
}

// checkMarks reads the marks of a file, and reports damaged unsequenced packets.
func (c *verifier) checkMarks(f *markFile) error {
	for {
		if _, err := f.next(); err == io.EOF {
			break
		} else if err != nil && !lostForGood(err) {
			return err
		}
	}
	if f.left > 0 {
		problem := fmt.Sprintf("%d unsequenced packets are damaged; only a copy of this file can replace them", f.left)
		c.Faults = append(c.Faults, f.view.fault(f.name, moldcast.Range{}, problem))
	}
	return nil
}

// snapshotChanged reports whether another process has removed or replaced s.
func (v *View) snapshotChanged(s *storedSnapshot) bool {
	err := v.readManifest()
	current, _ := v.snapshot(s.Seq)
	return err == nil && current != s
}

// listing is a manifest as it is on disk now.
type listing struct {
	chain
	hashes map[uint64]string // of the segments
}

func (c *verifier) checkManifest(v *View, loadErr error) listing {
	l, name := listing{hashes: map[uint64]string{}}, v.ref.file(manifestFile)
	entries, err := readChain[manifestEntry](c.archive.dir, name, &l.chain)
	for _, e := range entries {
		if e.Sealed != nil {
			l.hashes[e.Sealed.Number] = e.Sealed.SHA256
		} else if e.Acknowledged != "" {
			l.acknowledge(e.Acknowledged)
		}
	}
	if slices.ContainsFunc(entries, func(e manifestEntry) bool {
		return e.Hold != nil || e.Snapshot != nil || e.Removed != nil && c.archive.dir.missing(v.ref.file(segmentName(e.Removed.Number)))
	}) {
		c.changed = append(c.changed, v)
	}
	for _, s := range v.contents().segments {
		if s.origin != nil {
			l.hashes[s.Number] = s.SHA256
		}
	}
	if c.archive.catalog != nil {
		entries, _, _ := c.archive.AuditLog() // The error is reported by checkAudit.
		l.breaksOf(entries)                   // A repair acknowledges damage there too.
	}
	c.checkChain(v.fault(name, moldcast.Range{}, ""), l.breaks, cmp.Or(loadErr, err))
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	for _, n := range slices.Sorted(maps.Keys(v.manifest.unlisted)) {
		if v.manifest.segments[n] == nil {
			c.addError(v, v.ref.file(segmentName(n)), errors.New("the file is not in the manifest and has no valid seal of this recording; move it away"))
		}
	}
	return l
}

func (c *verifier) checkSegment(ctx context.Context, s *segment, listed listing) error {
	v, found := s.view, s.sealedFile
	var err error
	s.forget() // The cache would hide what the bucket holds now.
	found.SHA256, found.Size, err = hashFile(ctx, s.open)
	problem := "the file differs from its SHA-256 in the manifest"
	if err = s.explain(err); notExist(err) {
		problem = "the file is missing"
	} else if lostForGood(err) {
		problem = err.Error()
	} else if err != nil {
		return err
	} else if s.origin != nil && s.SHA256 == "" {
		problem = "its seal object is damaged"
	}
	faults := len(c.Faults)
	damaged, err := c.decodeSegment(ctx, s)
	if err != nil {
		return err
	}
	c.Segments++
	for _, r := range damaged {
		s.markDamaged(r)
		v.mu.Lock()
		for lost := range parts(&v.ledger.held, r, false) {
			c.Faults = append(c.Faults, v.fault(s.name(), lost, "they are damaged, and "+problem))
		}
		v.mu.Unlock()
	}
	switch want, isListed := listed.hashes[s.Number]; {
	case len(c.Faults) > faults:
	case s.Recording != v.ref.String():
		return fmt.Errorf("the segment was recorded as %s; give the directory that name again", s.Recording)
	case !isListed:
		c.addHarmless(v.fault(s.name(), moldcast.Range{}, "the file is not in the manifest"), manifestEntry{Sealed: &found}, false)
	case found.SHA256 != want:
		id := hashOf([]byte(want + found.SHA256))
		f := v.fault(s.name(), moldcast.Range{}, problem+"; every message has a copy that passes its checksum")
		c.addHarmless(f, manifestEntry{Acknowledged: id}, slices.Contains(listed.acknowledged, id))
	}
	return nil
}

// decodeSegment decodes every block and mark from disk. It returns the ranges of
// the manifest that it did not find.
func (c *verifier) decodeSegment(ctx context.Context, s *segment) (damaged []moldcast.Range, err error) {
	var decoded moldcast.Set
	rest := s.Size
	t, err := openTable(s.open, s.Magic)
	if err = s.explain(err); err != nil && !lostForGood(err) {
		return nil, err
	}
	if err == nil {
		defer t.close()
		var memory scratch
		for e := t.seek(0); e != nil; e = t.seek(e.Next) {
			pieces, err := t.pieces(*e, &memory)
			if err = cmp.Or(ctx.Err(), err); err != nil && !lostForGood(err) {
				return nil, err
			}
			for i := range pieces {
				decoded.Add(pieces[i].Range())
			}
			c.Blocks++
			c.meter.add(uint64(e.size))
			rest -= e.size
		}
	}
	c.meter.add(uint64(max(rest, 0)))
	for _, t := range s.Ranges {
		damaged = append(damaged, decoded.Missing(t.seqs())...)
	}
	return damaged, c.checkMarks(s.openMarks(t))
}

// checkJournals reports on the journals that may hold one of the recordings.
func (c *verifier) checkJournals(views []*View) {
	for _, j := range c.archive.openJournals() {
		t := j.table()
		if err := j.scanErr.Load(); err != nil {
			t.err = errors.Unwrap(*err)
		}
		switch {
		case t.err != nil && t.err != errStale:
			c.Faults = append(c.Faults, Fault{File: j.name(), Problem: t.err.Error()})
		case slices.ContainsFunc(views, func(v *View) bool { return t.holds(v.ref) }):
			c.Faults = append(c.Faults, j.faults()...)
			if t.intactSlots < 2 && !t.growing { // A power failure can cause this.
				c.Notes = append(c.Notes, Fault{File: j.name(), Problem: "one of its two headers is damaged or incomplete; the other is used"})
			}
		}
	}
}

// faults lists the damage that was found in a journal.
func (j *journal) faults() (faults []Fault) {
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	for _, r := range j.runs {
		r.view.mu.Lock()
		for _, h := range r.notes.Holes {
			if h.Reason == moldcast.Damaged {
				faults = append(faults, r.view.fault(j.name(), h.seqs(), "they are damaged in recording "+r.view.ref.String()))
			}
		}
		r.view.mu.Unlock()
	}
	for _, s := range j.damage {
		faults = append(faults, Fault{File: j.name(), Problem: fmt.Sprintf("bytes %d..%d are damaged", s.at, s.end-1)})
	}
	return faults
}

// Acknowledge is the last step of a repair. It records, in the manifest and in
// the audit log, the damage that costs no message, and returns it. Verify then
// lists exactly this damage as notes instead of faults.
func (a *Archive) Acknowledge(ctx context.Context, r Ref, by string) (acknowledged []Fault, err error) {
	c := verifier{archive: a}
	if err := c.run(ctx, []Ref{r}); err != nil || len(c.harmless) == 0 {
		return nil, err
	}
	v := a.view(r)
	err = v.change(func() error {
		for _, h := range c.harmless {
			err := a.Audit(AuditEntry{Event: AuditAcknowledged, Session: h.Session, By: by, File: h.File, Reason: h.Problem, SHA256: h.line.Acknowledged})
			if err == nil && h.File != auditFile {
				err = v.appendManifest(h.line)
			}
			if err != nil {
				return err
			}
			acknowledged = append(acknowledged, h.Fault)
		}
		return nil
	})
	return acknowledged, err
}
