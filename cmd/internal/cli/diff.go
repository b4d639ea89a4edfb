package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
)

func (e *env) diffCommand() command {
	var f struct {
		With string `name:"with" arg:"ARCHIVE" help:"The archive of the other site: a directory, or s3://BUCKET/PREFIX[/NODE]."`
	}
	return command{
		use:   "diff RECORDING [OTHER] --with ARCHIVE",
		short: "Compare a recording or a day with that of another site.",
		long: `It names the ranges that only one side has, the messages that differ, and the side that received them earlier.
OTHER is the name at the other site, if that differs. A date selects every recording that has a part of that day.
The exit code is 0 only if both sides hold the same messages. They may still lack the same ones.`,
		example: "moldtape diff yesterday --with /mnt/chicago/moldtape\nmoldtape diff itch/DAY1 nasdaq/DAY1@2 --with s3://tape/chicago",
		groups:  []string{"Flags: with"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			if f.With == "" {
				return usagef("--with: want the directory of an archive, or s3://BUCKET/PREFIX")
			}
			// The partner of a recording may be of another channel.
			ours, theirs := path.Base(args[0]), path.Base(args[len(args)-1])
			return e.withNamed([]string{ours}, func(here *store.Archive) error {
				there, err := bucket.Open(f.With, e.readOptions([]string{theirs}))
				if errors.Is(err, store.ErrNotArchive) { // Its advice names --archive.
					return fmt.Errorf("--with %s: %w; want the directory of an archive, or s3://BUCKET/PREFIX", f.With, store.ErrNotArchive)
				} else if err != nil {
					return fmt.Errorf("--with: %w", err)
				}
				defer there.Close()
				return e.diff(ctx, here, there, args)
			})
		},
	}
}

func (e *env) diff(ctx context.Context, here, there *store.Archive, names []string) error {
	pairs, err := e.selectPairs(ctx, here, there, names)
	if errors.Is(err, compare.ErrItself) {
		return usagef("--with %s: %v; want another archive, or another name as OTHER", there.Dir(), err)
	} else if err != nil {
		return err
	}
	update, end := e.progress("diff")
	report, err := compare.Diff(ctx, pairs, update)
	end()
	if err != nil {
		return err
	}
	err = e.printResult(report, func(w io.Writer) { results.PrintDiff(w, report, here.Dir(), there.Dir()) })
	if err == nil && report.Outcome != compare.Same {
		return errReported
	}
	return err
}

// selectPairs resolves the names at both sites. Without OTHER, one site may lack the name.
func (e *env) selectPairs(ctx context.Context, a, b *store.Archive, names []string) ([]compare.Pair, error) {
	for _, archive := range []*store.Archive{a, b} {
		if err := archive.TakeInventory(); err != nil {
			return nil, fmt.Errorf("%s: %w", archive.Dir(), err)
		}
	}
	hasOther := len(names) > 1
	here, errHere := e.selectSite(a, names[0], hasOther)
	if errHere == nil && !hasOther && !when.MeansTime(names[0]) {
		// The other site may use this name for another take.
		return compare.Pairs(ctx, here, compare.Site{Archive: b})
	}
	there, errThere := e.selectSite(b, names[len(names)-1], hasOther)
	err := errors.Join(errHere, errThere)
	isAtOneSite := errors.Is(err, store.ErrNotFound) && (errHere == nil || errThere == nil)
	if err != nil && (hasOther || !isAtOneSite) {
		return nil, err
	}
	return compare.Pairs(ctx, here, there)
}

// selectSite selects the recordings of a name that can be compared.
func (e *env) selectSite(a *store.Archive, name string, isNamed bool) (compare.Site, error) {
	site := compare.Site{Archive: a, IsNamed: isNamed}
	refs, err := when.SelectDays(a, e.zone.Now(), name)
	if err != nil {
		return site, fmt.Errorf("%s: %w", a.Dir(), err)
	}
	site.Selected = slices.DeleteFunc(slices.Clone(refs), func(ref store.Ref) bool {
		info := a.Loaded(ref).Info()
		isUnnamedCopy := info.LineCopy && !strings.HasPrefix(name, ref.Channel+"/") // It is raw.
		isIdle := info.Messages+info.Missing+info.PrunedMessages+info.Unsequenced == 0 && info.Verdict.Sound()
		return isUnnamedCopy || isIdle || info.Stranger
	})
	if len(site.Selected) == 0 { // The result then says why they cannot be compared.
		site.Selected = refs
	}
	if n := len(refs) - len(site.Selected); n > 0 {
		e.notef("%s: line copies, strangers and recordings without messages are not compared (%d).", a.Dir(), n)
	}
	e.noteSelected(a, []string{name}, site.Selected...)
	return site, nil
}
