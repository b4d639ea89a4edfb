// Package evidence gives an auditor a proof that needs no moldtape. [Sign] adds a signed and
// timestamped statement to a hash chain, and [Export] writes a folder that OpenSSH, OpenSSL
// and coreutils can check. Package statement has the format.
//
// The operator has the key, but cannot get an old timestamp. So a chain with one timestamp
// a day cannot be written again later. The model is the digest files of AWS CloudTrail.
package evidence

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/verify"
)

// Errors of Sign and Export.
var (
	ErrRunning = errors.New("another `moldtape evidence sign` is running; wait for its end")
	ErrBroken  = errors.New("the chain of statements is broken")
)

// SignOptions configure Sign. Only the key is required.
type SignOptions struct {
	Key Key
	TSA *TSA
	By  string // the user, for the audit log

	// NewChain, unless it is "", gives up the earlier statements, so that everything is listed again. It is the user's reason.
	NewChain string

	Progress func(store.Progress) // in messages
}

// Signed describes a new statement.
type Signed struct {
	Statement  uint64    `json:"statement"`
	File       string    `json:"file"` // relative to the archive
	SHA256     string    `json:"sha256"`
	Key        string    `json:"key"`
	Signed     time.Time `json:"signed"`
	Stamped    time.Time `json:"stamped,omitzero"`
	Recordings []Stated  `json:"recordings"` // those that have changed

	Days []*verify.Day `json:"days,omitempty"` // the trading hours whose verdict is new

	// Problems need a person, although the statement was written. Notes are only for information.
	Problems []string `json:"problems"`
	Notes    []string `json:"notes"`
}

// Stated is what a statement says about one recording.
type Stated struct {
	Session  string        `json:"session"`
	Verdict  store.Verdict `json:"verdict"`
	Messages uint64        `json:"messages"` // that it lists
	Unlisted uint64        `json:"unlisted"` // messages that are not sealed yet
	Pruned   uint64        `json:"pruned"`
}

// Sign writes the next statement of an archive in a directory. It lists the sealed messages
// that no statement has listed, and reads only those. Then it stamps each statement that
// lacks a timestamp. It may run beside a capture.
//
// The result is nil if no statement was written. After a crash at any point, the next call
// continues the chain.
func Sign(ctx context.Context, a *store.Archive, o SignOptions) (*Signed, error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, err
	}
	lock, err := dir.Claim(disk.EvidenceDir)
	if err == store.ErrLocked {
		return nil, fmt.Errorf("%s: %w", dir.Root, ErrRunning)
	}
	if err != nil {
		return nil, err
	}
	defer lock.Release()
	s := &signer{SignOptions: o, archive: a, dir: dir, meter: background.Meter{Report: o.Progress}}
	s.result = Signed{Key: o.Key.Fingerprint(), Recordings: []Stated{}, Problems: []string{}, Notes: []string{}}
	if err := s.prepare(ctx); err != nil {
		return nil, err
	}
	if err := s.commit(); err != nil {
		return nil, err
	}
	s.rememberUnchanged()
	s.stampAll(ctx)
	return &s.result, ctx.Err()
}

// A signer is one call of Sign.
type signer struct {
	SignOptions
	archive    *store.Archive
	recordings store.Recordings
	dir        disk.Dir
	meter      background.Meter

	chain  *statement.Chain    // the earlier statements; each is one of its Links
	next   statement.Statement // the statement that is being written
	result Signed

	// These are set by loadChanged.
	sources   map[store.Ref]string // of the recordings that need no account
	isSkipped map[store.Ref]bool   // it is unchanged since the last run, so it need not be loaded
}

func (s *signer) problemf(format string, args ...any) {
	s.result.Problems = append(s.result.Problems, fmt.Sprintf(format, args...))
}

func (s *signer) notef(format string, args ...any) {
	s.result.Notes = slices.Compact(append(s.result.Notes, fmt.Sprintf(format, args...))) // Many channels may share a note.
}

// prepare fills the next statement.
func (s *signer) prepare(ctx context.Context) error {
	id, err := identity.Read(s.dir)
	if err != nil {
		return fmt.Errorf("%s: %w", s.dir.Path(disk.IdentityFile), err)
	}
	log, err := s.dir.OpenReadWrite(disk.AuditFile) // A deleted log then compares as an empty one.
	if err != nil {
		return err
	}
	defer log.Close()
	if err := s.continueChain(ctx); err != nil {
		return err
	}
	s.next.ID = hex.EncodeToString(id.ID)
	s.next.Node = s.archive.Options().Node
	s.next.Key = s.result.Key
	if err := s.loadChanged(); err != nil {
		return err
	}
	if err := s.copyLog(log); err != nil {
		return err
	}
	if err := s.addAccounts(ctx); err != nil {
		return err
	}
	if err := s.addHours(ctx); err != nil {
		s.problemf("the trading hours are left out of this statement: %v", err)
		s.next.Hours = nil // So the next run sees that none were judged, and repeats the corrections.
		clear(s.sources)   // It must also load the recordings that were not judged.
	}
	return ctx.Err()
}

// continueChain reads the chain, and gives the next statement its number, the hash of its predecessor, and the offset at which its
// part of the audit log begins.
func (s *signer) continueChain(ctx context.Context) (err error) {
	needsDetails := func(store.Ref) bool { return true }
	s.chain, err = statement.Read(ctx, s.dir, needsDetails)
	if err != nil {
		return err
	}
	// changedPart is the number of the first statement whose part of the audit log has changed, or 0.
	changedPart, err := s.chain.CompareWithLog(s.dir)
	if err != nil {
		return err
	}
	s.next.Number = s.chain.Last + 1
	if s.NewChain != "" {
		s.chain.Restart()
		return s.archive.Audit(store.AuditEntry{Event: history.AuditNewChain, By: s.By, Reason: s.NewChain})
	}
	if s.chain.IsBroken { // Nobody knows what is listed already. Lesser faults are only reported.
		return brokenError(s.chain)
	}
	for _, f := range s.chain.Faults {
		s.problemf("%v", f)
	}
	newest := s.chain.Newest()
	s.next.Previous = newest.Hash
	s.next.Log.From = newest.Log.To
	if changedPart != 0 { // The new statement declares that, and covers the log from its beginning.
		s.next.Log = statement.LogPart{IsRewritten: true}
		s.problemf("%s differs from its lines in %s; the new statement records that", disk.AuditFile, statement.Path(changedPart, statement.AuditSuffix))
	}
	if newest.Key != "" && newest.Key != s.result.Key {
		s.notef("statement %d has another key, %s; an auditor needs both public keys", newest.Number, newest.Key)
	}
	return nil
}

func brokenError(c *statement.Chain) error { return fmt.Errorf("%w: %v", ErrBroken, c.Faults[0]) }

// copyLog copies the lines that the audit log has gained since the last statement into a file beside the next one. The
// statement has their hash, so a later change of the log shows.
func (s *signer) copyLog(log io.ReaderAt) error {
	part := &s.next.Log
	end, err := history.End(s.dir, disk.AuditFile)
	if err != nil {
		return err
	}
	// A power failure must not take away a line that is signed.
	if err := s.dir.Sync(disk.AuditFile); err != nil {
		return err
	}
	part.To = max(part.From, end)
	sum := sha256.New()
	lines := io.TeeReader(io.NewSectionReader(log, part.From, part.To-part.From), sum)
	err = s.dir.WriteFile(statement.Path(s.next.Number, statement.AuditSuffix), lines)
	part.Hash = statement.Hash(sum.Sum(nil))
	return err
}

// commit signs and writes the statement. It writes the signature before the text. Otherwise a crash could leave an unsigned
// text, and a later run would have to sign what it has only found on the disk.
func (s *signer) commit() error {
	r := &s.result
	s.next.Signed = s.archive.Now().UTC().Truncate(time.Second)
	text := s.next.Encode()
	link := statement.Link{Number: s.next.Number, Hash: sha256.Sum256(text), AwaitsStamp: true}
	signature, err := statement.Sign(s.Key.signer, text)
	if err != nil {
		return err
	}
	if err := s.dir.WriteFile(statement.Path(link.Number, statement.SignatureSuffix), bytes.NewReader(signature)); err != nil {
		return err
	}
	r.File = statement.Path(link.Number, statement.TextSuffix)
	if err := s.dir.WriteFile(r.File, bytes.NewReader(text)); err != nil {
		return err
	}
	s.chain.Links = append(s.chain.Links, link)
	r.Statement = link.Number
	r.SHA256 = hex.EncodeToString(link.Hash[:])
	r.Signed = s.next.Signed
	if err := s.archive.Audit(store.AuditEntry{Event: history.AuditStatement, By: s.By, File: r.File, SHA256: r.SHA256}); err != nil {
		s.problemf("the audit log lacks the new statement: %v", err)
	}
	return nil
}

// stampAll stamps the statements in order, up to the first failure.
func (s *signer) stampAll(ctx context.Context) {
	if s.TSA == nil && !s.chain.NewestStamp().IsZero() {
		s.problemf("the statement has no timestamp, although earlier ones have; run the command again with --tsa")
		return
	}
	if s.TSA == nil {
		s.notef("the statement has no timestamp, so whoever has the key can write it again; name a timestamp authority with --tsa")
		return
	}
	knownGaps := len(s.chain.Gaps()) // A gap is a pause between two timestamps that is too long for an auditor.
	for i, link := range s.chain.Links {
		if !link.AwaitsStamp {
			continue
		}
		answer, stamped, err := s.TSA.stamp(ctx, link.Hash)
		if err == nil {
			err = s.dir.WriteFile(statement.Path(link.Number, statement.StampSuffix), bytes.NewReader(answer))
		}
		if err != nil {
			s.problemf("statement %d has no timestamp: %v; the statement stays, and the next run stamps it", link.Number, err)
			break
		}
		s.noteOddities(link.Number, stamped)
		s.chain.Links[i].Stamped = stamped.Time
		s.chain.Links[i].Issuer = stamped.Issuer
	}
	s.result.Stamped = s.chain.Newest().Stamped
	if gaps := s.chain.Gaps(); len(gaps) > knownGaps {
		s.notef("%v", gaps[len(gaps)-1])
	}
}

// noteOddities names what may keep an auditor from accepting a new timestamp. This host does not
// know the auditor's certificate, and its own clock may be the wrong one.
func (s *signer) noteOddities(number uint64, stamp statement.Stamp) {
	const maxOffset = 10 * time.Minute
	advice := fmt.Sprintf("if that is a mistake, delete %s, and sign again", s.dir.Path(statement.Path(number, statement.StampSuffix)))
	if offset := stamp.Time.Sub(s.archive.Now()).Abs(); offset > maxOffset {
		s.notef("the authority's time differs from this host's by %v; %s", offset.Round(time.Minute), advice)
	}
	if before := s.chain.NewestStamped().Issuer; before != "" && before != stamp.Issuer {
		s.notef("the authority's certificate has a new issuer, %s, so an auditor may need another root; %s", stamp.Issuer, advice)
	}
}
