package replay

import (
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// lateAfter is how far a replay may be behind its schedule before RemoteStatus.IsLate is set.
const lateAfter = 100 * time.Millisecond

// RemoteStatus is the JSON with which a replay answers every HTTP request; see Handler.
type RemoteStatus struct {
	Role     string          `json:"role"`                // always "replay"
	State    string          `json:"state"`               // see Status.State
	Loop     int             `json:"loop"`                // the current pass through the recordings, from 1
	Loops    int             `json:"loops"`               // 0 for Forever
	Position *time.Time      `json:"position"`            // recorded time; null before the first packet
	Pace     string          `json:"pace"`                // "speed", "rate" or "max"
	Speed    float64         `json:"speed"`               // the factor with "speed", RateUnit per second with "rate", and 0 with "max"
	RateUnit string          `json:"rate_unit,omitempty"` // "messages", "packets" or "bits"
	Late     float64         `json:"late_seconds"`        // how far the last packet was behind its schedule
	MostLate float64         `json:"late_max_seconds"`
	IsLate   bool            `json:"late"` // The replay is playing, and is more than 0.1 s late.
	Packets  uint64          `json:"packets"`
	Messages uint64          `json:"messages"`
	Start    time.Time       `json:"start_time"` // recorded time of the first packet
	End      time.Time       `json:"end_time"`   // recorded time of the last message
	Percent  float64         `json:"percent"`    // of the sequence numbers in this loop
	Sessions []SessionStatus `json:"sessions"`

	Impaired []LineReport `json:"impaired,omitempty"` // the lines that lose or delay packets on purpose
}

// SessionStatus is the status of one replayed recording, which is sent as one session.
type SessionStatus struct {
	Session   string           `json:"session"`    // as recorded
	Published moldcast.Session `json:"as_session"` // on the wire
	State     string           `json:"state"`      // starting, playing, paused or ended
	Lines     []netip.AddrPort `json:"lines"`
	FirstSeq  moldcast.Seq     `json:"first_seq"` // of the replayed range
	NextSeq   moldcast.Seq     `json:"next_seq"`  // one past the highest message sent; a seek does not move it
	EndSeq    moldcast.Seq     `json:"end_seq"`   // one past the replayed range
}

// StatusOf returns the current status of a replay.
func StatusOf(p *Player) RemoteStatus {
	now := p.Status()
	start, end := p.Span()
	out := RemoteStatus{
		State: now.State(), Loop: now.Loop, Loops: now.Loops, Pace: "speed", Speed: now.Speed,
		Late: now.Late.Seconds(), MostLate: now.MostLate.Seconds(), Packets: now.Packets, Messages: now.Messages,
		Role: "replay", Start: start.UTC(), End: end.UTC(), Percent: now.Percent, Impaired: p.Impaired(),
	}
	out.IsLate = out.State == statePlaying && now.Late > lateAfter
	if c := p.Config().Pace; c.Max {
		out.Pace = "max"
	} else if c.Rate != 0 {
		out.Pace = "rate"
		out.RateUnit = c.Unit.String()
	}
	out.Position = now.Position.TimeOrNil()
	if now.Loops == Forever {
		out.Loops = 0
	}
	for i, stream := range *p.streams.Load() {
		session := SessionStatus{
			Session: stream.View.Ref().String(), Published: stream.Session, State: "playing", Lines: stream.Lines,
			FirstSeq: stream.sentRange().First, NextSeq: p.Published(i), EndSeq: stream.sentRange().Next,
		}
		hasEnded := p.window(i).Ended()
		hasSentMessage := session.NextSeq != session.FirstSeq
		switch {
		case hasEnded:
			session.State = "ended"
		case now.Paused:
			session.State = "paused"
		case !hasSentMessage && !now.SentHeartbeat:
			session.State = "starting"
		}
		out.Sessions = append(out.Sessions, session)
	}
	return out
}
