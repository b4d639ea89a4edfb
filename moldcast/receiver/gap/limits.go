package gap

// Limits describe a source of repairs, so that a Schedule knows what it may request there. There are three kinds: a
// MoldUDP64 request server, which is the zero value; a recovery stream from a peer; and a batch server, which is a venue's
// own retransmission service.
//
//	kind            Reports  MaxMessages  answer
//	request server  no       any          one packet, or nothing
//	stream          yes      0            the whole range, piece by piece
//	batch server    yes      2 or more    the whole range at once (batches.go)
type Limits struct {
	// MaxMessages is the most messages in one request. If it is 0, a stream has no
	// limit, and a request server has the limit of MoldUDP64.
	MaxMessages uint64

	// Window is the number of newest messages that the source holds, or 0 if unknown.
	// Older ones are not requested from it.
	Window uint64

	// Outstanding is the most unanswered requests. The default is MaxOutstanding.
	Outstanding int

	// Reports says that the source reports the end of each request by calling Schedule.Finish, and so has its own timeout.
	// Otherwise the Schedule gives up on a request after a time that follows the round trip.
	Reports bool

	// AtSender is set for a request server at the address of the live stream.
	AtSender bool

	// Quota is nil if requests cost nothing. Only a batch server may have one.
	Quota Quota
}

// IsStream reports whether one request fetches a range of any length.
func (l Limits) IsStream() bool { return l.Reports && l.MaxMessages == 0 }

// IsBatch reports whether the source is a batch server.
func (l Limits) IsBatch() bool { return l.Reports && l.MaxMessages > 0 }

// Access returns whether the source would send a request now.
// spare is set for a request that is not urgent, and so may use only a part of a quota.
func (l Limits) Access(spare bool) Access {
	if l.Quota == nil {
		return Granted
	}
	return l.Quota.Access(spare)
}

// Quota shows the state of a source whose requests are counted. It is only a forecast:
// the source counts for itself, and ends a request that it may not send with Deferred.
type Quota interface {
	// Access must not wait. A spare request may use only a part of the quota.
	Access(spare bool) Access
}

// Access says whether a source accepts requests. The values go from best to worst, so they can be compared.
type Access uint8

// The values of Access.
const (
	Granted Access = iota
	Paused         // for a short time, during which no gap is lost
	Spent          // for a long time; a gap is lost with the reason moldcast.Quota
	Down           // The server cannot be reached, or refuses the login.
)
