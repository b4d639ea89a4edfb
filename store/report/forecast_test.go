package report

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

func TestForecast(t *testing.T) {
	const gb, hour, never = 1_000_000_000, time.Hour, -1
	now := Stamp(0).Time()
	file := func(ago, length time.Duration, raw, Disk uint64) SegmentInfo {
		return SegmentInfo{Sealed: Disk < raw, BytesRaw: raw, BytesDisk: Disk, FirstTime: new(now.Add(-ago)), LastTime: new(now.Add(length - ago))}
	}
	// The feed sends for eight hours a day. Half of today's session is over, and is not sealed.
	daily := []SegmentInfo{file(52*hour, 8*hour, 10*gb, 2*gb), file(28*hour, 8*hour, 10*gb, 2*gb), file(4*hour, 4*hour, 5*gb, 6*gb)}
	for name, c := range map[string]struct {
		usage
		gbPerDay, days float64
		text           string
	}{
		"whole days count":          {usage{files: daily}, 2, 50, "average of the last 2 days; this process prunes nothing"},
		"only the last week counts": {usage{files: []SegmentInfo{file(180*hour, hour, 900*gb, 90*gb), file(hour, hour, 70*gb, 7*gb)}}, 1, 100, "7 days"},
		"a journal shrinks":         {usage{files: []SegmentInfo{file(6*hour, 6*hour, 3*gb, 4*gb)}}, 4, 25, "less than a day"},
		"too little history":        {usage{files: []SegmentInfo{file(time.Minute, 0, gb, gb)}}, 0, never, "needs 10 minutes"},
		"nothing recent":            {usage{}, 0, never, "does not grow"},
		"full":                      {usage{files: daily, space: &store.Space{FreeBytes: 1, ReserveBytes: gb}}, 2, 0, "is full"},
		"max_bytes fits":            {usage{files: daily, bytes: 10 * gb, retention: &retention.Rules{Keep: -1, MaxBytes: 105 * gb}}, 2, never, "max_bytes limits"},
		"max_bytes is too large":    {usage{files: daily, bytes: 10 * gb, retention: &retention.Rules{Keep: -1, MaxBytes: 115 * gb}}, 2, 50, "keeps more"},
		"keep fits":                 {usage{files: daily, bytes: 30 * gb, retention: &retention.Rules{Keep: 60 * day, MaxBytes: -1}}, 2, never, "keep limits"},
		"keep_local fits":           {usage{files: daily, keepLocal: 7 * day}, 2, never, "keep_local limits"},
		"keep_local is too long":    {usage{files: daily, keepLocal: 60 * day}, 2, 50, "keep_local keeps more"},
		"holds are never pruned":    {usage{files: daily, bytes: 30 * gb, held: 20 * gb, retention: &retention.Rules{Keep: 60 * day, MaxBytes: -1}}, 2, 50, "keeps more"},
	} {
		c.now, c.space = now, cmp.Or(c.space, &store.Space{FreeBytes: 101 * gb, ReserveBytes: gb})
		got, days := c.forecast(), float64(never)
		if got.SecondsUntilFull != nil {
			days = float64(*got.SecondsUntilFull) / day.Seconds()
		}
		if float64(got.BytesPerDay)/gb != c.gbPerDay || days != c.days || !strings.Contains(got.Text, c.text) {
			t.Errorf("%s: %d bytes a day, full in %v days: %s", name, got.BytesPerDay, days, got.Text)
		}
	}
}

func TestForecastIgnoresOldAndFutureMessages(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 1000)
	Check(a.Close())
	for age, grows := range map[time.Duration]bool{-day: false, day / 2: true, 30 * day: false} {
		d.Options.Clock = func() time.Time { return Stamp(0).Time().Add(age) }
		a := d.Reader()
		f := ForecastOf(a, Must(a.Load(store.Query{NeedsView: store.NeedsNoView})), &store.Space{FreeBytes: 1 << 30}, Limits{})
		Equal(t, f.Text, f.BytesPerDay > 0 && f.SecondsUntilFull != nil, grows)
		Check(a.Close())
	}
}
