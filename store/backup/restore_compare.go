package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
)

func without(ranges, others []moldcast.Range) []moldcast.Range {
	all, known := moldcast.SetOf(ranges), moldcast.SetOf(others)
	return known.Missing(all.Ranges()...)
}

// takesOf returns the recordings with the channel and the session of ref.
func takesOf(a *store.Archive, ref store.Ref) []*store.View {
	return slices.DeleteFunc(slices.Clone(a.Named(ref.Session)), func(v *store.View) bool { return v.Ref().Channel != ref.Channel })
}

// sameTakes returns the candidates whose content shows the take of v.
func sameTakes(ctx context.Context, v *store.View, candidates []*store.View) []*store.View {
	best, agreement := compare.Best(ctx, v, candidates)
	if !agreement.IsSameTake() {
		return nil
	}
	return best
}

// A comparison finds what the sources have beyond the restored archive. It places their holds, and reports their messages.
type comparison struct {
	*restoration
	result *store.Archive
}

func (r *restoration) compareSources(ctx context.Context, result *store.Archive) error {
	c := comparison{r, result}
	buckets := map[string]bool{}
	for _, s := range r.sources {
		if s.isBucket() {
			buckets[strings.TrimSuffix(s.name, "/"+s.id)] = true
		}
		if !s.hasDiverged {
			c.withAncestor(s)
			continue
		}
		r.notef("%s has another history of this archive, up to %s; its later recordings and statements are not restored", s.name, s.last.Time.Format(time.RFC3339))
		if err := c.withEach(ctx, s.name, c.withDiverged); err != nil {
			return err
		}
	}
	for _, url := range slices.Sorted(maps.Keys(buckets)) {
		if err := c.withEach(ctx, url, c.withBucket); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// withAncestor trusts the names, because they belong to one history.
func (c comparison) withAncestor(s *source) {
	for _, ref := range slices.SortedFunc(maps.Keys(s.held), store.Ref.Compare) {
		lacking := without(s.held[ref], c.known(c.result.Loaded(ref)))
		if len(lacking) > 0 && !slices.Contains(c.damaged, ref) {
			c.reportLacking(ref, ref.String(), s.name, lacking)
		}
	}
}

// known returns the messages that a restored recording has, or lacks on purpose.
func (c comparison) known(v *store.View) []moldcast.Range {
	pruned := v.Pruned()
	if c.Pruned {
		pruned = without(pruned, without(pruned, c.recording(v.Ref()).secured))
	}
	return slices.Concat(v.Coverage(), pruned)
}

func (c comparison) withEach(ctx context.Context, name string, with func(context.Context, *store.View)) error {
	a, err := bucket.Open(name, c.Options)
	if err != nil {
		return err
	}
	defer a.Close()
	if err := a.TakeInventory(); err != nil {
		return err
	}
	for _, v := range a.Views() {
		with(ctx, v)
	}
	return c.placeDateHolds(a)
}

func (c comparison) withDiverged(ctx context.Context, theirs *store.View) {
	c.byContent(ctx, theirs, theirs.Coverage())
}

// withBucket looks for the repairs and holds that were made on the bucket. What other nodes have recorded is theirs.
func (c comparison) withBucket(ctx context.Context, theirs *store.View) {
	var repaired []moldcast.Range
	var isOurs, isOfOthers bool
	for _, f := range theirs.Segments() {
		hasUploaded := func(s *source) bool { return !s.hasDiverged && strings.HasPrefix(f.Name, s.id+"/") }
		switch {
		case bucket.IsPatch(f):
			repaired = append(repaired, rangesOf(f.Info)...)
		case slices.ContainsFunc(c.sources, hasUploaded):
			isOurs = true
		default:
			isOfOthers = true
		}
	}
	hasAdditions := len(repaired) > 0 || theirs.Protection().Hold != nil
	if hasAdditions && (isOurs || !isOfOthers) {
		c.byContent(ctx, theirs, without(repaired, theirs.Pruned()))
	}
}

// byContent looks for some messages of a recording whose name may stand for another take here.
func (c comparison) byContent(ctx context.Context, theirs *store.View, wanted []moldcast.Range) {
	same := sameTakes(ctx, theirs, takesOf(c.result, theirs.Ref()))
	for _, ours := range same {
		wanted = without(wanted, c.confirmed(ctx, ours, theirs, wanted))
	}
	from := theirs.Archive().Dir()
	if len(wanted) > 0 {
		c.reportLacking(theirs.Ref(), c.dayOf(theirs), from, wanted)
	}
	hold := theirs.Protection().Hold
	if hold == nil {
		return
	}
	if err := c.placeHold(hold, same); err != nil {
		problem := fmt.Sprintf("%s has a hold that is not placed: %v; after the repair, run `moldtape hold %s --reason %q --archive %s`", from, err, c.dayOf(theirs), hold.Reason, c.result.Dir())
		c.addFault(theirs.Ref(), theirs.Ref().Dir(), moldcast.Range{}, problem)
	}
}

// confirmed returns what ours knows, without the wanted ranges that differ. Two histories may share only their first segments.
func (c comparison) confirmed(ctx context.Context, ours, theirs *store.View, wanted []moldcast.Range) []moldcast.Range {
	isEqual := func(r moldcast.Range) bool {
		found, err := compare.Views(ctx, theirs, ours, r)
		return err == nil && found.Different == 0
	}
	unshared := without(wanted, compare.SharedSegments(ours, theirs))
	return without(c.known(ours), slices.DeleteFunc(unshared, isEqual))
}

// placeHold leaves out a hold that the restored audit log has, because that log may also have its release.
func (c comparison) placeHold(hold *store.Hold, views []*store.View) error {
	if len(views) == 0 {
		return errors.New("its recording is not restored")
	}
	isItsLine := func(e store.AuditEntry) bool {
		return e.Event == history.AuditHold && e.Reason == hold.Reason && !e.Time.Before(hold.Time)
	}
	for _, v := range views {
		if slices.ContainsFunc(c.log.actions[v.Ref().String()], isItsLine) {
			continue
		}
		if other := v.Protection().Hold; other == nil {
			if err := c.result.Hold(v.Ref(), hold.Reason, hold.By); err != nil {
				return err
			}
		} else if other.Reason != hold.Reason {
			c.notef("%v has the hold %q, and a source also has the hold %q; release it only when both have ended", v.Ref(), other.Reason, hold.Reason)
		}
	}
	return nil
}

// placeDateHolds does the same for dates, whose holds also cover what a repair adds later.
func (c comparison) placeDateHolds(from *store.Archive) error {
	holds, holdsErr := store.DateHolds(from)
	theirs, theirErr := store.Decisions(from)
	ours, ourErr := store.Decisions(c.result)
	if err := cmp.Or(holdsErr, theirErr, ourErr); err != nil {
		return err
	}
	for _, h := range holds {
		e := lastLineOf(h, theirs)
		if !lastLineOf(h, ours).Time.Before(e.Time) {
			continue
		}
		own := store.AuditEntry{Event: e.Event, Channel: h.Channel, FirstDate: h.Date, Reason: h.Reason, By: e.By, From: e.From, Until: e.Until}
		if err := c.result.Audit(own); err != nil {
			return err
		}
	}
	return nil
}

func lastLineOf(h store.DateHold, entries []store.AuditEntry) (last store.AuditEntry) {
	for _, e := range entries {
		if e.Event == history.AuditHoldDate && e.Channel == h.Channel && e.FirstDate == h.Date && e.Reason == h.Reason {
			last = e
		}
	}
	return last
}

// dayOf names the day of a recording, because only the repair of a day fetches a further take.
func (c comparison) dayOf(v *store.View) string {
	i := v.Info()
	if i.FirstTime == nil {
		return v.Ref().String()
	}
	first := i.FirstTime.In(cmp.Or(c.Zone, time.Local))
	calendars, _ := store.ReadCalendars(c.result, first, store.Indexed) // Without hours, the zone decides.
	return i.BaseChannel() + "/" + calendars.Of(i.BaseChannel()).DayAt(first).Date
}

// reportLacking advises the repair of target, which is a recording or a day.
func (c comparison) reportLacking(ref store.Ref, target, from string, lacking []moldcast.Range) {
	set := moldcast.SetOf(lacking)
	problem := fmt.Sprintf("a source has them in a file that the restored audit log lacks; run `moldtape repair %s --from %s --archive %s`", target, from, c.result.Dir())
	c.addFault(ref, ref.Dir(), set.Bounds(), problem)
}
