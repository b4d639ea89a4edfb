package replay

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/steady"
)

// Status is the progress of a replay.
type Status struct {
	Packets, Messages uint64
	Position          moldcast.Stamp // recorded time; 0 before the first packet
	Percent           float64        // of the sequence numbers in this loop; not of the time, which may be recorded wrongly
	Speed             float64        // a factor of the recorded speed; the rate with Pace.Rate; 0 with Pace.Max
	SentHeartbeat     bool           // a venue's recorded heartbeat was sent
	Paused            bool           // by the user
	Waiting           bool           // for a repair of missing messages (a hole)
	Stopping          bool           // the replay was interrupted
	Ended             bool           // every stream has ended in this loop
	Loop, Loops       int            // the current pass through the recordings, from 1, and their number
	Late, MostLate    time.Duration  // lateness of the last packet, and the maximum
}

// Over reports whether the last loop has ended.
func (s Status) Over() bool { return s.Ended && s.Loop >= s.Loops }

// The states of a replay.
const (
	stateStarting = "starting" // No packet is sent yet.
	statePlaying  = "playing"  // It sends packets.
	statePaused   = "paused"   // A user has paused it.
	stateWaiting  = "waiting"  // It waits until a hole is filled.
	stateStopping = "stopping" // It was interrupted.
	stateEnded    = "ended"    // The last message is sent.
)

// State returns starting, playing, paused, waiting, stopping or ended.
func (s Status) State() string {
	switch {
	case s.Over():
		return stateEnded
	case s.Stopping:
		return stateStopping
	case s.Paused:
		return statePaused
	case s.Waiting:
		return stateWaiting
	case s.Packets == 0 && !s.SentHeartbeat:
		return stateStarting
	}
	return statePlaying
}

// Line describes s in one line for a terminal. It shows times in the zone of end,
// which is the recorded time of the last message.
func (s Status) Line(end time.Time) string {
	position := "--:--:--.-"
	if s.Ended {
		s.Position = moldcast.StampOf(end) // The clock runs on while End of Session is repeated, and must not pass the end.
	}
	if s.Position != 0 {
		position = s.Position.Time().In(end.Location()).Format("15:04:05.0")
	}
	line := fmt.Sprintf("%s of %s %3d%%  ", position, end.Format("15:04:05.0 MST"), int(s.Percent))
	switch state := s.State(); {
	case state == stateWaiting:
		line += "waiting at a hole"
	case state != statePlaying:
		line += state
	case s.Speed == 0:
		line += "speed max"
	default:
		line += fmt.Sprintf("speed %.6g  late %.3f ms", s.Speed, s.Late.Seconds()*1000)
	}
	if s.Loops == Forever {
		line += fmt.Sprintf("  loop %d", s.Loop)
	} else if s.Loops > 1 {
		line += fmt.Sprintf("  loop %d/%d", s.Loop, s.Loops)
	}
	return line
}

// timesOf returns the recorded times of the first and the last message of all streams.
func timesOf(streams []Stream) (first, last time.Time) {
	var all store.Times
	var dated []Stream
	for _, s := range streams {
		if s.View != nil && s.View.Info().Messages == 0 {
			all.Add(packetSpan(s.View)) // It has only packets without messages, such as heartbeats.
		} else if s.View != nil && s.View.Info().FirstTime != nil {
			dated = append(dated, s)
		}
	}
	// This also fetches the first blocks from a bucket, for which the replay would otherwise wait one by one.
	all.Add(readTimes(dated, span.FirstTime)...)

	// Reading a last block costs a request. So only the stream that ends last is read, and then those that may end after it.
	slices.SortFunc(dated, func(a, b Stream) int { return cmp.Compare(b.View.Activity().LastTime, a.View.Activity().LastTime) })
	endsLast := dated[:min(1, len(dated))]
	all.Add(readTimes(endsLast, span.LastTime)...)
	endsEarlier := func(s Stream) bool { return s.View.Activity().LastTime <= all.To }
	others := slices.DeleteFunc(dated[len(endsLast):], endsEarlier)
	all.Add(readTimes(others, span.LastTime)...)
	return all.From.TimeOrZero(), all.To.TimeOrZero()
}

// readTimes returns one time of each stream.
func readTimes(streams []Stream, timeOf func(*store.View, moldcast.Range) time.Time) []moldcast.Stamp {
	times := make([]moldcast.Stamp, len(streams))
	_ = store.InParallel(len(streams), func(i int) error {
		times[i] = moldcast.StampOf(timeOf(streams[i].View, streams[i].Range))
		return nil // The replay reports an error when it reads these messages.
	})
	return times
}

// leadOf returns how long before the first message the streams send their first packet. Only a native stream, which is sent
// in its venue's own packets, can have such a lead, because it also sends the heartbeats recorded before that message.
func leadOf(streams []Stream, firstMessage time.Time) (lead time.Duration) {
	for i := range streams {
		s := &streams[i]
		if !s.Native() {
			continue
		}
		f := &track{Stream: s}                                    // It reads the stream as the replay will, and its head is the first packet.
		err := f.begin(new(steady.Clock), s.Range.First, s.Since) // The replay reports the error.
		hasNoMessages := f.head.Empty()
		if err == nil && hasNoMessages && f.head.time != 0 {
			lead = max(lead, firstMessage.Sub(f.head.time.Time()))
		}
	}
	return lead
}
