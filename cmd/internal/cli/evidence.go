package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/verify"
)

func newEvidenceCommand(e *env) command {
	return command{
		use:   "evidence",
		short: "Sign a daily statement, and export a proof that an auditor checks without moldtape.",
		example: "moldtape evidence sign --key key --tsa https://tsa.example.net\n" +
			"moldtape evidence export 2026-12-23 -o for-the-auditor",
		sub: []command{newEvidenceSignCommand(e), newEvidenceExportCommand(e)},
	}
}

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

func runSign(ctx context.Context, e *env, o evidence.SignOptions) error {
	a, err := openExisting(e)
	if err != nil {
		return err
	}
	defer a.Close()
	if err := remote.Seal(ctx, a); err != nil {
		e.log.Warn("a capture has not sealed its journal, so the next statement lists those messages", "err", err)
	}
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
	_ = e.printResult(signed, func(w io.Writer) { printSigned(w, e.zone, signed) }) // Main reports a failed write.
	return reportProblems(ctx, e, signed.Notes, signed.Problems)
}

// openExisting is openBatch for a command that must not create an archive.
func openExisting(e *env) (*store.Archive, error) {
	dir, err := e.cfg.LocalDir()
	if err != nil {
		return nil, err
	}
	existing, err := store.Open(dir, store.Options{FS: e.cfg.Host.FS})
	if err != nil && e.cfg.InBucket() {
		return nil, fmt.Errorf("this user has recorded nothing for %s on this host, and only a node signs its statements: %w", e.cfg.ArchiveName(), err)
	}
	if err != nil {
		return nil, err
	}
	existing.Close() // It was only read.
	return e.openBatch()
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

// reportProblems prints notes and problems on stderr. A problem gives exit code 1.
func reportProblems(ctx context.Context, e *env, notes, problems []string) error {
	printEach(e.stderr, "note: %s", notes)
	printEach(e.stderr, "moldtape: %s", problems)
	if ctx.Err() == nil && len(problems) > 0 {
		return errReported
	}
	return ctx.Err()
}

func newEvidenceExportCommand(e *env) command {
	var f struct {
		Output string `name:"output" arg:"DIR" help:"Write into this new or empty folder."`
	}
	return command{
		use:   "export RECORDING... -o DIR",
		short: "Write a folder that an auditor checks with ssh-keygen, openssl and sha256sum.",
		long: `It holds the listed messages and times of these recordings, all statements, README.txt and check.sh.
A date selects every recording that has a part of that day, and the statements judge its trading hours.
It prints the auditor's command.
The exit code is 1 if that would fail, or would show less than the archive knows.`,
		example: "moldtape evidence export 2026-12-23 -o for-the-auditor\nmoldtape evidence export itch/DAY1 itch/DAY2 -o case-17",
		groups:  []string{"Flags: output"},
		flags:   &f,
		run: func(ctx context.Context, names []string) error {
			if f.Output == "-" {
				return usagef("-o: want the name of a folder")
			}
			return e.withArchive(func(a *store.Archive) error { return exportEvidence(ctx, e, a, names, f.Output) })
		},
	}
}

func exportEvidence(ctx context.Context, e *env, a *store.Archive, names []string, folder string) error {
	update, end := e.progress("verify")
	judged, err := verify.Judge(ctx, a, verify.Request{Names: names, Now: e.zone.Now(), NeedsProof: true, OnlyHours: true, Progress: update})
	end()
	if err != nil {
		return err
	}
	selection, err := e.findRecordings(a, store.Everything, names...)
	if err != nil {
		return err
	}
	var wholeDays []time.Time
	for _, day := range selection.Days {
		noteAbsence(e, day.Absence())
		if start, err := time.ParseInLocation(time.DateOnly, day.Date, e.zone.Location); err == nil && day.Channel == "" {
			wholeDays = append(wholeDays, start)
		}
	}
	required, err := evidence.Required(ctx, a, wholeDays) // The auditor's check of a day needs these too.
	if err != nil {
		return err
	}
	refs := slices.Concat(selection.Refs, required)
	for _, r := range judged.Recordings { // A period may reach beyond its date.
		refs = append(refs, r.Ref())
	}
	slices.SortFunc(refs, store.Ref.Compare)
	update, end = e.messageProgress("export")
	exported, err := evidence.Export(ctx, a, slices.Compact(refs), folder, update)
	end()
	if err != nil {
		return err
	}
	exported.CompareHours(judged.Days, e.zone.Now())
	_ = e.printResult(exported, func(w io.Writer) { printExported(w, e.zone, exported, len(wholeDays) > 0) }) // Main reports a failed write.
	return reportProblems(ctx, e, exported.Notes, exported.Problems)
}

func printExported(w io.Writer, zone term.Zone, x *evidence.Exported, hasWholeDay bool) {
	printStated(w, x.Recordings, "message")
	printDays(w, zone, x.Report)
	root := "none"
	if x.IsStamped {
		root = "TSA-ROOT.pem"
	}
	words := []string{"sh check.sh KEY.pub", root, x.Days}
	for _, r := range x.Recordings {
		words = append(words, term.ShellWord(r.Session))
	}
	term.Fprintf(w, "%s has %s. The auditor runs this in it:\n", x.Folder, term.Count(x.Statements, "statement"))
	term.Fprintln(w, "   ", strings.Join(words, " "))
	if hasWholeDay {
		term.Fprintln(w, "With the date in place of the names, it also checks that no recording of that day is left out.")
	}
}
