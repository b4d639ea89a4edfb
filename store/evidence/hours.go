package evidence

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/internal/verdict"
	"github.com/moldtape/moldtape/store/verify"
)

// The verdict on a recording does not say whether a trading day was covered: a day may have several recordings, or none. So a
// statement also has one line for each channel and trading day that is over, with the verdict of package verify on its hours.
// That verdict is then signed and timestamped like the messages.
//
// A verdict can change later, such as by a repair or by corrected hours. The next statement then has a new line for that day,
// and the newest one counts.
//
// A signer is one call of Sign. s.chain has what the earlier statements say, and s.next is the statement that is being
// written. Its Accounts, one for each changed recording, are there already, and this file adds its Hours. The last two methods
// belong to an export for an auditor: x.hours has the signed lines, x.Problems says why the export falls short, and x.Notes
// only inform.

// maxNamed limits the recordings that a line about hours names, so that it stays below the 64 KiB that readers accept.
const maxNamed = 300

// hoursOf returns the line of a statement about a day, and whether the day had trading hours that are over.
func hoursOf(day *verify.Day, now time.Time) (statement.Hours, bool) {
	var text strings.Builder
	text.WriteString(fmt.Sprintf("%s, %s to %s", day.Verdict, day.From.UTC().Format(time.RFC3339), day.To.UTC().Format(time.RFC3339)))
	for _, r := range day.Recordings[:min(len(day.Recordings), maxNamed)] {
		text.WriteString(fmt.Sprintf(", %s %v", statement.Folder(r.Ref()), judgedRange(r)))
	}
	isTradingDay := day.Hours != "" && day.Absence != verify.Closed // Closed means a weekend or a holiday.
	isOver := isTradingDay && !now.Before(day.To)
	return statement.Hours{Key: hoursKey(day.Date, day.Channel), Text: text.String()}, isOver
}

func hoursKey(date, channel string) string { return "hours " + date + " " + channel }

// dateIn returns the date in a key, and whether that is the hoursKey of a channel.
func dateIn(key, channel string) (date string, ok bool) {
	date, _, _ = strings.Cut(strings.TrimPrefix(key, "hours "), " ")
	return date, key == hoursKey(date, channel)
}

// judgedRange returns the messages of a recording on which the verdict of a day rests.
func judgedRange(r verify.Recording) moldcast.Range {
	return moldcast.Range{First: r.FirstSeq, Next: r.HeadSeq}
}

// dueDays maps a date, or "yesterday", to the channels that must be judged on it. A channel stands for all its
// units, and a unit, such as "cboe.1", for itself.
type dueDays map[string]map[string]bool

const allChannels = ""

func (due dueDays) add(channel string, names ...string) {
	for _, name := range names {
		if due[name] == nil {
			due[name] = map[string]bool{}
		}
		due[name][channel] = true
	}
}

// judgeDueDays judges all channels on the recent days. On an earlier date, it judges only those whose facts have changed, and those
// that no statement has judged yet. Otherwise one session of a week would make it read that week of all channels each night.
func (s *signer) judgeDueDays(ctx context.Context, calendars store.Calendars) (verify.Report, error) {
	due := dueDays{}
	due.add(allChannels, "yesterday", calendars.Today())
	due.add(allChannels, s.addCorrections(calendars)...)
	for _, ref := range s.changedSinceJudged() {
		s.addDatesOf(ref, due, calendars)
	}
	s.addWitnessedDates(due, calendars)
	isWanted := func(name string, day *verify.Day) bool {
		_, wasStated := s.chain.Hours[hoursKey(day.Date, day.Channel)]
		lacksLine := day.From.Before(day.To) && !wasStated // A day without trading hours gets no line.
		isDue := due[name][allChannels] || due[name][day.Base] || due[name][day.Channel]
		return isDue || lacksLine || s.next.BeginsChain()
	}
	names := slices.Sorted(maps.Keys(due))
	return verify.Judge(ctx, s.archive, verify.Request{Names: names, Now: calendars.Now, NeedsProof: true, OnlyHours: true, IsWanted: isWanted})
}

// lastJudged returns the last statement that is known to have judged the trading hours. A later change may still need its verdict.
func (s *signer) lastJudged() statement.Link {
	if len(s.chain.Hours) == 0 { // No line can be out of date.
		return s.chain.Newest()
	}
	return s.chain.Judged
}

// changedSinceJudged returns the recordings that have an account in the next statement, or in an earlier one whose hours may
// have been left out. So a night with an error only delays the correction of a line.
func (s *signer) changedSinceJudged() (refs []store.Ref) {
	for _, account := range s.next.Accounts {
		refs = append(refs, account.Ref)
	}
	judged := s.lastJudged().Number
	for ref, stated := range s.chain.Recordings {
		if stated.Mentioned > judged && !s.isSkipped[ref] {
			refs = append(refs, ref)
		}
	}
	return refs
}

// addDatesOf adds the dates whose verdict may depend on a changed recording.
func (s *signer) addDatesOf(ref store.Ref, due dueDays, calendars store.Calendars) {
	isDamaged := true // if it has vanished without a trace
	hasUndatedLoss := false
	if v := s.recordings.View(ref); v != nil {
		info := v.Info()
		due.add(info.BaseChannel(), verify.TradingDays(calendars, info)...)
		isDamaged = info.Fault != ""
		hasUndatedLoss = info.FirstTime == nil && !info.Verdict.Sound()
	}
	if !isDamaged && !hasUndatedLoss {
		return
	}
	// Such a recording may lack its times or its unit, so the signed lines must show which dates it concerns.
	weekAgo := calendars.Now.AddDate(0, 0, -7).Format(time.DateOnly)
	for key, text := range s.chain.Hours {
		date, isOfChannel := dateIn(key, ref.Channel)
		if isOfChannel && (strings.Contains(text, ", "+statement.Folder(ref)+" ") || hasUndatedLoss && date >= weekAgo) {
			due.add(ref.Channel, date)
		}
	}
}

// addHours judges the recent trading days and those whose facts have changed. It adds each verdict that the chain does not have
// yet to the next statement.
func (s *signer) addHours(ctx context.Context) error {
	now := s.archive.Now()
	calendars, err := s.archive.Calendars(now, store.WholeLog)
	if err != nil {
		return err
	}
	judged, err := s.judgeDueDays(ctx, calendars)
	if err != nil {
		return err
	}
	isRecorded := map[string]bool{} // by date
	for _, day := range judged.Days {
		isRecorded[day.Date] = isRecorded[day.Date] || len(day.Recordings) > 0
	}
	for _, day := range judged.Days {
		// An auditor can check only messages whose hashes a statement has. Without all of them, a day is not complete.
		if slices.ContainsFunc(day.Recordings, s.lacksHashes) {
			day.Verdict = verdict.Worst(day.Verdict, store.Intact)
		}
		// The first statement leaves out a date without any recording, because the archive may not have existed then.
		precedesChain := s.next.BeginsChain() && day.Absence == verify.NotRecorded && !isRecorded[day.Date]
		hours, isOver := hoursOf(day, now)
		stated, wasStated := s.chain.Hours[hours.Key]
		hasBecomeHoliday := wasStated && day.Absence == verify.Closed
		if hasBecomeHoliday { // A signed line cannot be withdrawn, so a line with an empty period replaces it.
			hours.Text = fmt.Sprintf("%s, %sT00:00:00Z to %[2]sT00:00:00Z", store.Intact, day.Date)
		}
		if (isOver || hasBecomeHoliday) && !precedesChain && stated != hours.Text {
			s.next.Hours = append(s.next.Hours, hours)
			s.result.Days = append(s.result.Days, day)
		}
	}
	return nil
}

// addWitnessedDates adds the dates that must be judged again, because another site's observations have been added to their
// recordings since hours were last judged. That site's heartbeats or clock can change a verdict without adding a message, so the
// recording does not count as changed. Only dates that a statement has judged are added.
func (s *signer) addWitnessedDates(due dueDays, calendars store.Calendars) {
	since := s.lastJudged().Signed.Add(-time.Hour) // The signing may have taken that long.
	hasNews := func(f store.File) bool {
		hasOtherSite := len(f.Witnesses) > 0
		hasOnlyControlPackets := f.Messages == 0 && f.Controls.Last != 0 // such as heartbeats
		return (hasOtherSite || hasOnlyControlPackets) && (f.State == store.InJournal || f.Sealed.After(since))
	}
	for _, v := range s.recordings.Views {
		if !slices.ContainsFunc(slices.Collect(v.Files()), hasNews) {
			continue
		}
		channel, packets := v.Info().BaseChannel(), v.PacketTimes()
		for _, day := range calendars.Of(channel).Days(packets.From.Time(), packets.To.Time()) {
			if _, wasStated := s.chain.Hours[hoursKey(day.Date, v.Ref().Channel)]; wasStated {
				due.add(channel, day.Date)
			}
		}
	}
}

// addCorrections adds the corrections of trading hours that a user has made, and that no statement has. It returns their dates,
// which must be judged again.
func (s *signer) addCorrections(calendars store.Calendars) (dates []string) {
	for _, channel := range calendars.Channels("") {
		seen := map[string]bool{} // by date; only the newest correction of a date counts
		for _, c := range slices.Backward(calendars.Stored[channel]) {
			if !c.IsCorrection() || seen[c.First] {
				continue
			}
			seen[c.First] = true
			line := statement.Hours{Key: "corrected " + c.First + " " + channel, Text: statement.Printable(c.Correction)}
			if s.chain.Hours[line.Key] != line.Text {
				s.next.Hours = append(s.next.Hours, line)
				dates = append(dates, c.First)
			}
		}
	}
	return dates
}

// lacksHashes reports whether a judged message is in no statement, not even in the next one.
func (s *signer) lacksHashes(r verify.Recording) bool {
	var listed []moldcast.Range
	if stated := s.chain.Recordings[r.Ref()]; stated != nil {
		listed = slices.Clone(stated.Listed.Ranges())
	}
	for _, account := range s.next.Accounts {
		for _, stored := range account.Stored {
			if account.Ref == r.Ref() {
				listed = append(listed, stored.Range)
			}
		}
	}
	hashed := moldcast.SetOf(listed)
	return moldcast.CountIn(hashed.Ranges(), judgedRange(r)) < r.Messages
}

// CompareHours adds the days as they are judged now, and a note for each that the statements judge otherwise.
func (x *Exported) CompareHours(days []*verify.Day, now time.Time) {
	x.Report = days
	x.excuseOutsideHours(now)
	for _, day := range days {
		switch hours, isOver := hoursOf(day, now); {
		case day.Absence == verify.NotRecorded:
			x.Problems = append(x.Problems, fmt.Sprintf("%s has no recording within its hours on %s", day.Channel, day.Date))
		case isOver && x.hours[hours.Key] != hours.Text:
			const format = "no statement has this verdict on the hours of %s on %s; `moldtape evidence sign` judges the last two days, and those of changed recordings"
			x.Notes = append(x.Notes, fmt.Sprintf(format, day.Channel, day.Date))
		}
	}
}

// excuseOutsideHours turns the problem of unlisted messages into a note, if the statements call all exported days of that
// recording complete. A session of a week continues after each statement, so it nearly always has such messages.
func (x *Exported) excuseOutsideHours(now time.Time) {
	// The key is the text of a recording's problem. A recording with several days may be in both sets.
	hasProvenDay, hasOtherDay := map[string]bool{}, map[string]bool{}
	for _, day := range x.Report {
		marks := hasOtherDay
		if hours, _ := hoursOf(day, now); day.Verdict == store.Complete && x.hours[hours.Key] == hours.Text {
			marks = hasProvenDay
		}
		for _, r := range day.Recordings {
			marks[unlistedProblem(r.Ref())] = true
		}
	}
	before := len(x.Problems)
	x.Problems = slices.DeleteFunc(x.Problems, func(p string) bool { return hasProvenDay[p] && !hasOtherDay[p] })
	if len(x.Problems) < before {
		x.Notes = append(x.Notes, "messages outside the trading hours are left out, because no statement lists them yet")
	}
}
