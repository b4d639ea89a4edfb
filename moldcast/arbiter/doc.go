// Package arbiter merges the lines of one channel into recordings. It decides
// whether each message is new, a duplicate, a conflict, or part of another take.
// It does no I/O: it takes the time as an argument, and passes its decisions to
// a [Sink].
//
// # Senders and takes
//
// A take is one recording under a session name. A sender is an address
// on one line, and it follows one take. A packet that continues its sender is
// stored at once, even if earlier messages are missing (take.go). If a message
// arrives twice with different bytes, the first bytes count.
//
// Any other packet begins a run, which waits in memory for a decision (run.go,
// decide.go, conditions.go). The established stream is stored meanwhile. The home
// of a run is the take that it would continue. A run is confirmed by 16 packets in
// a row, or by 2 if the established stream on its line stays silent for two
// heartbeat intervals. So a damaged packet begins no take, and a real restart
// loses nothing.
//
//	the run                                      if confirmed      else
//	goes back, with other bytes                  another take      conflicts
//	goes back, below all stored messages         another take      same take
//	goes back, with the same bytes               same take         same take
//	continues the take, from any address         same take         same take
//	skips numbers after the End of Session       see below         see below
//	is more than 100,000 above the head          see below         implausible
//	skips numbers, from a new address            see below         implausible
//	is a new line above the running ones         see below         implausible
//
// To go back means to begin more than 1,000 below the highest message of the
// sender, or near 1. Another take is an open one that holds the same bytes, or a
// new one. A new take inherits nothing. A confirmed run that goes back is also
// another take if the stored messages cannot be read within about 12 seconds.
//
// After a start or a pause, a run may lie above the head, where nothing can be
// compared. Then the highest stored message and one of the run are requested
// (probe.go). If a source holds both, the run continues the take. If the stored
// one differs, the run is a new take. Without a proof it is a new take only after
// 12 hours of silence, if the other lines stay below a new line for 10 seconds, or if the
// old address goes on beside a new one.
// So are messages or heartbeats more than 100 above the End of Session, but they leave
// the old take in doubt. Any other number above the end withdraws it. A run that arrived within
// 100 ms of the highest stored message, and near it, needs no proof.
//
// A source of repairs may hold another take. Package joins has the rule for its answers.
//
// The current take is the one that answers requests (current.go). It changes after three
// silent heartbeat intervals, or when all its senders have left it. The take of a new address
// is not current while an older address sends messages of that session.
//
// # Heartbeats and ends
//
// These have no bytes to compare (marks.go). One that announces messages counts until its
// sender goes back, or another address on its line sends lower messages. An old site is an
// address that repeats its number while another one goes on. Its heartbeats and ends are
// ignored, and say nothing against the messages of the new site.
//
// Any other heartbeat or end below the head shows that its sender lacks messages. If that sender
// then continues or ends the take without repeating one, it leaves an unchecked join. So does
// a sender that insists for two heartbeat intervals, and another address after three silent ones.
//
// # Unchecked joins
//
// New messages need no proof if their sender had no time to restart (joins.go). That is
// so if they have the next number, skip up to four packets within 1.25 heartbeat intervals,
// or arrive within 100 ms of their neighbour. It is also so if their sender has just
// repeated a stored message. All others are stored behind an unchecked join. So are
// conflicts.
//
// A join ends when one line has delivered both sides with equal bytes, or when
// the lines have delivered all that was skipped (proofs.go). Conflicts never end here.
//
// # Other venues
//
// Each unit is judged on its own (venues.go). If a feed has no session names, the
// rules above find its restarts, and each take is named after the day on which it
// begins. A reset that the venue announces always begins a run, even if the new
// number is higher. A take continues to count when 32-bit numbers roll over.
// A file from before the roll-over cannot join a take that began after it.
// Packets without a number are stored as marks, from each line.
//
// A resent packet on a line or in a file never begins a take (resent.go). It waits until a line
// continues the take, and is ignored near a restart or far before a late join. Until its sender
// has repeated a message of the lines, it cannot raise the head, and is stored behind an
// unchecked join. It also leaves such a join if the lines are silent.
//
// # Limits
//
// At most 256 sessions are open. In a full table, a silent session is closed, or else
// one of the address that holds the most.
//
// MoldUDP64 has no authentication. A packet that continues a take is stored,
// whoever sent it. A restart stays unseen
// if it hits the next number almost exactly, or passes the old head within 100 ms.
package arbiter
