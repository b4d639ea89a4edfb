package store

import (
	"context"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file reads a whole file of a recording to find damage, for a verification. An ordinary read checks only the blocks
// that it needs, and may be answered from a cache. A check avoids the caches, and then corrects the View in both directions:
// damaged messages become holes, and those of a restored file become readable again.
//
// A File is either a storedSegment, which is sealed, or a run, which is the recording's part of a journal that is not sealed yet.
// The View is the recording as its readers see it. s.Ranges lists the messages that a segment should have, and st.ledger.Held
// those that any file of the recording has intact.

// Checked is what File.Check has found in a file.
type Checked struct {
	SHA256 string // of a segment as it is now
	Size   int64
	Lost   error // set if a segment is missing, or the disk cannot read all of it
	Blocks int   // the number of blocks that were decoded, or tried

	// Damaged lists the messages of a segment that are damaged, and that no other file holds intact. Damage in a journal is
	// shared by its recordings, so View.JournalFaults reports it.
	Damaged         []moldcast.Range
	DamagedControls uint64 // the number of unsequenced packets that cannot be read
}

// Unreadable returns the Fault for messages of a file that fail their checksum.
func Unreadable(f File, r moldcast.Range, problem string) Fault {
	fault := NewFault(f.View.ref, f.Name, r, problem)
	fault.Unreadable = true
	return fault
}

// Check decodes all messages and control packets of a file, without a cache. Damage becomes holes,
// and is no error. The error is ErrStale if the file was sealed or pruned meanwhile.
func (f File) Check(ctx context.Context, m *background.Meter) (Checked, error) {
	if f.State == InJournal {
		return f.run.check(ctx, m)
	}
	return f.segment.check(ctx, m)
}

// check reads the part of a journal that belongs to one recording. Reading marks the damage, so the packets are not needed.
func (r *run) check(ctx context.Context, m *background.Meter) (c Checked, err error) {
	defer func() { m.Add(uint64(r.file().Size)) }()
	if err := r.each(ctx, func([]moldcast.Piece) error { return nil }); err != nil {
		return c, err
	}
	c.DamagedControls, err = r.openControls().CountDamaged()
	return c, err
}

// check decodes a segment, and compares the result with the ranges that its seal lists.
func (s *storedSegment) check(ctx context.Context, m *background.Meter) (Checked, error) {
	c, decoded, err := s.hashAndDecode(ctx, m)
	if err != nil {
		return c, err
	}
	s.view.env.tables.Remove(s) // The file may have been restored, so later reads must open it again.
	s.view.locked(func(st *viewState) {
		for _, intact := range decoded.Ranges() {
			st.markIntact(s, intact)
		}
		for _, t := range s.Ranges {
			for _, damaged := range decoded.Missing(t.Seqs()) {
				st.markDamaged(s, damaged)
				c.Damaged = append(c.Damaged, st.ledger.Held.Missing(damaged)...)
			}
		}
	})
	s.noteRead() // The known damage is now that of the present file.
	return c, nil
}

// hashAndDecode reads the file twice, for its SHA-256 and for its messages. It returns the messages that are intact. A failure
// that may pass, such as that of a bucket, is an error and no damage. Only disk.LostForGood, which means a missing file or an
// I/O error of the disk, is damage.
func (s *storedSegment) hashAndDecode(ctx context.Context, m *background.Meter) (c Checked, decoded moldcast.Set, err error) {
	s.uncacheUpload() // A cache would hide what the uploaded copy holds now.
	var hashing sync.WaitGroup
	hash := func() {
		c.SHA256, c.Size, c.Lost = disk.HashFile(ctx, s.open)
		c.Lost = s.ruleOutFalseDamage(c.Lost) // A file that was pruned meanwhile is not lost.
	}
	// A download must not run twice at once, and a job beside a capture stays on its thread.
	mayHashInParallel := s.file().Upload == nil && s.view.env.workers() > 1
	if mayHashInParallel {
		hashing.Go(hash)
	} else {
		hash()
	}
	decoded, err = s.decode(ctx, &c, m)
	hashing.Wait()
	if c.Lost != nil && !disk.LostForGood(c.Lost) {
		return c, decoded, c.Lost
	}
	return c, decoded, err
}

// decode returns the intact messages of the segment. It counts blocks and damaged control packets in c.
func (s *storedSegment) decode(ctx context.Context, c *Checked, m *background.Meter) (decoded moldcast.Set, err error) {
	unread := s.Size // the bytes that the meter of progress has not counted yet
	t, err := segment.Open(s.open, s.Magic)
	if err = s.ruleOutFalseDamage(err); err != nil && !disk.LostForGood(err) {
		return decoded, err
	}
	if t != nil { // If the file is lost, no message is decoded.
		defer t.Close()
		reader := segment.Reader{Workers: s.view.env.workers(), Reuse: true}
		for e := t.Seek(0); e != nil; e = t.Seek(e.Next) {
			pieces, err := reader.Pieces(t, e)
			if ctx.Err() != nil {
				return decoded, ctx.Err()
			}
			if err != nil && !disk.LostForGood(err) {
				return decoded, err
			}
			record.AddRanges(&decoded, pieces)
			c.Blocks++
			m.Add(uint64(e.Size))
			unread -= e.Size
		}
	}
	m.Add(uint64(max(unread, 0)))
	c.DamagedControls, err = s.openControls(t).CountDamaged()
	return decoded, err
}
