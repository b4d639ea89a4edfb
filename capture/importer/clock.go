package importer

import (
	"cmp"
	"math"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// A BinaryFILE has no packet times, and ndjson may lack them. But each stored message needs one, for seeking and for the pace
// of a replay. This file invents them: from the timestamps in ITCH messages, from a fixed rate, or else from the modification
// time of the file.
//
// The importer is the state of one import, and its fields ITCH, Rate and Session are the user's options. im.messages and im.day
// carry the time from one file to the next.

// A clock returns the time for a message that has none in its file.
type clock func(data []byte) moldcast.Stamp

func (im *importer) clockFor(f *file) clock {
	start := moldcast.StampOf(f.modified)
	switch {
	case im.ITCH, im.Rate == 0 && im.isDayOfITCH(f): // The user wants ITCH times, or the file has ITCH and a known date.
		return im.itchClock(f)
	case im.Rate > 0:
		step := 1e9 / im.Rate // nanoseconds for each message; im.messages counts those read so far
		return func([]byte) moldcast.Stamp { return start + moldcast.Stamp(math.Round(float64(im.messages)*step)) }
	}
	return func([]byte) moldcast.Stamp { return start }
}

// itchClock reads ITCH timestamps, and tells the user in the report which trading day it has chosen.
func (im *importer) itchClock(f *file) clock {
	zone := fields.NewYork()
	day, named := dateInName(f.Name)
	origin := "the date in the file name"
	if !named && im.Session != nil {
		day, named = dateInName(im.Session.String())
		origin = "the date in --session"
	}
	if !named {
		day = f.modified.In(zone)
		origin = "the file's modification time; a date in its name or in --session takes precedence"
	}
	im.report.notef("%s: the trading day is %s in %s, from %s", f.Name, day.Format(time.DateOnly), zone, origin)
	midnight := moldcast.StampOf(fields.ITCHMidnight(day))
	// With --session, the files are parts of one session, so an earlier one may have passed midnight already.
	continuesDay := im.Session != nil && im.day.midnight == midnight
	if !continuesDay {
		im.day = itchDay{midnight: midnight}
	}
	return im.day.timeOf
}

// An itchDay turns ITCH timestamps, which count from midnight in New York, into full times. The messages of one or more files
// may continue past the next midnight.
type itchDay struct {
	midnight         moldcast.Stamp
	calendar         fields.Calendar // turns a time of day into a full time
	last, beforeLast moldcast.Stamp  // the times of the two previous messages, or 0
}

func (d *itchDay) timeOf(data []byte) moldcast.Stamp {
	last := cmp.Or(d.last, d.midnight)
	timeOfDay, ok := fields.ITCHTime(data)
	if !ok {
		return last // A message without a timestamp gets that of its predecessor.
	}
	// The calendar learns from the first messages where the session begins, and ignores this call for later ones.
	d.calendar.Learn(timeOfDay, d.midnight+moldcast.Stamp(timeOfDay))
	// The calendar chooses the date that puts the message near a reference time. One message may have a wrong timestamp, so the
	// reference is the earlier of the last two. But if the result lies almost a day back, midnight has probably passed.
	t := d.calendar.At(timeOfDay, moldcast.MinNonZero(last, d.beforeLast))
	if mayFollowMidnight := time.Duration(last-t) > 22*time.Hour; mayFollowMidnight {
		t = d.calendar.At(timeOfDay, last)
	}
	d.beforeLast = d.last
	d.last = t
	return t
}

// dateCandidates matches 2019-12-30, S121318, and any series of digits.
var dateCandidates = regexp.MustCompile(`\d{4}-\d\d-\d\d|S\d{6}\b|\d+`)

// dateInName finds the date in names such as 12302019.NASDAQ_ITCH50, S121318-v50.txt,
// 20190530.BX_ITCH_50 and 2019-12-30.itch.
func dateInName(path string) (time.Time, bool) {
	name := strings.ReplaceAll(filepath.Base(path), "_", " ")
	for _, text := range dateCandidates.FindAllString(name, -1) {
		for _, layout := range []string{"01022006", "S010206", "20060102", time.DateOnly} {
			if day, err := time.Parse(layout, text); err == nil && day.Year() >= 1990 && day.Year() < 2100 {
				return day, true
			}
		}
	}
	return time.Time{}, false
}
