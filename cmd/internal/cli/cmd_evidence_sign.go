package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/evidence"
)

func newEvidenceSignCommand(e *env) command {
	var f struct {
		NewChain reasonText `name:"new-chain" arg:"REASON" help:"Give up the earlier statements, if one is lost, and list everything again."`
	}
	return command{
		use:    "sign",
		writes: true,
		short:  "Add a signed and timestamped statement with the hashes of the new messages.",
		long: `Run it once a day, also on days without data. A running capture first seals its journal.
The exit code is 1 if the timestamp or the upload fails, or if listed messages have vanished.
The statement then stays, and the next run stamps and uploads it.`,
		example: "moldtape evidence sign --key key --tsa https://tsa.example.net\nmoldtape evidence sign --config /etc/moldtape/moldtape.yaml",
		groups:  []string{"Flags: key=evidence_key tsa=evidence_tsa new-chain"},
		flags:   &f,
		run: func(ctx context.Context, _ []string) error {
			if e.cfg.EvidenceKey == "" {
				return usagef("--key is required, or the key evidence_key: want the file of a private key from `ssh-keygen -t ed25519`")
			}
			key, err := evidence.ReadKey(e.cfg.EvidenceKey)
			if err != nil {
				return err
			}
			return runSign(ctx, e, evidence.SignOptions{Key: key, TSA: e.cfg.EvidenceTSA.TSA(), By: who(), NewChain: string(f.NewChain)})
		},
	}
}

// runSign adds a statement: a signed list of the hashes of the messages since the previous one. A statement lists only
// sealed messages, which are those that were compressed from a journal into segments, so the journals are sealed first.
// A failed seal or upload does not prevent the statement, and is reported as a problem.
func runSign(ctx context.Context, e *env, o evidence.SignOptions) error {
	a, err := e.openExisting()
	if err != nil {
		return err
	}
	defer a.Close()
	if err := remote.Seal(ctx, a); err != nil { // This asks a running capture to seal.
		e.log.Warn("a capture has not sealed its journal, so the next statement lists those messages", "err", err)
	}
	sealErr := e.seal(ctx, a) // This seals what a stopped capture has left.
	// The statement must know which segments were pruned in the bucket. If the bucket is unreachable, the upload below reports
	// it.
	_ = bucket.ShowPrunes(ctx, a)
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
	if err := bucket.Upload(ctx, a, nil); err != nil && ctx.Err() == nil { // Without a configured bucket, this does nothing.
		signed.Problems = append(signed.Problems, fmt.Sprintf("the upload has failed: %v; the next capture or run repeats it", err))
	}
	_ = e.printResult(signed, func(w io.Writer) { printSigned(w, e.zone, signed) }) // Main reports a failed write.
	return e.reportProblems(ctx, signed.Notes, signed.Problems)
}

func printSigned(w io.Writer, zone term.Zone, s *evidence.Signed) {
	printStated(w, s.Recordings, "new message")
	printDays(w, zone, s.Days)
	stamp := "not stamped"
	if !s.Stamped.IsZero() {
		stamp = fmt.Sprintf("stamped %s (%v)", zone.Time(&s.Stamped), zone)
	}
	term.Fprintf(w, "statement %d: %s, %s, SHA-256 %s\n", s.Statement, s.File, stamp, s.SHA256)
}

func printStated(w io.Writer, recordings []evidence.Stated, noun string) {
	for _, r := range recordings {
		rest := explain.Pruned(r.Pruned) + explain.Counted(r.Unlisted, "message", " left for a later statement")
		term.Fprintf(w, "%s: %s: %s\n", r.Session, r.Verdict, term.Count(r.Messages, noun)+rest)
	}
}
