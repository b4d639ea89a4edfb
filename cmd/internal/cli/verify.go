package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/verify"
)

type verifyFlags struct {
	FromTime when.Time    `name:"from-time" help:"Judge only the period from this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   when.Time    `name:"to-time" help:"Judge only the period before this time."`
	Hash     bool         `name:"hash" help:"Also print the SHA-256 of each range without a hole. It is that of its export as .bin."`
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin the hash with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End the hash with this sequence number."`
	Strict   bool         `name:"strict" help:"Exit with 1 unless the verdict is complete."`
}

func (e *env) verifyCommand() command {
	var f verifyFlags
	return command{
		use:   "verify [RECORDING...]",
		short: "Check that recordings are complete and undamaged.",
		long: `It reads every message. The last line begins with the verdict, and says what stands in the way.
"complete" is proved. "intact" has no known fault, but is not proved whole. Both give exit code 0.
"unverified" may mix two takes, and "incomplete" has a loss or a fault. Both give exit code 1.`,
		example: "moldtape verify yesterday --strict\nmoldtape verify nyse/yesterday --strict --from-time 09:30 --to-time 16:00",
		groups:  []string{"The verdict: strict from-time to-time", "Hashes: hash from-seq to-seq"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			if !f.Hash && f.FromSeq+f.ToSeq != 0 {
				return usagef("--from-seq and --to-seq: want --hash with them; the check itself reads everything")
			}
			if err := (RangeFlags{FromSeq: f.FromSeq, ToSeq: f.ToSeq}).check(); err != nil {
				return err
			}
			return e.withNamed(args, func(a *store.Archive) error { return e.verify(ctx, a, args, f) })
		},
	}
}

// verifyReport is "verify --json".
type verifyReport struct {
	verify.Report
	Hashes []verifyHash `json:"hashes,omitempty"`
}

type verifyHash struct {
	Session  string       `json:"session"`
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Hash     string       `json:"hash"`
}

func (e *env) verify(ctx context.Context, a *store.Archive, names []string, f verifyFlags) error {
	var r verifyReport
	var err error
	r.Report, err = e.runVerify(ctx, a, names, f)
	for _, recording := range r.Recordings {
		if err == nil && recording.Period != nil && recording.Messages == 0 {
			e.noteEmpty(RangeFlags{FromTime: f.FromTime, ToTime: f.ToTime}, a.Loaded(recording.Ref()), byArrival)
		}
	}
	within := moldcast.Range{First: max(f.FromSeq, 1), Next: cmp.Or(f.ToSeq, math.MaxUint64-1) + 1}
	if err == nil && f.Hash {
		update, end := term.Bar(e.stderr, "hash")
		err = r.addHashes(ctx, a, within, update)
		end()
	}
	if err == nil {
		err = e.printResult(r, func(w io.Writer) { r.print(w, e.zone.Now().Location()) })
	}
	switch {
	case err != nil:
		return err
	case len(r.Hashes) == 0 && (f.FromSeq != 0 || f.ToSeq != 0):
		return fmt.Errorf("--from-seq, --to-seq: no message of %v is stored", within)
	case !r.Verdict.Sound(), f.Strict && !r.Complete:
		return errReported
	}
	return nil
}

func (r *verifyReport) addHashes(ctx context.Context, a *store.Archive, within moldcast.Range, progress func(done, total uint64)) error {
	var done, total uint64
	for _, recording := range r.Recordings {
		total += min(recording.Messages, a.Loaded(recording.Ref()).Extent().Intersect(within).Len())
	}
	count := func(messages uint64) {
		done += messages
		progress(done, total)
	}
	for _, recording := range r.Recordings {
		// Archive.View would add messages that arrived after the verdict.
		hashes, err := compare.Hashes(ctx, a.Loaded(recording.Ref()), within, count)
		if err != nil {
			return err
		}
		for _, h := range hashes {
			r.Hashes = append(r.Hashes, verifyHash{recording.Ref().String(), h.Range.First, h.Range.Next - 1, hex.EncodeToString(h.Hash[:])})
		}
	}
	return nil
}
