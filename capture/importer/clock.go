package importer

import (
	"math"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// A clock returns the time for a message that has none in its file.
type clock func(data []byte) moldcast.Stamp

func (im *importer) clockFor(f *file) clock {
	start := moldcast.StampOf(f.modified)
	switch {
	case im.ITCH:
		return im.itchClock(f)
	case im.Rate > 0:
		step := 1e9 / im.Rate
		return func([]byte) moldcast.Stamp { return start + moldcast.Stamp(math.Round(float64(im.messages)*step)) }
	}
	return func([]byte) moldcast.Stamp { return start }
}

// itchClock reads ITCH timestamps, and notes the trading day that it has chosen.
func (im *importer) itchClock(f *file) clock {
	zone := itch.Zone()
	day, named := dateInName(f.Name)
	origin := "the date in the file name"
	if !named {
		day = f.modified.In(zone)
		origin = "the file's modification time; a date in the name takes precedence"
	}
	im.report.notef("%s: the trading day is %s in %s, from %s", f.Name, day.Format(time.DateOnly), zone, origin)
	midnight := moldcast.StampOf(itch.Midnight(day))
	last, beforeLast := midnight, midnight
	var calendar itch.Calendar
	return func(data []byte) moldcast.Stamp {
		if d, ok := itch.Timestamp(data); ok {
			calendar.Learn(d, midnight+moldcast.Stamp(d))
			// The file has no packet times. The earlier of two messages stands in, because one may be wrong.
			now := min(last, beforeLast)
			beforeLast = last
			last = calendar.At(d, now)
		}
		return last // A message without a timestamp gets that of its predecessor.
	}
}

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
