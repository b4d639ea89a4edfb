package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file compares an archive with its signed statements; see package evidence. A statement lists ranges of messages with
// their hashes, and the statements form a chain. Whoever changes messages can also correct the manifest and the audit log, but
// needs the key to correct a statement. So each listed range is read and hashed again. It must still be there, unless it was
// pruned.
//
// A verifier is one verification of the archive. Its readChain leaves the statements in the field chain. A recordingCheck
// embeds the verifier, and collects the faults of one recording (k.view) in k.faults. A fault is settled if it was repaired or
// a user has accepted it, and it is then reported only as a note.

// Statements describes the chain of signed statements. Only an auditor can tell whether its
// key and its timestamp authority are the right ones.
type Statements struct {
	First    uint64    `json:"first"`
	Last     uint64    `json:"last"`
	Key      string    `json:"key"`              // the fingerprint in the last one
	Signed   time.Time `json:"signed"`           // of the last one
	Stamped  time.Time `json:"stamped,omitzero"` // of the last timestamp
	Messages uint64    `json:"messages"`         // that were read, and match their hashes

	Unstamped int `json:"unstamped"` // the statements after the last timestamp
}

// readChain reads the statements, and notes their faults. It must run before the recordings are loaded. Otherwise a statement
// that is signed meanwhile could list messages that the Views do not have yet.
func (c *verifier) readChain(ctx context.Context, refs []store.Ref) error {
	r := &c.report
	c.chain = &statement.Chain{}
	files, err := c.archive.Backend().Statements()
	if err != nil {
		r.Notes = append(r.Notes, store.Fault{File: disk.EvidenceDir, Problem: "the statements are not checked: " + err.Error()})
		return nil
	}
	c.chain, err = statement.Read(ctx, files, func(ref store.Ref) bool { return len(refs) == 0 || slices.Contains(refs, ref) })
	if err != nil {
		return fmt.Errorf("the statements cannot be read: %w", err)
	}
	differs, _ := c.chain.CompareWithLog(files) // The inventory reports an unreadable audit log.
	r.shared = c.chain.Faults                   // They belong to no single recording.
	if differs != 0 {                           // It is the number of a statement whose copy of the audit log differs.
		problem := fmt.Sprintf("it differs from its lines in %s; restore them with `moldtape repair`, or run `moldtape evidence sign` to record the change",
			statement.Path(differs, statement.AuditSuffix))
		r.shared = append(r.shared, store.Fault{File: disk.AuditFile, Problem: problem})
	}
	r.chainFaults = len(r.shared)
	r.describeChain(c.chain)
	return nil
}

func (r *Report) describeChain(chain *statement.Chain) {
	if len(chain.Links) == 0 {
		return
	}
	first, last := chain.Links[0], chain.Newest()
	r.Statements = &Statements{First: first.Number, Last: last.Number, Key: last.Key, Signed: last.Signed, Stamped: chain.NewestStamp()}
	note := func(number uint64, problem string) {
		r.Notes = append(r.Notes, store.Fault{File: statement.Path(number, statement.TextSuffix), Problem: problem})
	}
	if first.Number > 1 && !chain.IsBroken {
		note(first.Number, "a new chain begins here, and the earlier statements are not checked; `moldtape audit` has the reason")
	}
	for _, gap := range chain.Gaps() {
		note(gap.After.Number, gap.String())
	}
	previous := first
	for _, link := range chain.Links {
		if link.Key != previous.Key {
			note(link.Number, "the key has changed to "+link.Key)
		}
		if link.Log.IsRewritten {
			note(link.Number, "it records that the audit log was changed")
		}
		if link.AwaitsStamp {
			r.Statements.Unstamped++
		}
		previous = link
	}
}

// findVanished finds the recordings that a statement lists, and of which the archive has no trace. hidden has the sessions that
// exist but were not loaded; its keys have no take.
func (c *verifier) findVanished(hidden map[store.Ref]bool) error {
	if len(c.chain.Recordings) == 0 {
		return nil
	}
	present, err := c.archive.Refs("")
	if err != nil {
		return err
	}
	isHidden := func(r store.Ref) bool { return hidden[store.Ref{Channel: r.Channel, Session: r.Session}] }
	for _, ref := range slices.DeleteFunc(c.chain.Absent(present), isHidden) {
		recording := c.chain.Recordings[ref]
		problem := fmt.Sprintf("it lists %v, which has vanished without a prune; `moldtape restore` takes it from a backup or the bucket", ref)
		file := statement.Path(recording.Mentioned, statement.TextSuffix)
		c.report.vanished = append(c.report.vanished, store.NewFault(ref, file, recording.Named.Bounds(), problem))
	}
	return nil
}

// countVanished adds a fault for each recording that only the statements still have. No name can select such a recording, so it
// must count for each report on a whole day or a whole archive.
func (r *Report) countVanished() {
	r.shared = slices.Concat(r.shared, r.vanished)
	r.vanished = nil
	r.sum()
}

// checkListed compares the recording with the hashes in the statements.
func (k *recordingCheck) checkListed(ctx context.Context) error {
	recording := k.chain.Recordings[k.view.Ref()]
	if recording == nil {
		return nil
	}
	available := AvailabilityOf(k.view)
	info := k.view.Info()
	for _, want := range recording.Stored {
		switch fate := available.FateOf(want); fate {
		case statement.Pruned: // Retention has deleted it on purpose.
		case statement.Vanished:
			if !available.holes.Overlaps(want.Range) { // A hole (a known missing range) already fails the recording.
				k.addListed(want, listedVanished, nil)
			}
		default:
			if err := k.checkHashes(ctx, want, fate); err != nil {
				return err
			}
			k.meter.Add(bytesOf(info, want.Range.Len()))
		}
	}
	// A statement also names the messages that were still in a journal, without a hash. These must at least exist.
	for _, lost := range available.Forgotten(recording.Unhashed()) {
		named := statement.Stored{Range: lost, Statement: recording.LastUnlisted}
		k.addListed(named, namedVanished, nil)
	}
	return nil
}

// checkHashes reads a listed range, and compares its messages and their arrival times with the statement.
func (k *recordingCheck) checkHashes(ctx context.Context, want statement.Stored, fate statement.Kind) error {
	got, err := compare.DigestOf(ctx, k.view, want.Range)
	switch {
	case ctx.Err() != nil || errors.Is(err, store.ErrUnavailable):
		return err
	case err != nil:
		k.faults = append(k.faults, k.listedFault(want, "they cannot be read: "+err.Error()))
	case got.Range != want.Range: // They were pruned or damaged meanwhile, which the View shows.
	case got.Hash != want.Messages:
		k.addListed(want, otherMessages, got.Hash[:])
	case got.Times == want.Times:
		k.report.Statements.Messages += got.Range.Len()
	case fate == statement.Replaced:
		k.report.Statements.Messages += got.Range.Len()
		const isSettled = true // so it is only a note
		k.add(k.listedFault(want, "they match the statement, but a repair has replaced some of their times"), isSettled)
	default:
		k.addListed(want, otherTimes, got.Times[:])
	}
	return nil
}

func (k *recordingCheck) listedFault(want statement.Stored, problem string) store.Fault {
	return k.fault(statement.Path(want.Statement, statement.TextSuffix), problem).At(want.Range)
}

// addListed adds a difference from a statement, with the hash that was found. No repair can settle such a fault, so a user
// must accept it. The hash is part of the fault's ID, so that acceptance ends when the hash changes again.
func (k *recordingCheck) addListed(want statement.Stored, kind verdict.Kind, found []byte) {
	f := k.listedFault(want, listedTerms[kind].problem)
	f.Kind = kind
	f.Remedy = verdict.AcceptOnly
	f.ID = listedID(f, found)
	k.add(f, k.sealed.Settled.Has(f.ID))
}

// An Availability says which messages of a recording were held, pruned or in a hole at one moment. It tells what has become of
// the ranges that a statement lists.
type Availability struct {
	held, pruned, holes moldcast.Set               // held means stored and readable
	files               ledger.Places[*store.File] // finds the segments that have a message
}

// AvailabilityOf returns the current Availability of a View. A nil View has no messages.
func AvailabilityOf(v *store.View) (a Availability) {
	if v == nil {
		return a
	}
	// held is read before pruned, so that a range that is pruned meanwhile is in at least one of the two.
	a.held = moldcast.SetOf(v.Coverage())
	a.pruned = moldcast.SetOf(v.Pruned())
	for _, hole := range v.Holes() {
		a.holes.Add(hole.Range)
	}
	var files []*store.File
	for _, f := range v.Segments() {
		files = append(files, &f)
	}
	a.files = ledger.NewPlaces(files, func(f *store.File) []ledger.TimedRange { return f.Ranges })
	return a
}

// FateOf says what has become of a listed range. It has Vanished if some of its messages are neither held nor pruned. Otherwise
// it was Pruned, or a later segment has Replaced some of its messages. If it is unchanged, the result is "".
func (a *Availability) FateOf(listed statement.Stored) (fate statement.Kind) {
	for _, absent := range a.held.Missing(listed.Range) {
		if len(a.pruned.Missing(absent)) > 0 {
			return statement.Vanished
		}
		fate = statement.Pruned
	}
	for _, place := range a.files.Near(listed.Range) {
		isLaterCopy := place.File.Number > listed.Segment && !place.Seqs().Intersect(listed.Range).Empty()
		if fate == "" && isLaterCopy {
			fate = statement.Replaced
		}
	}
	return fate
}

// Forgotten returns the parts of some ranges that are not held, not pruned, and not in a hole.
func (a *Availability) Forgotten(ranges []moldcast.Range) (forgotten []moldcast.Range) {
	kept := ledger.Onward(a.pruned.Bounds().Next) // all numbers above the pruned ones; a prune also ends the holes below it
	for _, r := range ranges {
		absent := a.held.Missing(r.Intersect(kept))
		forgotten = append(forgotten, a.holes.Missing(absent...)...)
	}
	return forgotten
}
