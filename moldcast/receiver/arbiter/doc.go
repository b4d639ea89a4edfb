// Package arbiter merges the lines of one channel into recordings, and requests what they lack.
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
// # Sessions
//
// A session is everything that arrives under one name and unit. Its first packet opens it,
// unless Config.Sessions names others. Then the packet counts as wrong_session. The packets
// wait in memory until the Sink has loaded the stored takes. After an error of the Sink they
// keep waiting, and the call is repeated every 100 ms. A single heartbeat or end begins no take.
// An End of Session begins none while another address sends on its line. Its later repetitions are ignored too.
//
// A take is over when its End of Session is confirmed. It is also over when no sender follows it
// and the feed has continued with another take or session, or when it had fewer than 16 packets.
// Such a short take stays open if several senders have delivered it.
// It is closed when it is over, has been silent for a minute, and has no open gap. The current take
// of a session is closed last. A packet for a closed session loads it again.
//
// At most 256 sessions are open, each with at most 16 takes and 64 senders. In a full table,
// a silent session is closed, or else the new one is refused.
//
// [Arbiter.Close] decides at once about all waiting packets, and confirms each End of Session.
package arbiter
