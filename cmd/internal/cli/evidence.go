package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/evidence"
)

func (e *env) evidenceCommand() command {
	return command{
		use:   "evidence",
		short: "Sign a daily statement, and export a proof that an auditor checks without moldtape.",
		example: "moldtape evidence sign --key key --tsa https://tsa.example.net\n" +
			"moldtape evidence export 2026-12-23 -o for-the-auditor",
		sub: []command{e.evidenceSignCommand(), e.evidenceExportCommand()},
	}
}

func (e *env) evidenceSignCommand() command {
	var f struct {
		NewChain string `name:"new-chain" arg:"REASON" help:"Give up the earlier statements, if one is lost, and list everything again."`
	}
	return command{
		use:    "sign",
		writes: true,
		short:  "Add a signed and timestamped statement with the hashes of the new messages.",
		long: `Run it once a day, also on days without data. It may run beside a capture, and lists what is sealed.
The exit code is 1 if the timestamp or the upload fails, or if listed messages have vanished.
The statement then stays, and the next run stamps and uploads it.`,
		example: "moldtape evidence sign --key key --tsa https://tsa.example.net\nmoldtape evidence sign --config /etc/moldtape/moldtape.yaml",
		groups:  []string{"Flags: key=evidence_key tsa=evidence_tsa new-chain"},
		flags:   &f,
		run: func(ctx context.Context, _ []string) error {
			if e.cfg.EvidenceKey == "" {
				return usagef("--key is required, or the key evidence_key: want the file of a private key from `ssh-keygen -t ed25519`")
			}
			if len(f.NewChain) > store.MaxReason {
				return usagef("--new-chain: want a text of 1 to %d bytes", store.MaxReason)
			}
			key, err := evidence.ReadKey(e.cfg.EvidenceKey)
			if err != nil {
				return err
			}
			return e.sign(ctx, evidence.SignOptions{Key: key, TSA: e.cfg.EvidenceTSA.TSA(), By: who(), NewChain: f.NewChain})
		},
	}
}

func (e *env) sign(ctx context.Context, o evidence.SignOptions) error {
	a, err := e.openExisting()
	if err != nil {
		return err
	}
	defer a.Close()
	sealErr := e.seal(ctx, a)     // A capture that was stopped leaves its journal.
	_ = bucket.ShowPrunes(ctx, a) // An outage must not cost the statement, and the upload reports it.
	var end func()
	o.Progress, end = e.messageProgress("sign")
	signed, err := evidence.Sign(ctx, a, o)
	end()
	if signed == nil {
		return fmt.Errorf("no statement was written: %w", err)
	}
	if sealErr != nil {
		signed.Problems = append(signed.Problems, sealErr.Error())
	}
	if err := bucket.Upload(ctx, a, nil); err != nil && ctx.Err() == nil {
		signed.Problems = append(signed.Problems, fmt.Sprintf("the upload has failed: %v; the next capture or run repeats it", err))
	}
	if err := e.printResult(signed, func(w io.Writer) { e.printSigned(w, signed) }); err != nil {
		return err
	}
	return e.reportProblems(ctx, signed.Notes, signed.Problems)
}

// openExisting is openBatch for a command that must not create an archive.
func (e *env) openExisting() (*store.Archive, error) {
	dir, err := e.cfg.LocalDir()
	if err != nil {
		return nil, err
	}
	existing, err := store.Open(dir, store.Options{})
	if err != nil && e.cfg.InBucket() {
		return nil, fmt.Errorf("this user has recorded nothing for %s on this host, and only a node signs its statements: %w", e.cfg.ArchiveName(), err)
	}
	if err != nil {
		return nil, err
	}
	if err := existing.Close(); err != nil {
		return nil, err
	}
	return e.openBatch()
}

func (e *env) printSigned(w io.Writer, s *evidence.Signed) {
	printStated(w, s.Recordings, "new message")
	stamp := "not stamped"
	if !s.Stamped.IsZero() {
		stamp = fmt.Sprintf("stamped %s (%v)", e.zone.Time(&s.Stamped), e.zone)
	}
	term.Fprintf(w, "statement %d: %s, %s, SHA-256 %s\n", s.Statement, s.File, stamp, s.SHA256)
}

func printStated(w io.Writer, recordings []evidence.Stated, noun string) {
	for _, r := range recordings {
		parts := []string{term.Count(r.Messages, noun)}
		if r.Pruned > 0 {
			parts = append(parts, term.Comma(r.Pruned)+" pruned")
		}
		if r.Unlisted > 0 {
			parts = append(parts, term.Count(r.Unlisted, "message")+" left for a later statement")
		}
		term.Fprintf(w, "%s: %s: %s\n", r.Session, r.Verdict, strings.Join(parts, "; "))
	}
}

// reportProblems prints notes and problems on stderr. A problem gives exit code 1.
func (e *env) reportProblems(ctx context.Context, notes, problems []string) error {
	for _, note := range notes {
		e.notef("note: %s", note)
	}
	for _, problem := range problems {
		e.notef("moldtape: %s", problem)
	}
	if ctx.Err() == nil && len(problems) > 0 {
		return errReported
	}
	return ctx.Err()
}
