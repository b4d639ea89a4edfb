package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/snapshot"
)

// This file copies the files of each recording (segments, snapshots and the manifest that lists them), and the signed
// statements. A backup must not spread damage. So each file is checked before it is copied, and a damaged one only becomes a
// fault in the report. The copy then keeps the good form that it may have from an earlier backup.
//
// A job is one backup. It reads the directory j.from, the original, and j.to is the copy. j.to.add only stages a file, and the
// caller commits all of them at once. r.sealed describes the files of a recording as they were at one moment. Damage goes into
// j.report.Faults and the job continues, while a returned error ends the attempt.

func (j *job) addFault(r recording, file, problem string) {
	j.report.Faults = append(j.report.Faults, store.NewFault(r.view.Ref(), file, moldcast.Range{}, problem))
}

func (j *job) copyRecording(ctx context.Context, r recording) error {
	// These faults are known already: differences from the audit log, and the damage that a verification has found.
	j.report.Faults = append(j.report.Faults, slices.Concat(r.sealed.Differences, r.sealed.Found)...)
	for _, f := range r.sealed.Files {
		if err := j.copySegment(ctx, r, f); err != nil {
			return err
		}
	}
	name := r.view.Ref().File(disk.ManifestFile)
	if err := r.sealed.Err; err != nil { // The manifest is damaged or unreadable.
		j.addFault(r, name, err.Error())
		return nil
	}
	for _, s := range r.sealed.Snapshots {
		if err := j.copySnapshot(ctx, r, s); err != nil {
			return err
		}
	}
	return j.copyManifest(ctx, r, name)
}

// copySegment copies a segment that the copy lacks, and never replaces one. It copies a damaged file only if that damage is
// settled: a repair has stored the messages again, or a person has accepted their loss.
func (j *job) copySegment(ctx context.Context, r recording, f store.File) error {
	switch {
	case f.State == store.Moved && j.from.Missing(f.Name):
		// It was moved to the bucket. If the original is itself a backup, it may still have the file, which is then copied.
		j.report.InBucket++
		return nil
	case f.State == store.Pruned, j.to.has(f.Name):
		return nil
	}
	// The original is read first, so that an error of the other disk does not pass for its damage.
	sum, _, err := disk.HashFile(ctx, f.Open)
	isLost := disk.LostForGood(err)
	switch {
	case err != nil && !isLost:
		return err
	case sum != f.Hash && !r.sealed.Settled.Has(inventory.ChangeID(f.Hash, sum)):
		j.addFault(r, f.Name, "the file is missing or damaged, and the copy lacks it")
		return nil
	case isLost:
		return nil // The loss is settled, and there is nothing to copy.
	}
	return j.copyChecked(ctx, f.Name, f.Open)
}

// copyChecked copies a file that was intact just now, and that a prune may have deleted since.
func (j *job) copyChecked(ctx context.Context, name string, open disk.Opener) error {
	f, err := open()
	if err != nil {
		return errChanged // The next attempt finds the reason.
	}
	defer f.Close()
	return j.to.add(ctx, name, contentAt(f))
}

// copySnapshot copies a snapshot unless the copy has it. A snapshot that was stored again begins with another random magic,
// and then replaces the file of the copy.
func (j *job) copySnapshot(ctx context.Context, r recording, s *history.Snapshot) error {
	if s == nil { // It was removed.
		return nil
	}
	name := r.view.Ref().File(disk.SnapshotName(s.Seq))
	magic := binary.BigEndian.AppendUint32(nil, uint32(s.Magic))
	if first, _ := j.to.dir.ReadFile(name, int64(len(magic))); bytes.Equal(first, magic) {
		return nil
	}
	if err := snapshot.Check(r.view, s.Seq); err != nil {
		j.addFault(r, name, err.Error())
		return nil
	}
	return j.copyChecked(ctx, name, j.from.Opener(name))
}

// copyManifest copies the manifest, unless that of the copy has all its lines. Any further lines there are the findings of a
// verification of the copy.
func (j *job) copyManifest(ctx context.Context, r recording, name string) error {
	lines := linesOf(j.from, name, r.sealed.ManifestSize)
	isCurrent, err := startsWith(ctx, fileOf(j.to.dir, name), lines)
	if err != nil || isCurrent {
		return err
	}
	if err := j.keepOtherLines(ctx, name, lines); err != nil {
		return err
	}
	if err := j.to.add(ctx, name, lines); err != nil {
		return err
	}
	return j.to.appendTo(name, j.corrections(r), j.archive.Now().UTC())
}

// corrections returns lines that cancel what the manifest says of the original, but what is not true of the copy.
func (j *job) corrections(r recording) (lines []history.Entry) {
	if len(r.sealed.Found) > 0 {
		// The damage that was found in the original would turn good files of the copy into holes. An empty list cancels it.
		lines = append(lines, history.Entry{Found: &history.Found{}})
	}
	for _, f := range r.sealed.Files {
		if f.State == store.Moved && j.to.added[f.Name] { // The manifest says "only in the bucket", but the copy gets the file.
			local := *f.Upload
			local.Moved = false
			lines = append(lines, history.Entry{Uploaded: &local})
		}
	}
	return lines
}

// keepOtherLines saves the copy's manifest under another name if the new one does not begin with its lines. That happens, for
// example, after the repair of a deleted folder.
func (j *job) keepOtherLines(ctx context.Context, name string, lines content) error {
	old := fileOf(j.to.dir, name)
	continues, err := startsWith(ctx, lines, old)
	if err != nil || continues {
		return err
	}
	sum, _, err := old.hash(ctx, math.MaxInt64)
	if err != nil {
		return err
	}
	return j.to.add(ctx, fmt.Sprintf("%s.%.8s.old", name, sum), old)
}

// copyStatements leaves out all files of a statement with a fault, because a changed text shows as a wrong signature.
func (j *job) copyStatements(ctx context.Context, numbers []uint64) error {
	chain, err := readChain(ctx, j.from)
	if err != nil {
		return err
	}
	j.report.Faults = append(j.report.Faults, chain.Faults...)
	for _, number := range numbers {
		isDamaged := hasFault(chain, number)
		for _, suffix := range statement.Suffixes {
			name := statement.Path(number, suffix)
			if isDamaged || j.to.has(name) || j.from.Missing(name) {
				continue
			}
			if err := j.to.add(ctx, name, contentOf(j.from.Opener(name))); err != nil {
				return err
			}
		}
	}
	return nil
}

// readChain checks the statements, and finds those that only the audit log has.
func readChain(ctx context.Context, files disk.Reader) (*statement.Chain, error) {
	chain, err := statement.Read(ctx, files, noRecording)
	if err != nil {
		return nil, err
	}
	_, err = chain.CompareWithLog(files)
	return chain, err
}

// noRecording tells statement.Read that only the chain is wanted, and not what it says about any recording.
func noRecording(store.Ref) bool { return false }

// hasFault reports whether any file of the statement with that number has a fault.
func hasFault(chain *statement.Chain, number uint64) bool {
	return slices.ContainsFunc(chain.Faults, func(f store.Fault) bool { return strings.HasPrefix(f.File, statement.Path(number, ".")) })
}
