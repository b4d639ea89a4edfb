package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// diffRange compares each date of a range by itself, because a recording may span several. OTHER may name another channel.
func (c *diffCommand) diffRange(ctx context.Context, here, there site) (compare.Outcome, error) {
	name := here.names[0]
	if len(there.names) > 0 && wordOf(there.names[0]) != wordOf(name) {
		return "", usagef("OTHER: want the same range of dates, as in CHANNEL/%s", wordOf(name))
	}
	dates, err := store.DatesIn(name, c.zone.Now())
	if err != nil {
		return "", err
	}
	var all diffReport
	byDate := map[string]diffReport{}
	recorded, today := 0, store.Calendars{Now: c.zone.Now()}.Today()
	for _, date := range dates {
		r, err := c.compare(ctx, here.on(date), there.on(date))
		if !errors.Is(err, store.ErrNotFound) {
			recorded++
		} else if date > today {
			continue
		} else { // There is nothing to compare, but the verdicts show that both sites lack a trading day.
			err = c.judgeDays(ctx, &r, here.on(date), there.on(date))
		}
		if err != nil {
			return "", err
		}
		byDate[date] = r
		all.Add(r.Recordings...)
		all.DaysHere = append(all.DaysHere, r.DaysHere...)
		all.DaysThere = append(all.DaysThere, r.DaysThere...)
	}
	if recorded == 0 {
		return "", here.NotFound(name)
	}
	dates = slices.DeleteFunc(dates, func(date string) bool { return date > today && byDate[date].Outcome == "" })
	_ = c.printResult(all, func(w io.Writer) { // Main reports a failed write.
		const titles = "OUTCOME\tRECORDINGS\tEQUAL\tDIFFERENT\tONLY HERE\tONLY THERE\tVERDICT HERE\tVERDICT THERE"
		rangeDates(dates).print(w, titles, func(date string) []any { return byDate[date].cells() })
		summary := term.Count(recorded, "date") + " with a recording"
		if worst := worstOf(slices.Concat(all.DaysHere, all.DaysThere)).Verdict; worst.IsWorseThan(store.Intact) {
			summary += "; a date is " + string(worst)
		}
		term.Fprintf(w, "\n%s: %s; name one date to see its details\n", all.Outcome, summary)
	})
	return all.Outcome, nil
}

// on returns the site with one date in place of its range.
func (s site) on(date string) site {
	s.names = slices.Clone(s.names)
	for i, name := range s.names {
		channel, _ := store.SplitName(name)
		s.names[i] = path.Join(channel, date)
	}
	return s
}

// cells returns the row of one date. A recording that only one site has counts with all its messages.
func (r diffReport) cells() []any {
	var equal, different, onlyHere, onlyThere uint64
	for _, pair := range r.Recordings {
		equal += pair.Equal
		different += pair.Different.Messages
		onlyHere += pair.OnlyHere.Messages
		onlyThere += pair.OnlyThere.Messages
		if pair.There == nil {
			onlyHere += pair.Here.Messages
		} else if pair.Here == nil {
			onlyThere += pair.There.Messages
		}
	}
	here, there := worstOf(r.DaysHere), worstOf(r.DaysThere)
	return []any{
		cmp.Or(r.Outcome, "-"), len(r.Recordings), term.Comma(equal), term.Comma(different), term.Comma(onlyHere), term.Comma(onlyThere),
		cmp.Or(here.Verdict, "-"), cmp.Or(there.Verdict, "-"),
	}
}
