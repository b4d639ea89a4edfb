package report

import (
	"fmt"
	"math"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
)

const (
	day = 24 * time.Hour

	forecastDays = 7                // the days that are averaged; a whole week includes the days without trading
	warningDays  = 7                // a disk that fills within this time is "full soon"
	minHistory   = 10 * time.Minute // a shorter recording gives no forecast

	// A capture writes an uncompressed journal, which is later sealed into a compressed segment. usualCompression is the ratio
	// of their sizes, and is used until a segment has shown the true one.
	usualCompression = 0.25
)

// A Forecast says when the disk of an archive will be full, so that an operator can act before a capture has to pause.
//
// It divides the free space by the average growth of the last days: with 300 GB free and 20 GB a day, the disk is full in 15
// days. It has no such time if retention, or the removal of uploaded segments, stops the growth earlier.
type Forecast struct {
	BytesPerDay      uint64  `json:"bytes_per_day"`      // sealed bytes, before retention
	SecondsUntilFull *uint64 `json:"seconds_until_full"` // until storing pauses; nil if never, or if unknown
	Text             string  `json:"text"`               // one sentence: the basis, or why there is no time
	BytesLocal       uint64  `json:"bytes_local"`        // of all recordings, without what only a bucket holds
	IsFull           bool    `json:"is_full"`
	IsFullSoon       bool    `json:"is_full_soon"` // within warningDays
}

// usage is all that a Forecast depends on.
type usage struct {
	now         time.Time
	files       []SegmentInfo // those with messages of the last forecastDays and one more day
	bytes, held uint64        // of all recordings, and of those on hold, which nothing may delete
	space       *store.Space
	retention   *retention.Rules
	keepLocal   time.Duration // 0 unless uploads work
}

// Limits are what keeps an archive from growing.
type Limits struct {
	Retention *retention.Rules // nil if nothing is pruned
	KeepLocal time.Duration    // the age at which uploaded segments leave the disk; 0 unless uploads work
}

// ForecastNeeds reports whether a forecast needs the segments of a recording, because it is recent. Of an older recording,
// the cached size is enough.
func ForecastNeeds(x *store.CachedInfo, now time.Time) bool {
	return now.Sub(moldcast.TimeOrZero(x.LastTime)) < (forecastDays+1)*day
}

// ForecastOf extrapolates the recent growth of an archive. Space is nil if it is unknown. It does no I/O.
func ForecastOf(a *store.Archive, all store.Recordings, space *store.Space, l Limits) Forecast {
	u := usage{now: a.Now(), space: space, retention: l.Retention, keepLocal: l.KeepLocal}
	for _, x := range all.Cached {
		u.bytes += x.OnDisk.Bytes
	}
	for _, f := range store.FilesOf(all.Views) {
		u.add(f, f.View.Protection().IsHeld())
	}
	return u.forecast()
}

func (u *usage) add(f store.File, onHold bool) {
	u.bytes += f.Occupied()
	if onHold {
		u.held += f.Occupied()
	}
	isRecent := u.now.Sub(f.Bounds.To.Time()) < (forecastDays+1)*day
	// Times in the future are wrong, or the clock is.
	hasBegun := f.Bounds.From != 0 && f.Bounds.From.Time().Before(u.now)
	if isRecent && hasBegun {
		u.files = append(u.files, describeFile(f))
	}
}

func (u usage) forecast() Forecast {
	var history time.Duration
	for _, f := range u.files {
		history = max(history, u.now.Sub(*f.FirstTime))
	}
	basis := "The archive has less than a day of recent messages, so this assumes that the feeds send all day"
	if history >= day {
		// Only whole days have the right share of the hours in which a feed is silent.
		history = min(history.Truncate(day), forecastDays*day)
		basis = "This is the average of the last " + english.Plural(int(history/day), "day", "")
	}
	f := Forecast{BytesLocal: u.bytes}
	if history >= minHistory {
		f.BytesPerDay = uint64(u.growth(history) * float64(day) / float64(history))
	}
	switch {
	case u.space == nil:
		f.Text = "The free space of the disk is unknown."
	case u.space.FreeBytes <= u.space.ReserveBytes: // Storing pauses when only the reserve is left.
		f.SecondsUntilFull = new(uint64(0))
		f.IsFull = true
		f.Text = "The disk is full, and nothing is stored until space is freed."
	case len(u.files) > 0 && history < minHistory:
		f.Text = fmt.Sprintf("A forecast needs %.0f minutes of recording.", minHistory.Minutes())
	case f.BytesPerDay == 0:
		f.Text = "The archive has no recent messages, so it does not grow."
	default:
		u.extrapolate(&f, basis)
	}
	return f
}

// growth returns the bytes that the most recent period will occupy once it is sealed.
func (u usage) growth(period time.Duration) (bytes float64) {
	var sealed, raw float64
	for _, f := range u.files {
		if f.Sealed {
			sealed += float64(f.BytesDisk)
			raw += float64(f.BytesRaw)
		}
	}
	for _, f := range u.files {
		size := float64(f.BytesDisk) // A journal will shrink by the ratio of the sealed files, or else by the usual one.
		if !f.Sealed && raw > 0 {
			size = min(size, float64(f.BytesRaw)*sealed/raw)
		} else if !f.Sealed {
			size *= usualCompression
		}
		// If a file begins before the period, only its share within the period counts.
		if early := u.now.Sub(*f.FirstTime) - period; early > 0 {
			size *= max(0, 1-early.Seconds()/f.LastTime.Sub(*f.FirstTime).Seconds())
		}
		bytes += size
	}
	return bytes
}

// extrapolate sets the time and the text of a forecast for an archive that grows. It sets no time if the size at which a
// limit stops the growth still fits on the disk. Recordings on hold do not count towards a limit of age.
func (u usage) extrapolate(f *Forecast, basis string) {
	room, perDay := float64(u.space.FreeBytes-u.space.ReserveBytes), float64(f.BytesPerDay)
	const never = "The disk will not fill, because %s limits the archive, unless holds or other files take the space."
	// daysFit reports whether the disk can hold the recordings of so many days, in place of those that are not on hold.
	daysFit := func(days float64) bool { return days*perDay-float64(u.bytes-u.held) < room }
	localDays := u.keepLocal.Hours() / 24
	localDays = min(math.Ceil(localDays), 4*localDays) // A feed may send all its messages in a quarter of the day.
	// In the rules of retention, a negative value means no limit.
	switch r := u.retention; {
	case u.keepLocal > 0 && daysFit(localDays):
		f.Text = fmt.Sprintf(never, "keep_local")
		return
	case r == nil && u.keepLocal > 0:
		f.Text = basis + "; keep_local keeps more than the disk can hold."
	case r == nil:
		f.Text = basis + "; this process prunes nothing."
	case r.MaxBytes >= 0 && float64(r.MaxBytes)-float64(u.bytes) < room:
		f.Text = fmt.Sprintf(never, "max_bytes")
		return
	case r.Keep >= 0 && daysFit(math.Ceil(r.Keep.Hours()/24)):
		f.Text = fmt.Sprintf(never, "keep")
		return
	default:
		f.Text = basis + "; retention keeps more than the disk can hold."
	}
	f.SecondsUntilFull = new(uint64(min(room/perDay*day.Seconds(), math.MaxInt64/2))) // The bound prevents an overflow.
	f.IsFullSoon = room/perDay < warningDays
}
