package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

type verifyFlags struct {
	root           bool
	fromSeq, toSeq string
}

func newVerifyCmd(e *env) *cobra.Command {
	var o verifyFlags
	c := &cobra.Command{
		Use:   "verify [SESSION...]",
		Short: "Check that recordings are complete and undamaged",
		Long: `Read every message of the named sessions, or of all, and check every checksum.
The last line of the result begins with "complete:" or "incomplete:". It names
what is missing, and why. A hole or a damaged file gives exit code 1.

The result also names messages that were pruned, or never recorded because the
capture joined late. These alone give exit code 0.

--root also prints FIRST..LAST HASH for each stored range. The hash depends only
on the messages, so two archives with the same messages print the same hashes.`,
		Example: "  moldtape verify itch/000007525B --archive /var/lib/moldtape --root",
		RunE: func(c *cobra.Command, args []string) error {
			r, err := o.check()
			if err != nil {
				return err
			}
			return e.verify(c.Context(), args, o, r)
		},
	}
	f := c.Flags()
	f.BoolVar(&o.root, "root", false, "also print the SHA-256 of each stored range")
	f.StringVar(&o.fromSeq, "from-seq", "", "with --root: first sequence `N`")
	f.StringVar(&o.toSeq, "to-seq", "", "with --root: last sequence `N`")
	e.addArchive(c)
	e.addJSON(c, "one JSON document on stdout")
	return c
}

// check is the range of --root.
func (o *verifyFlags) check() (moldcast.Range, error) {
	r := moldcast.Range{First: 1, Next: ^moldcast.Seq(0)}
	if !o.root && (o.fromSeq != "" || o.toSeq != "") {
		return r, usagef("--from-seq and --to-seq: want --root with them; verification itself reads everything")
	}
	if o.fromSeq != "" {
		n, err := parseSeq("--from-seq", o.fromSeq)
		if err != nil {
			return r, err
		}
		r.First = n
	}
	if o.toSeq != "" {
		n, err := parseSeq("--to-seq", o.toSeq)
		if err != nil {
			return r, err
		}
		r.Next = n + 1
	}
	if r.Empty() {
		return r, usagef("--to-seq %s: want no less than --from-seq %s", o.toSeq, o.fromSeq)
	}
	return r, nil
}

// verifyRoot is one line of --root.
type verifyRoot struct {
	Session  string       `json:"session"`
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Hash     string       `json:"hash"`
}

type verifyReport struct {
	store.Report
	Roots []verifyRoot `json:"roots,omitempty"`
}

func (e *env) verify(ctx context.Context, names []string, o verifyFlags, within moldcast.Range) error {
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	var refs []store.Ref
	for _, name := range names {
		r, err := a.Find(name)
		if err != nil {
			return err
		}
		refs = append(refs, r)
	}
	progress, end := e.progressBar("verify")
	report, err := a.Verify(ctx, refs, progress)
	end()
	if err != nil {
		return interrupted(ctx, err)
	}
	out := verifyReport{Report: report}
	if o.root {
		if out.Roots, err = roots(ctx, a, report.Recordings, within); err != nil {
			return interrupted(ctx, err)
		}
	}
	if !e.json {
		out.print(e.stdout)
	} else if err := e.printJSON(out); err != nil {
		return err
	}
	switch {
	case len(out.Roots) == 0 && (o.fromSeq != "" || o.toSeq != ""):
		return faultf("--from-seq, --to-seq: nothing is held of %v", within)
	case !out.Complete:
		return errReported
	}
	return nil
}

// print writes the findings, the hashes, and the verdict as the last line.
func (r verifyReport) print(w io.Writer) {
	several := len(r.Recordings) > 1
	for _, f := range r.Notes {
		fmt.Fprintln(w, "note:", f)
	}
	for _, f := range r.Faults {
		fmt.Fprintln(w, "fault:", f)
	}
	for _, v := range r.Recordings {
		for _, h := range v.HoleList {
			fmt.Fprintln(w, "missing:", v.Ref(), holeText(h))
		}
		if several {
			fmt.Fprintf(w, "%v: %s\n", v.Ref(), contentsText(v))
		}
	}
	for _, x := range r.Roots {
		if several {
			fmt.Fprint(w, x.Session, " ")
		}
		fmt.Fprintf(w, "%d..%d %s\n", x.FirstSeq, x.LastSeq, x.Hash)
	}
	verdict, faults := "incomplete", ""
	if r.Complete {
		verdict = "complete"
	}
	if len(r.Faults) > 0 {
		faults = "; " + count(len(r.Faults), "fault") + " to fix with `moldtape repair`"
	}
	fmt.Fprintf(w, "%s: %s%s\n", verdict, contentsText(r.Recordings...), faults)
}

// contentsText describes in one line what recordings hold and what they lack.
func contentsText(list ...store.Verdict) string {
	var messages, missing, pruned uint64
	var holes, late []string
	states := map[store.State][]string{}
	for _, v := range list {
		name := ""
		if len(list) > 1 {
			name = v.Ref().String() + " "
		}
		messages, missing, pruned = messages+v.Messages, missing+v.Missing, pruned+v.PrunedMessages
		for _, h := range v.HoleList {
			holes = append(holes, name+holeText(h))
		}
		if v.NeverRecorded > 0 {
			late = append(late, fmt.Sprintf("%s1..%d", name, v.NeverRecorded))
		}
		state := v.State
		if v.SupersededBy != "" {
			state = store.Opened // Its sender stopped without an End of Session.
		}
		states[state] = append(states[state], strings.TrimSpace(name))
	}
	text := count(messages, "message")
	if len(list) != 1 {
		text += " in " + count(len(list), "recording")
	} else if messages > 0 {
		text += fmt.Sprintf(", %d..%d", list[0].FirstSeq, list[0].HeadSeq-1)
	}
	text += clause(comma(missing)+" missing", holes) + clause("never recorded", late)
	if pruned > 0 {
		text += "; " + comma(pruned) + " pruned"
	}
	return text + clause("still live", states[store.Live]) + clause("no End of Session", states[store.Opened])
}

// clause returns "; label: " and the first items, or nothing without items.
func clause(label string, items []string) string {
	const most = 5
	if len(items) == 0 {
		return ""
	}
	text := "; " + label + ": " + strings.Join(items[:min(len(items), most)], ", ")
	if len(items) > most {
		text += fmt.Sprintf(" and %d more", len(items)-most)
	}
	return strings.TrimSuffix(text, ": ")
}

func holeText(h store.HoleInfo) string {
	return fmt.Sprintf("%d..%d (%s)", h.FirstSeq, h.LastSeq, h.Reason)
}

// interrupted is err, or exit 130 where a signal was the reason.
func interrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return errInterrupted
	}
	return err
}

func roots(ctx context.Context, a *store.Archive, list []store.Verdict, within moldcast.Range) ([]verifyRoot, error) {
	var out []verifyRoot
	for _, recording := range list {
		r := recording.Ref()
		// Archive.View would add messages that arrived after the verdict.
		views := a.Named(r.Session)
		v := views[slices.IndexFunc(views, func(v *store.View) bool { return v.Ref() == r })]
		runs, err := v.Root(ctx, within)
		if err != nil {
			return nil, err
		}
		for _, x := range runs {
			out = append(out, verifyRoot{Session: r.String(), FirstSeq: x.Range.First, LastSeq: x.Range.Next - 1, Hash: hex.EncodeToString(x.Hash[:])})
		}
	}
	return out, nil
}
