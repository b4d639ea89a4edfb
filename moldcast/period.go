package moldcast

import "time"

// Lasts says how long a venue normally keeps one numbering.
type Lasts string

// The values of Lasts.
const (
	LastsDay  Lasts = "day"  // one date
	LastsWeek Lasts = "week" // the dates from Sunday to Saturday
	LastsName Lasts = "name" // as long as the session has the same name
)

// A Period is the time in which a calendar expects one session. It includes From, and excludes To. The zero value is unknown.
//
// A period chooses the recording for packets that nothing else places, and never proves anything. So a wrong one costs a doubt
// or a needless take.
type Period struct {
	From Stamp `json:"from"`
	To   Stamp `json:"to"`
}

// ShortestNight is the silence that must lie between the sessions of two periods. A period never cuts a running stream, and a
// shorter silence counts as an outage of such a stream, even if it passes midnight.
const ShortestNight = 4 * time.Hour

// Has reports whether a time lies in p.
func (p Period) Has(at Stamp) bool { return p.From <= at && at < p.To }
