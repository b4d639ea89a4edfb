package calendar

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/span"
)

// An Import stores the trading hours of the days that an import adds. A day that the archive already had, or that a capture
// has expected, keeps its hours, because an import must not change the verdict of such a day.
//
// After the import, its days cannot be told from the earlier ones. So BeforeImport first notes what the archive has, and
// Store compares with that afterwards. The cost does not grow with the number of recordings.
//
// Store works through a writer (w), which appends changes of the hours to the audit log, and keeps its first error in w.err.
// w.Given has the configured hours, and w.Of(channel) combines them with the stored ones, including those just written.
type Import struct {
	archive  *store.Archive
	source   string
	sealed   *index.Index // the sealed recordings before the import
	unsealed []store.Info // at least those that the index does not have yet
}

// BeforeImport must precede the first new message. The source is "import FILE", or "" if no file lists the channels.
func BeforeImport(a *store.Archive, source string) (*Import, error) {
	im := &Import{archive: a, source: source}
	d, err := a.Disk()
	if err != nil {
		return nil, err
	}
	unsealed, err := a.Load(store.Query{OnlyUnsealed: true})
	if err != nil {
		return nil, err
	}
	im.unsealed = unsealed.Infos()
	im.sealed, err = index.Open(d)
	return im, err
}

// hadRecording reports whether a channel had a recording from one time on, and before another. The channel "" means any.
func (im *Import) hadRecording(channel string, from, to time.Time) bool {
	reaches := func(i store.Info) bool { return i.In(channel) && i.Overlaps(from, to) }
	times := ledger.Times{From: moldcast.StampOf(from), To: moldcast.StampOf(to) - 1}
	return len(im.sealed.During(channel, times)) > 0 || slices.ContainsFunc(im.unsealed, reaches)
}

// Store stores Options.Hours for the days that these imported recordings have added to the archive.
func (im *Import) Store(refs []store.Ref) error {
	w := newWriter(im.archive)
	// w.Given has the configured hours. A channel is removed if an earlier import has listed it, and this one does not.
	removed := w.unlistedChannels(w.Given.Channels, im.source)
	imported := map[string][]hours.Day{} // the days of the imported recordings, by channel
	for _, ref := range refs {
		v, err := im.archive.LoadOne(ref, store.FilesOnly)
		if err != nil {
			return err
		}
		channel := v.Info().BaseChannel()
		if given := w.Given.Of(channel); given.IsSet() {
			days := hours.History{Given: given}.Days(span.TimeSpan(v, v.Extent()))
			imported[channel] = append(imported[channel], days...)
		}
	}
	var added []hours.Day
	for _, channel := range slices.Sorted(maps.Keys(imported)) {
		added = append(added, im.storeChannel(w, channel, inOrder(imported[channel]))...)
	}
	// The new days may also end a channel, or make it expected. Only the days after all earlier recordings count
	// for that, because an import of old days does not show which channels the plant has now.
	added = slices.DeleteFunc(inOrder(added), func(d hours.Day) bool { return im.hadRecording("", d.End, store.Forever.Time()) })
	for _, channel := range w.Channels("") {
		i := slices.IndexFunc(added, func(d hours.Day) bool { return im.isNewest(w, channel, d.Date) })
		switch given := w.Given.Channels[channel]; {
		case i < 0: // No new day is later than what the archive knows about this channel.
		case slices.Contains(removed, channel):
			w.end(channel, added[i].Date)
		case given.IsSet():
			// The channel is listed. With stored hours, the daily report shows it as missing if no file has its messages.
			im.storeChannel(w, channel, added[i:i+1])
		}
	}
	return w.err
}

// inOrder sorts days, and removes duplicates.
func inOrder(days []hours.Day) []hours.Day {
	slices.SortFunc(days, func(a, b hours.Day) int { return a.Begin.Compare(b.Begin) })
	return slices.Compact(days)
}

// isNewest reports whether a channel had neither a recording nor a change of its hours from a date on.
func (im *Import) isNewest(w *writer, channel, date string) bool {
	h := w.Of(channel)
	return h.Newest().First <= date && !im.hadRecording(channel, h.Day(date).Begin, store.Forever.Time())
}

// storeChannel stores the configured hours of a channel for some days, and returns those days of which the archive had no
// recording. The hours of the newest day also apply to all later dates. Those of an older day apply to that date alone, and
// only if the day is new.
func (im *Import) storeChannel(w *writer, channel string, days []hours.Day) (added []hours.Day) {
	given := w.configured(channel)
	var kept []string // the dates whose stored hours stay, although the configured ones differ
	for _, d := range days {
		h := w.Of(channel)
		old := h.Stored(d.Date)
		isNew := !im.hadRecording(channel, h.Day(d.Date).Begin, h.Day(d.Date).End)
		if isNew {
			added = append(added, d)
		}
		change := hours.Change{Calendar: given, First: d.Date, Source: im.source}
		hasSameHours := given.Describe(d.Date) == old.Describe(d.Date)
		// A capture has stored hours for this date. They count even if that capture was down, and has recorded nothing.
		wasExpected := old.IsSet() && old.First <= d.Date && strings.HasPrefix(old.Source, "capture ")
		switch {
		case given.Equal(old.Calendar): // These hours are stored already.
		case wasExpected && !hasSameHours:
			kept = append(kept, d.Date)
		case len(h.Changes) == 0, im.isNewest(w, channel, d.Date): // These are the first or the newest hours, so they have no end.
			im.addHolidaysBefore(w, channel, d.Date)
			w.write(channel, change)
		case hasSameHours: // The calendars differ only on other dates.
		case isNew: // An older day gets its hours for that date alone.
			change.Last = d.Date
			w.write(channel, change)
		default:
			kept = append(kept, d.Date)
		}
	}
	if len(kept) > 0 {
		im.archive.Options().Log.Warn("days that the archive had or expected keep their hours; `moldtape hours` corrects them", "channel", channel, "dates", kept)
	}
	return added
}

// addHolidaysBefore stores the new holidays just before a date, such as 1 January. No file exists for a holiday, so no
// import would store its hours, and the old hours would report it as missing. They are stored as corrections, because the
// verdict of these dates changes.
func (im *Import) addHolidaysBefore(w *writer, channel, date string) {
	given := w.configured(channel)
	// The holidays are the days since the last trading day on which the calendar without holidays (Usual) would trade.
	usual := hours.History{Given: given.Usual()}
	lastTraded := hours.History{Given: given}.TradingDayBefore(date)
	for holiday := usual.TradingDayBefore(date); holiday > lastTraded; holiday = usual.TradingDayBefore(holiday) {
		_, _, isStoredAsTradingDay := w.Of(channel).Stored(holiday).Period(holiday)
		if !isStoredAsTradingDay || !im.isNewest(w, channel, holiday) {
			return
		}
		w.write(channel, hours.Change{Calendar: given, First: holiday, Last: holiday, Correction: "the next import lists this holiday"})
	}
}
