package simulation

import (
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// No seed draws the features and kinds of this file. The oracle does not know their best result, so their scripts state it.
var scriptedFeatures = []string{
	"short",          // The hours are 09:30-09:31. The venue sends from 09:29:40 to 09:31:20, one message in each packet; see sendSingly.
	"uneven",         // With short, no take can continue another one with exactly the next number, which no packet would show.
	"resets_alike",   // With alike, also a take after a reset begins with the equal messages.
	"unsequenced",    // With short, Cboe also sends one packet without a number each second.
	"unsynchronized", // No site knows whether a time daemon keeps its clock right.
	"one_bucket",     // Both sites upload to the same place.
	"no_recovery",    // The sequel follows the last day at once, and the oracle does not demand that the sites heal.
}

// scriptedKinds have examples as their args.
var scriptedKinds = []*kind{
	// The venue
	{name: "new-session", isShared: true, begin: endAndReset},
	{name: "old-end", isShared: true, lasts: true, begin: repeatOldEnd},
	{name: "false-end", isShared: true, lasts: true, begin: sendFalseEnds},
	{name: "idle", isShared: true, lasts: true, begin: sendOnlyHeartbeats},
	{name: "conflict", begin: sendConflict},

	// The operator
	{name: "config", args: []string{"KEY", "KEY VALUE"}, begin: configure},
	{name: "run", args: []string{"COMMAND"}, begin: runCommand},
	{name: "expect", args: []string{"EXPECTATION"}, begin: expect},

	// Only in the sequel
	{name: "restart", isShared: true, args: []string{"1m"}, begin: restartCaptures},
	{name: "again", isShared: true, args: []string{"COUNT"}}, // See plant.repeat.
}

// The schedule with the feature short.
const (
	shortDayBegins = 35 * time.Second  // The captures start.
	shortDayEnds   = 140 * time.Second // The venue ends.
)

// sendSingly sends the messages of one second. It sends faster after each reset, so that a new take soon passes the old one.
func (v *venue) sendSingly(t *take) {
	const first, increase, distance = 3, 6, 32 * time.Millisecond
	w := v.plant
	if w.features.has("unsequenced") {
		const symbolMapping = 0x2E
		v.sendUnnumbered([]byte{11, 0, 1, byte(t.unit), 0, 0, 0, 0, 3, symbolMapping, byte(w.now() / time.Second)})
	}
	count := first + increase*t.resets
	if isFirstSecond := len(t.messages) <= 1; isFirstSecond {
		count -= len(t.messages) // The reset of NYSE is a message too.
		if w.features.has("uneven") {
			count += t.resets
		}
	}
	for i := range count {
		w.after(time.Duration(i)*distance, func() { v.sendData(t, 1, plain) })
	}
}

// sendUnnumbered sends a datagram that has no place in the current take, so the oracle expects nothing of it.
func (v *venue) sendUnnumbered(datagram []byte) {
	for _, s := range v.plant.sites {
		for i := range s.lines {
			s.lines[i].transmit(s, mcast.Datagram{Data: datagram, Src: senders[v.sender], Dst: groups[i]}, func(bool) {})
		}
	}
}

// endAndReset is a reset that the end of the take precedes for two seconds.
func endAndReset(s *site, _ string) func() {
	v := s.plant.venue
	v.isEnding = v.isTrading()
	return resetVenue(s, "confirmed")
}

// repeatOldEnd repeats the End of Session of the current take each second, also while later takes are sent.
func repeatOldEnd(s *site, _ string) func() {
	v := s.plant.venue
	v.oldEnd = v.endOfSession(v.units[0])
	return func() { v.oldEnd = nil }
}

// sendFalseEnds sends the End of Session. Afterwards, the same take continues.
func sendFalseEnds(s *site, _ string) func() { return while(&s.plant.venue.falseEnds) }

func sendOnlyHeartbeats(s *site, _ string) func() { return while(&s.plant.venue.idles) }

// sendConflict gives one site the last three numbers once more, with other bytes, as a standby sender may do.
func sendConflict(s *site, _ string) func() {
	v := s.plant.venue
	t := v.units[0]
	for _, m := range t.messages[max(len(t.messages)-3, 0):] {
		other := &message{bytes: v.newMessage(&take{}, m.seq, plain)}
		s.machine.deliver(mcast.Datagram{Data: v.encode(t, m.seq, []*message{other}), Src: senders[v.sender], Dst: groups[0]})
	}
	return nil
}

// configure sets a key of the channel, and reloads. The value "none" leaves the key out. Without a value, the key has its usual one.
func configure(s *site, arg string) func() {
	key, value, _ := strings.Cut(arg, " ")
	s.settings[key] = value
	if key == "hours" && value == "none" {
		s.allowHours("00:00-00:00", 0) // Such a report has no period.
	}
	s.reload()
	return nil
}
