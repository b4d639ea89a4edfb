// Package quota counts what one login has used of a venue's limits on retransmission requests. It does no I/O, and takes
// the wall clock as an argument.
//
// The venue's clock is unknown, and so is the hour at which its day begins. So each limit
// holds for every period of its length, wherever that period begins.
package quota

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// An Event is something that a venue counts.
type Event uint8

// The events.
const (
	Request Event = iota
	Login
	Reject // The venue has refused a request.
)

// Limits are the most events in each period. 0 is no limit.
type Limits struct {
	PerSecond, PerMinute, PerDay int // requests
	Logins, Rejects              int // in a day
}

// Share returns so many percent of each limit, but at least 1.
func (l Limits) Share(percent int) Limits {
	share := func(n int) int { return max(n*percent/100, min(n, 1)) }
	return Limits{share(l.PerSecond), share(l.PerMinute), share(l.PerDay), share(l.Logins), share(l.Rejects)}
}

const (
	day = 24 * time.Hour

	// LongestPause is the longest wait that counts as gap.Paused, during which gaps wait. After a longer one (gap.Spent),
	// they are reported as lost.
	LongestPause = 2 * time.Minute

	slotsPerPeriod = 20
	ruleCount      = 5
)

// A rule is one limit.
type rule struct {
	name   string
	event  Event
	period time.Duration
	limit  int
}

func (l Limits) rules() [ruleCount]rule {
	return [...]rule{
		{"requests_per_second", Request, time.Second, l.PerSecond},
		{"requests_per_minute", Request, time.Minute, l.PerMinute},
		{"requests_per_day", Request, day, l.PerDay},
		{"logins_per_day", Login, day, l.Logins},
		{"rejects_per_day", Reject, day, l.Rejects},
	}
}

// A window is a sliding count of events. It divides its period into 20 slots, and keeps one more. So it may count an event
// slightly too long, but never forgets one too early.
type window struct {
	Newest int64                      // the number of the newest slot since 1970
	Counts [slotsPerPeriod + 1]uint32 // the newest first
}

// advance moves w to now, and returns its sum. A clock that goes back frees nothing.
func (w *window) advance(now moldcast.Stamp, period time.Duration) (sum int) {
	slot := int64(now) / int64(period/slotsPerPeriod)
	passed := min(max(slot-w.Newest, 0), int64(len(w.Counts)))
	copy(w.Counts[passed:], w.Counts[:])
	clear(w.Counts[:passed])
	w.Newest = slot
	for _, n := range w.Counts {
		sum += int(n)
	}
	return sum
}

// state is what must survive a restart.
type state struct {
	Windows                [ruleCount]window
	PausedFrom, PausedUpTo moldcast.Stamp
}

// Account holds the counts of one login. With only its Limits set, nothing is used yet.
type Account struct {
	Limits Limits
	state  state
}

// Access returns whether a request or a login is allowed now. A spare one is not urgent, and is allowed
// only while less than half of each limit is used. Of several obstacles, the one with the longest wait is returned.
func (a *Account) Access(now moldcast.Stamp, e Event, spare bool) gap.Access {
	access := gap.Granted
	if now < a.state.PausedUpTo {
		access = accessDuring(time.Duration(a.state.PausedUpTo - a.state.PausedFrom))
	}
	for i, r := range a.Limits.rules() {
		if spare {
			r.limit = (r.limit + 1) / 2
		}
		applies := r.limit > 0 && (r.event == e || r.event == Reject) // Anything that is sent could cause one more reject.
		if applies && a.state.Windows[i].advance(now, r.period) >= r.limit {
			access = max(access, accessDuring(r.period))
		}
	}
	return access
}

func accessDuring(wait time.Duration) gap.Access {
	if wait > LongestPause {
		return gap.Spent
	}
	return gap.Paused
}

// Count notes an event.
func (a *Account) Count(now moldcast.Stamp, e Event) {
	for i, r := range a.Limits.rules() {
		if w := &a.state.Windows[i]; r.event == e {
			w.advance(now, r.period)
			w.Counts[0]++
		}
	}
}

// Cancel takes back an event that was just counted, and has not reached the venue.
func (a *Account) Cancel(e Event) {
	for i, r := range a.Limits.rules() {
		if w := &a.state.Windows[i]; r.event == e && w.Counts[0] > 0 {
			w.Counts[0]--
		}
	}
}

// Pause allows nothing for the time d. It is for a venue that reports a spent quota although this account has some left.
func (a *Account) Pause(now moldcast.Stamp, d time.Duration) {
	a.state.PausedFrom = now
	a.state.PausedUpTo = max(a.state.PausedUpTo, now+moldcast.Stamp(d))
}

// Left is what remains of one limit.
type Left struct {
	Name  string `json:"name"`
	Left  int    `json:"left"`
	Limit int    `json:"limit"`
}

// Left lists the limits that are set. No request is left while the venue refuses them.
func (a *Account) Left(now moldcast.Stamp) (all []Left) {
	pause := accessDuring(time.Duration(a.state.PausedUpTo - a.state.PausedFrom))
	for i, r := range a.Limits.rules() {
		left := max(0, r.limit-a.state.Windows[i].advance(now, r.period))
		// A short pause shows only in the limits per second and minute, and a long one in the daily limit too.
		if now < a.state.PausedUpTo && r.event == Request && accessDuring(r.period) <= pause {
			left = 0
		}
		if r.limit > 0 {
			all = append(all, Left{r.name, left, r.limit})
		}
	}
	return all
}

// The counts are stored as this text, the fields of state in little-endian, and their CRC-32.
const magic = "moldtape quota 1\n"

// MaxSize is an upper bound for the result of Encode. It is one disk sector, which is written whole or not at all.
const MaxSize = 512

// Encode returns the counts. Their size is always the same.
func (a *Account) Encode() []byte {
	b, _ := binary.Append([]byte(magic), binary.LittleEndian, &a.state) // All fields have a fixed size.
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// ErrDamaged means that the bytes are not a result of Encode.
var ErrDamaged = errors.New("the counts are damaged")

// Decode replaces the counts by those that Encode has returned.
func (a *Account) Decode(b []byte) error {
	var read Account
	_, err := binary.Decode(b[min(len(b), len(magic)):], binary.LittleEndian, &read.state)
	// Encoding the result again checks the magic, the length and the checksum at once.
	if err != nil || string(read.Encode()) != string(b) {
		return ErrDamaged
	}
	a.state = read.state
	return nil
}
