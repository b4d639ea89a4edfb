package cli

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
)

// hoursCommand corrects the trading hours of past dates. The archive stores the hours of each date, so that a later change
// of the configuration cannot change an earlier verdict. A correction therefore needs this command, and a reason for the
// audit log.
type hoursCommand struct {
	*env
	End    bool       `name:"end" help:"The channel was removed, so it needs no recording from that date on."`
	Reason reasonText `name:"reason" arg:"TEXT" help:"The reason, for the audit log, the report and the next statement."`
}

func newHoursCommand(e *env) command {
	c := &hoursCommand{env: e}
	return command{
		use:    "hours DATE... --reason TEXT",
		writes: true,
		short:  "Correct the stored trading hours of a date.",
		long: `The date gets the hours, holidays and units of the flags, or of --config.
--holidays or --units alone keeps the stored hours, and --hours keeps the stored units.
CHANNEL/DATE corrects only that channel.`,
		example: "moldtape hours itch/2026-11-26 --holidays 2026-11-26 --reason 'Thanksgiving was forgotten'\n" +
			"moldtape hours 2026-12-21 2026-12-22 --config node.yaml --reason 'wrong zone'",
		groups: []string{"Flags: hours holidays units end reason"},
		flags:  c,
		run:    c.run,
	}
}

func (c *hoursCommand) run(ctx context.Context, names []string) error {
	var corrections []calendar.Correction
	for _, name := range names {
		channel, _ := store.SplitName(name)
		dates, err := store.DatesIn(name, c.zone.Now())
		misspelling := hours.Misspelling(name)
		if err := cmp.Or(err, misspelling); err != nil {
			return usagef("%v", err)
		}
		endsAllChannels := c.End && channel == ""
		if len(dates) == 0 || endsAllChannels {
			return usagef("%s: want CHANNEL/DATE, such as itch/2026-12-23; without --end, DATE means all channels", name)
		}
		for _, date := range dates {
			corrections = append(corrections, calendar.Correction{Channel: channel, Date: date, Ends: c.End, Reason: string(c.Reason), By: who()})
		}
	}
	return c.withArchive(func(a *store.Archive) error {
		// The new hours are those of the flags or of --config, with which the archive was opened.
		changed, err := calendar.Correct(a, corrections)
		if err != nil {
			return err
		}
		if len(changed) == 0 {
			return errors.New("nothing was changed; if the archive has these hours already, give others with --hours, --holidays, --units or --config; " +
				"if it has none at all for such a channel, they cannot be added afterwards, so judge the day with `moldtape verify DATE --from-time 09:30 --to-time 16:00`")
		}
		if a.Uploads() {
			c.notef("The bucket gets the correction with the next upload of a capture, an import or `moldtape evidence sign`.")
		}
		return c.printResult(changed, func(w io.Writer) {
			printList(w, "DATE\tCHANNEL\tBEFORE\tNOW", changed, func(t term.Table, x calendar.Corrected) { t.Row(x.Date, x.Channel, x.Before, x.After) })
		})
	})
}
