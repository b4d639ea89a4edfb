// Package fill requests what the takes of one session lack, and stores the answers.
//
// A take is the recording of one run of a sender's numbers. After a restart, a source of repairs may hold another take
// with the same numbers, and its answer would put wrong messages into a hole. So each answer is compared with stored
// messages. Where that is impossible, the take gets a discontinuity: a place of possible restart, which a later answer
// can rule out. That answer is called a proof.
//
// A source is a request server, or the recovery stream of another node. A line is one multicast copy of the feed. The head is
// one past a take's highest message. The neighbours of a gap are the stored messages just below and above it.
//
// # Requests
//
// Each take has two schedules of package gap. One requests missing messages, with their stored
// neighbours. The other requests a proof: the part of a discontinuity that no answer has shown. A proof begins when
// the discontinuity has no hole left. A take that is only loaded, or silent for a minute without an open gap or proof,
// requests nothing. A venue's own server is only asked about the newest take. If a client of our own server
// wants messages from before the take's first one, they are requested once, and an answer extends the take.
//
// # Answers
//
// An answer is compared with the stored messages. It only fills what is known to be missing.
// Package continuity says whether its messages need a discontinuity.
//
//	the answer                        its missing messages
//	repeats a message with its bytes  are stored
//	repeats one with other bytes      are not stored; the first such answer counts as a conflict
//	repeats none                      are stored if its source is trusted
//
// After an equal answer, a server is trusted for two round trips, and a stream for 500 ms. After a different one, it is not.
// If it is not trusted, the newest stored message is requested as a check. A MoldUDP64 source that ignores
// five checks in 100 ms holds none of our messages. It is trusted if the lines are live and no other take is open.
// A take without messages trusts a source only if no other take is open. It is put in doubt if that peer turns out to have
// had a message before our heartbeats announced it.
// An equal answer needs that check too if it repeats only the first messages, with times from before the take.
// After a restart, the old take is not extended by messages that a peer has received after our last packet of it.
// After a different answer, a source gets no request for a second, unless it is the only one.
// A venue's answer to another customer is stored only if no answer to us is expected.
// A venue's answer that repeats no stored message proves nothing.
//
// # Retransmissions on a line or in a file
//
// These are repeated messages that we have not requested.
// They never begin a take. They wait until a line continues the take, and are ignored near a restart
// or far before a late join. They lack the neighbours of our gap. So their sender must repeat a message
// of the lines at some time. Until then, its packets cannot raise the head, and are stored behind a discontinuity.
// They also get a discontinuity if the lines are silent. A sender that contradicts the take is not used.
// The answer of a request server in a file counts as a packet of a line if no take is within 12 hours.
package fill
