// Package arbiter merges the lines of one channel, which carry the same messages, into recordings, and requests what they lack.
// It does no I/O: it takes the time as an argument, and passes its decisions to a [Sink].
//
// A take is the recording of one run of a sender's numbers under a session name. A restart of the sender begins another.
// Each package in this list answers its own questions, and imports only those below it.
//
//	arbiter     Which sessions are open, and when do they close?
//	fill        What is requested for a take, and which answers are stored?
//	takes       Which take does a packet belong to? Which take is current?
//	merge       Is a message new, a copy or a conflict? Where does the take end?
//	continuity  What is not yet shown to be of one take?
//	gap         When is a missing range requested, and from which source?
//
// A [Batcher] joins consecutive packets of a line, so that these rules run once for all of them.
//
// # Sessions
//
// A session is everything that arrives under one name and unit (one of the sequences of a feed). Its first packet opens it.
// If Config.Sessions names only other sessions, the packet counts as wrong_session instead. The packets
// wait in memory until the Sink has loaded the stored takes. After an error of the Sink they
// keep waiting, and the call is repeated every 100 ms. A single heartbeat or end begins no take.
// Nor does a repeated End of Session while another address sends on its line; its later repetitions are then ignored too.
//
// A take is over when its End of Session is confirmed. It is also over when no sender continues it any more,
// and either the feed has moved on to another take or session, or the take had fewer than 16 packets.
// Such a short take stays open if several senders have delivered it.
// It is closed when it is over, has been silent for a minute, and has no open gap. The current take
// of a session is closed last. A packet for a closed session loads it again.
//
// At most 256 sessions are open, each with at most 16 takes and 64 senders. In a full table,
// a silent session is closed, or else the new one is refused.
//
// [Arbiter.Close] decides at once about all waiting packets, and confirms each End of Session.
package arbiter
