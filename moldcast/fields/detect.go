package fields

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// SampleSize is the number of messages that Detect and AreITCH need for a safe answer.
const SampleSize = itch.Samples

// Detect returns the protocol of a recording, or nil if no table describes it. The sample
// begins with its first packets. The calendar gives the dates of ITCH.
func Detect(f moldcast.Feed, sample []moldcast.Piece) (_ *Protocol, calendar itch.Calendar) {
	if p := map[string]*Protocol{"cboe-pitch": PITCH, "nyse-pillar": Pillar}[f.Name]; p != nil {
		return p, calendar
	}
	var messages [][]byte
	for _, p := range sample {
		if id, isIEX := feed.IEXProtocolID(f, p.Header); isIEX && id != 0 {
			return ofIEX(id), calendar
		}
		for p.Msgs.Len() > 0 {
			msg := p.Msgs.Next()
			messages = append(messages, msg)
			if sinceMidnight, _ := itch.Timestamp(msg); isITCH(msg) {
				calendar.Learn(sinceMidnight, p.Time)
			}
		}
	}
	if f.Name == moldcast.DefaultFeed && AreITCH(messages) {
		return ITCH, calendar
	}
	return nil, calendar
}

// AreITCH reports whether most messages of a sample are of ITCH 5.0. Neither MoldUDP64 nor
// BinaryFILE says what it carries.
func AreITCH(sample [][]byte) bool {
	fitting := 0
	for _, msg := range sample {
		if isITCH(msg) {
			fitting++
		}
	}
	return fitting > len(sample)/2
}

// isITCH reports whether a message has a type, its exact size and a possible time of ITCH 5.0.
func isITCH(msg []byte) bool {
	_, hasTime := itch.Timestamp(msg)
	l := ITCH.layoutOf(msg)
	return l != nil && len(msg) == l.size && hasTime
}
